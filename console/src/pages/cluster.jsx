import { Ask } from '../ask.jsx';
import { useCurrent } from '../current.js';
import { Findings } from '../findings.jsx';
import { bytes, inWords, kvorum, milliseconds, number } from '../format.js';
import { useMore } from '../more.jsx';
import { memberNumber } from '../store.js';
import {
  Ago,
  attempt,
  Command,
  copyText,
  Dialog,
  Icon,
  Item,
  Items,
  Mark,
  Menu,
  notify,
  problemOf,
  Since,
  works,
} from '../parts.jsx';
import { useLayoutEffect, useState } from '../preact.js';
import { replace } from '../route.js';
import { events, mayManage, now, poll, v3 } from '../server.js';
import { hostOf } from './overview.jsx';

const EVENTS_MS = 3000;

const survives = spare =>
  spare < 1
    ? 'does not survive the loss of a member'
    : `survives the loss of ${spare === 1 ? 'one member' : `${['two', 'three', 'four'][spare - 2] ?? spare} members`}`;

const memberCall = (name, id) => v3(`cluster/member/${name}`, { ID: memberNumber(id) });

export function Cluster({ route, cluster }) {
  const named = name => cluster.members.find(m => m.name === name);
  const { query } = route;
  const [dialog, setDialog] = useState(null);
  useLayoutEffect(() => {
    if (query.get('add') || query.get('replace')) setDialog({ add: true, instead: query.get('replace') });
    else setDialog(query.get('remove') ? { remove: named(query.get('remove')) } : null);
  }, [query.toString()]);
  const close = () => {
    setDialog(null);
    if (location.hash.includes('?')) replace('cluster');
  };
  // The leader records an event some time after the change.
  const happened = useCurrent(events, [], EVENTS_MS).value ?? [];
  const [shownEvents, moreEvents] = useMore(happened, 30);
  const { voters, needed, tolerance } = cluster;
  const manages = mayManage();
  const here = cluster.member === cluster.leader;
  const members = cluster.members.toSorted((a, b) => b.voter - a.voter || works(b) - works(a));
  const leader = cluster.members.find(m => m.id === cluster.leader);
  const problems = cluster.todo.filter(t => t.level !== 'hint');

  const lead = m =>
    attempt(async () => {
      await v3('maintenance/transfer-leadership', { targetID: memberNumber(m.id) });
      notify(`${m.name} is now the leader.`);
      poll();
    });
  const promote = m =>
    attempt(async () => {
      await memberCall('promote', m.id);
      notify(`${m.name} is now a voter.`);
      poll();
    });
  return (
    <>
      <header class="title">
        <div>
          <h1>
            {voters === 1 ? 'One member' : `${number(voters)} members`}
            {tolerance < 0 && ', no quorum'}
          </h1>
          <p>
            {tolerance >= 0 && `The cluster ${survives(tolerance)}. `}
            {needed} of {voters} must respond for writes to succeed.
          </p>
        </div>
        <button type="button" class="first" disabled={!manages || !leader} onClick={() => setDialog({ add: true })}>
          Add a member
        </button>
      </header>
      <div class="scroll" tabindex="0" role="region" aria-label="Members">
        <table class="members">
          <thead>
            <tr>
              <th>Member</th>
              <th>Role</th>
              <th class="n">Entries behind</th>
              <th class="n less">Round trip</th>
              <th class="n less">Disk sync</th>
              <th class="n less">Data</th>
              <th class="less">Version</th>
              <th class="less">Uptime</th>
              <th class="less">Certificate expires in</th>
              <th>
                <span class="unseen">Actions</span>
              </th>
            </tr>
          </thead>
          <tbody>
            {members.map(m => (
              <tr key={m.id} class={!works(m) ? 'down' : m.voter ? 'up' : 'learner'}>
                <td>
                  <b>{m.name}</b>
                  <small class="mono">{hostOf(m)}</small>
                </td>
                <td>{role(m, cluster)}</td>
                <td class="n">{known(m.entries_behind, number)}</td>
                <td class="n less">{m.answers ? known(m.round_trip_ms, milliseconds) : '–'}</td>
                <td class="n less">{known(m.sync_ms, milliseconds)}</td>
                <td class="n less">{known(m.used, bytes)}</td>
                <td class="less">{m.version ?? '–'}</td>
                <td class="less">{m.answers && m.started ? <Since time={m.started} /> : '–'}</td>
                <td class="less">
                  <Certificate expires={m.certificate_expires} level={m.certificate_level} />
                </td>
                <td class="do">
                  <Menu plain name={`Actions for ${m.name}`} label={<Icon name="more" />}>
                    {!here && leader && m !== leader && m.voter && !m.witness && manages && (
                      <p>
                        Only the leader can transfer leadership:{' '}
                        <a href={`${leader.client_urls[0]}/ui/#/cluster`}>open this page at {leader.name}</a>.
                      </p>
                    )}
                    <Items label={`Actions for ${m.name}`}>
                      {here && works(m) && m.voter && !m.witness && m !== leader && manages && (
                        <Item onClick={() => lead(m)}>Transfer leadership here</Item>
                      )}
                      {!m.voter && !m.replica && manages && <Item onClick={() => promote(m)}>Promote to voter</Item>}
                      <Item hint={m.id} onClick={async () => notify((await copyText(m.id)) ? 'Copied' : m.id)}>
                        Copy ID
                      </Item>
                      {manages && (
                        <Item danger onClick={() => setDialog({ remove: m })}>
                          Remove …
                        </Item>
                      )}
                    </Items>
                  </Menu>
                </td>
              </tr>
            ))}
          </tbody>
        </table>
      </div>
      <Findings list={problems} label="Needs attention" />
      <dl class="aside">
        <div>
          <dt>Cluster ID</dt>
          <dd class="mono">{cluster.id}</dd>
        </div>
        <div>
          <dt>Term</dt>
          <dd>{number(cluster.term)}</dd>
        </div>
        <div>
          <dt>Revision</dt>
          <dd>{number(cluster.revision)}</dd>
        </div>
        <div>
          <dt>Served by</dt>
          <dd>{cluster.members.find(m => m.id === cluster.member)?.name}</dd>
        </div>
      </dl>
      {happened.length > 0 && (
        <section class="events-of-cluster">
          <h2>Events</h2>
          <ul>
            {shownEvents.map(e => (
              <li>
                <Ago time={e.time} />
                <b>{e.title}</b>
                <span>{e.text}</span>
              </li>
            ))}
          </ul>
          {moreEvents}
        </section>
      )}
      {dialog?.add && <Add cluster={cluster} instead={dialog.instead} close={close} />}
      {dialog?.remove && <Remove cluster={cluster} member={dialog.remove} close={close} />}
    </>
  );
}

