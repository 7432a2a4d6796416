import { Strips } from '../charts.jsx';
import { bytes, count, inWords, number } from '../format.js';
import { rare } from '../store.js';
import { Ago, Bar, Changes, Command, problemOf, quorumOf, Since, Text, works } from '../parts.jsx';
import { Fragment, h, useEffect, useRef, useState } from '../preact.js';
import { link } from '../route.js';
import { api, events, now, useChanges, useResult } from '../server.js';
import { summary } from '../value.js';

export function Overview({ cluster }) {
  const newest = useChanges();
  const empty = cluster.keys === 0;
  const leader = cluster.members.find(m => m.id === cluster.leader);
  const changes = useResult(() => rare(20), [newest]).value ?? [];
  return (
    <div class="two">
      <div>
        <section class={`verdict ${cluster.status.level}`}>
          <h1>{cluster.status.title}</h1>
          <p>
            {cluster.status.text ||
              (leader && cluster.leader_since && (
                <>
                  {leader.name} has led for <Since time={cluster.leader_since} />.
                </>
              ))}
            {leader && (
              <>
                {' '}
                <span class="figures">
                  {count(cluster.keys, 'key')} at revision {number(cluster.revision)}.
                </span>
              </>
            )}
          </p>
        </section>
        <Quorum cluster={cluster} />
        {cluster.todo.length > 0 && <Todo list={cluster.todo} />}
        {empty && <FirstSteps />}
        <Traffic changes={changes} />
        {changes.length > 0 && <RareChanges changes={changes} />}
      </div>
      <Facts cluster={cluster} />
    </div>
  );
}

/** Members side by side, those that answer first. The line is after as many as are needed. */
function Quorum({ cluster }) {
  const { voters, answering, needed } = quorumOf(cluster.members);
  const members = cluster.members.toSorted((a, b) => b.voter - a.voter || works(b) - works(a));
  const role = m => {
    if (!m.answers)
      return m.last_answer ? (
        <>
          silent for <Since time={m.last_answer} />
        </>
      ) : (
        'not responding'
      );
    if (!m.voter && !m.replica) return 'learner';
    if (m.problem) return problemOf(m);
    if (m.replica) return 'read replica';
    if (m.witness) return 'witness';
    return m.id === cluster.leader ? 'leader' : cluster.leader ? 'follower' : 'no leader';
  };
  const sync = m =>
    !works(m) || !cluster.leader || m.entries_behind === null
      ? ''
      : m.entries_behind
        ? `, ${count(m.entries_behind, 'entry', 'entries')} behind`
        : ', in sync';
  const item = m => (
    <li key={m.id} class={!works(m) ? 'down' : m.voter ? 'up' : 'learner'}>
      <a href="#/cluster">
        <b>{m.name}</b>
        <span class="role">{role(m)}</span>
        <small>
          {hostOf(m)}
          {sync(m)}
        </small>
      </a>
    </li>
  );
  return (
    <ol
      class={`quorum ${answering < needed ? 'lost' : ''}`}
      aria-label={`${answering} of ${voters} members respond, ${needed} are needed`}
    >
      {members.slice(0, needed).map(item)}
      <li class="line">
        <span>{needed} needed</span>
      </li>
      {members.slice(needed).map(item)}
    </ol>
  );
}