function Certificate({ expires, level }) {
  const left = expires && new Date(expires) - now();
  return expires ? <span class={level && 'warn-text'}>{left < 0 ? 'expired' : inWords(left)}</span> : '–';
}

const known = (value, format) => (value === null || value === undefined ? '–' : format(value));

function role(m, cluster) {
  if (!m.answers)
    return (
      <>
        <b class="bad-text">unreachable</b>
        {m.last_answer && (
          <small>
            for <Since time={m.last_answer} />
          </small>
        )}
      </>
    );
  if (!m.voter && !m.replica)
    return <>learner{m.progress !== null && <small>{Math.round(m.progress * 100)} % copied</small>}</>;
  if (m.problem) return <b class="bad-text">{problemOf(m)}</b>;
  if (m.witness) return 'witness';
  if (m.replica) return 'read replica';
  if (m.id === cluster.leader)
    return (
      <>
        leader
        {cluster.leader_since && (
          <small>
            for <Since time={cluster.leader_since} />
          </small>
        )}
      </>
    );
  return cluster.leader ? 'follower' : 'no leader';
}

/** The effect of a change: which losses the cluster survives now, and which afterwards. */
const Effect = ({ now, then }) => (
  <div class="effect">
    {[
      ['Now', now],
      ['Afterwards', then],
    ].map(([when, quorum]) => (
      <div>
        <small>{when}</small>
        <Mark quorum={quorum} height={32} />
        <b class={quorum.tolerance < 0 ? 'bad-text' : ''}>
          {quorum.tolerance < 0 ? 'no quorum' : survives(quorum.tolerance)}
        </b>
      </div>
    ))}
  </div>
);

/** Shows the command for the new machine, and its progress until it votes. */
function Add({ cluster, instead, close }) {
  const [before] = useState(() => new Set(cluster.members.map(m => m.id)));
  const [name, setName] = useState(() => `m${cluster.members.length + 1}`);
  const joined = cluster.members.find(m => !before.has(m.id) && !m.replica);
  const votes = cluster.voters + (joined?.voter ? 0 : 1);
  const peer = cluster.members.find(m => m.answers && m.peer_urls[0])?.peer_urls[0] ?? '';
  const issues = cluster.members.some(m => m.machine?.own_ca); // only such a cluster has join tokens
  const command = `kvorum server --name ${name || 'NAME'} --join ${peer.replace(/^http:\/\//, '')}`;
  const address = peer.replace(/^https?:\/\//, '');
  if (cluster.members.find(m => m.name === instead)?.witness)
    return (
      <Dialog title={`Replace ${instead}`} close={close}>
        <p>A cluster has at most one witness. Remove this one:</p>
        <Command command={kvorum(`member remove ${instead}`)} />
        <p>
          Then start another one, or the same one without its data.
          {issues && ' “kvorum join-token” prints its token on a machine of the cluster.'}
        </p>
        <Command command={`${issues ? 'KVORUM_JOIN_TOKEN=TOKEN ' : ''}kvorum witness --join ${address}`} />
        <div class="choices">
          <button type="button" onClick={close}>
            Close
          </button>
        </div>
      </Dialog>
    );
  return (
    <Dialog title={instead ? `Replace ${instead}` : 'Add a member'} close={close}>
      {issues ? (
        <div>
          <p>On a machine of the cluster, print the command for the new machine. It is valid for an hour:</p>
          <Command command="kvorum join-token" />
        </div>
      ) : (
        <>
          <label>
            Name
            <input
              value={name}
              onInput={e => setName(e.target.value)}
              disabled={!!joined}
              spellcheck={false}
              autocapitalize="none"
            />
          </label>
          <div>
            <p>On the new machine{peer.startsWith('https') && ', with the TLS flags of the other members'}:</p>
            <Command command={command} />
          </div>
        </>
      )}
      <p>
        The new member copies the data while the cluster keeps running, and votes as soon as it is in sync.
        {instead && ` Then remove ${instead}.`}
      </p>
      <div class="join" role="status">
        <Joining member={joined} />
      </div>
      {votes % 2 === 0 && !instead && (
        <p class="hint">
          {votes} members survive no more failures than {votes - 1}. Odd numbers are better: add another one, or replace
          one.
        </p>
      )}
      <div class="choices">
        <button type="button" class={joined?.voter ? 'first' : ''} onClick={close}>
          {joined?.voter ? 'Done' : 'Close'}
        </button>
      </div>
    </Dialog>
  );
}

function Joining({ member }) {
  if (!member)
    return (
      <>
        <i />
        Waiting for a new member. You may close this.
      </>
    );
  if (member.voter)
    return (
      <>
        <i class="done" />
        <b>{member.name} is a member.</b>
      </>
    );
  const progress = member.progress ?? 0;
  return (
    <>
      <i style={{ '--part': progress }} />
      {member.name || 'The new member'} is copying the data: {Math.round(progress * 100)} %
    </>
  );
}

/** Refuses what would end the quorum, and says which removal is possible. */
function Remove({ cluster, member, close }) {
  const [typed, setTyped] = useState('');
  const then = (cluster.members.find(m => m.id === member.id) ?? member).after_removal;
  const impossible = !cluster.leader || then.tolerance < 0;
  const silent = cluster.members.find(m => !works(m) && m.id !== member.id);
  const write = async () => {
    await memberCall('remove', member.id);
    poll();
    return `${member.name} was removed.`;
  };
  const reason = () => {
    if (!cluster.leader) return 'Without a quorum no member can be removed.';
    if (!silent) return 'It is the only member.';
    return (
      `${silent.name} does not ${silent.answers ? 'work' : 'respond'}: without ${member.name} too few members ` +
      `would be left, and no write would succeed. Remove ${silent.name} instead, or start it again.`
    );
  };
  return (
    <Ask
      title={`Remove ${member.name}?`}
      action="Remove"
      danger
      disabled={impossible || typed !== member.name}
      write={write}
      close={close}
    >
      <Effect now={cluster} then={then} />
      {impossible ? (
        <p>
          <b>This is not possible.</b> {reason()}
        </p>
      ) : (
        <>
          <p>
            {member.id === cluster.leader && 'It is the leader: another member takes over. '}It stops automatically and
            cannot rejoin with the same ID. To replace it, add the new member first.
          </p>
          <Command command={kvorum(`member remove ${member.id}`)} />
          <label>
            To confirm, type the member’s name: {member.name}
            <input
              value={typed}
              onInput={e => setTyped(e.target.value)}
              autocapitalize="none"
              autocomplete="off"
              spellcheck={false}
            />
          </label>
        </>
      )}
    </Ask>
  );
}