/** The address of a member for clients, without its port unless members differ only in their ports. */
export function hostOf(member) {
  const url = member.client_urls[0] ?? member.peer_urls[0];
  try {
    const { host, hostname } = new URL(url);
    return /^(127\.|\[::1|localhost)/.test(hostname) ? host : hostname;
  } catch {
    return '';
  }
}

export const Todo = ({ list }) => (
  <section class="todo" aria-label="To do">
    <ul>
      {list.map(item => (
        <li class={item.level}>
          <div>
            <h2>
              {item.title}
              {item.since && (
                <>
                  {' '}
                  <Since time={item.since} />
                </>
              )}
            </h2>
            <p>{item.text}</p>
          </div>
          <div class="remedy">
            {item.commands?.map(command => (
              <Command command={command} />
            ))}
            {item.page && (
              <a class="button" href={`#/${item.page}`}>
                {item.page_title ?? 'Open'}
              </a>
            )}
          </div>
        </li>
      ))}
    </ul>
  </section>
);

const SECONDS = 900;
const names = ['writes', 'reads', 'write_p50_ms', 'write_p99_ms', 'sync_ms', 'events'];

/** The measurements of the last 15 minutes, which grow by the newest every two seconds. */
function useSamples() {
  const [data, setData] = useState(null);
  const latest = useRef(null);
  useEffect(() => {
    let timer;
    let mounted = true;
    const load = async () => {
      try {
        const old = latest.current;
        const answer = await api('samples', { since: old?.since });
        const end = +new Date(answer.end);
        const next = { since: answer.end, end };
        for (const name of names) {
          const gap = old ? Math.max(0, Math.round((end - old.end) / 1000) - answer[name].length) : 0;
          const values = [
            ...(old?.[name] ?? Array(SECONDS).fill(null)),
            ...Array(Math.min(gap, SECONDS)).fill(null),
            ...answer[name],
          ];
          next[name] = values.slice(-SECONDS);
        }
        latest.current = next;
        if (mounted && !document.hidden) setData(next);
      } catch {
        /* the frame says that the member does not answer */
      }
      if (mounted) timer = setTimeout(load, 2000);
    };
    load();
    return () => {
      mounted = false;
      clearTimeout(timer);
    };
  }, []);
  return data;
}

const rows = [
  { name: 'Writes', lines: ['writes'], least: 10 },
  { name: 'Reads', lines: ['reads'], least: 10 },
  { name: 'Write, p99', lines: ['write_p99_ms', 'write_p50_ms'], unit: 'ms', least: 5 },
  { name: 'Disk sync', lines: ['sync_ms'], unit: 'ms', least: 2 },
  { name: 'Events sent', lines: ['events'], least: 10 },
];

function Traffic({ changes }) {
  const data = useSamples();
  const happened = useResult(events, []).value ?? [];
  const people = changes
    .filter((c, i) => c.time && c.revision !== changes[i - 1]?.revision)
    .map(c => ({ time: c.time, text: c.user || 'change', person: true }));
  const leaders = happened.filter(e => e.kind === 'leader').map(e => ({ time: e.time, text: e.title }));
  return (
    <section aria-label="Traffic" class="traffic">
      {data && <Strips data={data} rows={rows} marks={[...leaders, ...people]} />}
    </section>
  );
}

function daysInWords(days) {
  if (days > 730) return 'more than 2 years';
  if (days < 1) return 'less than a day';
  return days > 60 ? count(days / 30, 'month') : count(days, 'day');
}

function Facts({ cluster }) {
  const { used, free, growth_per_day: growth } = cluster.space;
  const quota = cluster.space.quota ?? Infinity;
  const left = quota - used;
  const { backup } = cluster;
  const days = growth > 0 ? left / growth : Infinity;
  const level = used / quota > 0.95 ? 'bad' : used / quota > 0.8 ? 'warn' : '';
  const first = cluster.members
    .filter(m => m.certificate_expires)
    .sort((a, b) => new Date(a.certificate_expires) - new Date(b.certificate_expires))[0];
  return (
    <dl class="facts">
      <dt>Space</dt>
      <dd>
        <b>{bytes(used)}</b>
        {quota < Infinity && ` of ${bytes(quota)}`}
        <Bar part={(used - free) / quota} free={free / quota} level={level} />
        <small>
          {left <= 0
            ? 'Full'
            : growth === null
              ? ''
              : days === Infinity
                ? 'Not growing'
                : `Full in ${daysInWords(days)} at this rate`}
        </small>
      </dd>
      <dt>History</dt>
      <dd>
        {cluster.history_since ? (
          <>
            Kept for{' '}
            <b>
              <Since time={cluster.history_since} />
            </b>
            <small>Every change since then can be seen and undone</small>
          </>
        ) : (
          <>
            From revision <b>{number(Math.max(1, cluster.compacted))}</b> on
          </>
        )}
      </dd>
      <dt>Backup</dt>
      <dd>
        {backup ? (
          <>
            <b>{backup.last ? <Ago time={backup.last} /> : 'None yet'}</b>
            {backup.verified && ', verified'}
            <small class={backup.error && 'bad-text'}>
              {backup.error || (backup.next && `Next in ${inWords(new Date(backup.next) - now())}`)}
            </small>
          </>
        ) : (
          <>
            <b>Not scheduled</b>
            <small>
              <a href="#/backups">Set up backups</a>
            </small>
          </>
        )}
      </dd>
      <dt>Certificates</dt>
      <dd>
        {first ? (
          <>
            Valid for <b>{inWords(new Date(first.certificate_expires) - now())}</b>
            <small>That of {first.name} expires first</small>
          </>
        ) : (
          <>
            <b>None</b>
            <small>Connections are not encrypted</small>
          </>
        )}
      </dd>
      <dt>Clients</dt>
      <dd>
        <b>{number(cluster.clients.connections)}</b> {cluster.clients.connections === 1 ? 'connection' : 'connections'}
        <small>
          {count(cluster.clients.watchers, 'watcher')}, {count(cluster.clients.leases, 'lease')}
        </small>
      </dd>
    </dl>
  );
}

/** Of all changes the few that people and deployments made: the first question in an incident. */
function RareChanges({ changes }) {
  const what = c => {
    const list = c.type === 'changed' ? summary(c.previous?.value ?? null, c.value) : null;
    return (
      <>
        {list ? <Changes changes={list} most={2} /> : c.type}
        {c.more > 0 && (
          <>
            {' '}
            <span class="rest">and {number(c.more)} more in this folder</span>
          </>
        )}
      </>
    );
  };
  return (
    <section class="rare">
      <h2>What people changed</h2>
      <ul>
        {changes.slice(0, 6).map(c => (
          <li key={c.revision + c.key}>
            <a href={link('key', c.key, { view: 'history', at: c.revision })}>
              <Ago time={c.time} />
              <span class="by">{c.user}</span>
              <code>
                <Text text={c.key} />
              </code>
              <span class="what">{what(c)}</span>
            </a>
          </li>
        ))}
      </ul>
    </section>
  );
}

const FirstSteps = () => (
  <section class="begin">
    <h2>The store is empty. Put a first key into it:</h2>
    <Command command="kvorum put /config/colour blue" />
    <Command command={`curl ${location.origin}/v2/keys/config/colour -XPUT -d value=blue`} />
    <Command command={`etcdctl --endpoints=${location.host} put /config/colour blue`} />
    <p>
      Or <a href={link('keys', '/', { new: 1 })}>write it here</a>. Open <a href="#/live">Live</a> in a second window to
      see it arrive.
    </p>
  </section>
);
