import { Strips } from '../charts.jsx';
import { useCurrent } from '../current.js';
import { Findings, needsAttention } from '../findings.jsx';
import { ago, bytes, count, inWords, kvorum, number } from '../format.js';
import { rare } from '../store.js';
import { Ago, Bar, Changes, Command, problemOf, Since, Text, works } from '../parts.jsx';
import { useEffect, useRef, useState } from '../preact.js';
import { link } from '../route.js';
import { api, events, isAdmin, now, useChanges, useResult } from '../server.js';
import { summary } from '../value.js';
import { ReleaseSummary } from './released.jsx';

const FINDINGS_MS = 5000;

export function Overview({ cluster }) {
  const newest = useChanges();
  const changes = useResult(() => rare(20), [newest]).value ?? [];
  const { value, error } = useCurrent(() => api('findings'), [], FINDINGS_MS);
  const findings = [...cluster.todo, ...(value?.findings ?? [])];
  const problems = findings.filter(needsAttention);
  const suggestions = findings.filter(f => !needsAttention(f));
  return (
    <div class="two">
      <div>
        <Verdict
          cluster={cluster}
          problems={problems.length}
          unchecked={error ? 'could not be checked' : value ? '' : 'are being checked'}
        />
        <Quorum cluster={cluster} />
        <Findings list={problems} label="Needs attention" />
        {error && <p class="notice warn">Services, queues and quotas could not be checked. {error.message}</p>}
        {cluster.keys === 0 && <FirstSteps />}
        <Traffic changes={changes} />
        <ReleaseSummary />
        {changes.length > 0 && <RareChanges changes={changes} />}
        <Findings list={suggestions} label="Suggestions" />
      </div>
      <Facts cluster={cluster} />
    </div>
  );
}

/**
 * The headline. A problem of the cluster takes precedence over those of its applications.
 * unchecked says why the problems of the applications are unknown.
 * @param {{ cluster: any, problems: number, unchecked: string }} props
 */
function Verdict({ cluster, problems, unchecked }) {
  const { status } = cluster;
  const leader = cluster.members.find(m => m.id === cluster.leader);
  const healthyWithProblems = status.level === 'good' && problems > 0;
  if (status.level === 'good' && !problems && unchecked) {
    return (
      <section class="verdict">
        <h1>The applications {unchecked}.</h1>
        <p>The members work.</p>
      </section>
    );
  }
  const tenure = leader && cluster.leader_since && (
    <>
      {leader.name} has been the leader for <Since time={cluster.leader_since} />.
    </>
  );
  return (
    <section class={`verdict ${healthyWithProblems ? 'warn' : status.level}`}>
      <h1>{healthyWithProblems ? `${count(problems, 'problem needs', 'problems need')} attention.` : status.title}</h1>
      <p>
        {healthyWithProblems ? `Cluster status: ${status.title}` : status.text || tenure}{' '}
        {leader && `${count(cluster.keys, 'key')} at revision ${number(cluster.revision)}.`}
      </p>
    </section>
  );
}

/** Members side by side, those that work first. Any voters can form the quorum, so its size stands below them. */
function Quorum({ cluster }) {
  const { voters, working, needed } = cluster;
  const members = cluster.members.toSorted((a, b) => b.voter - a.voter || works(b) - works(a));
  const role = m => {
    if (!m.answers)
      return m.last_answer ? (
        <>
          unreachable for <Since time={m.last_answer} />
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
    <figure class={`quorum ${working < needed ? 'lost' : ''}`}>
      <ol>{members.map(item)}</ol>
      {voters > 1 && (
        <figcaption>
          Writes need {needed === voters ? 'all' : `any ${needed} of the`} {voters} voting members. {working}{' '}
          {working === 1 ? 'works' : 'work'}.
        </figcaption>
      )}
    </figure>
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
  const { used, free, level, growth_per_day: growth } = cluster.space;
  const quota = cluster.space.quota ?? Infinity;
  const left = quota - used;
  const { backup } = cluster;
  const days = growth > 0 ? left / growth : Infinity;
  const first = cluster.members
    .filter(m => m.certificate_expires)
    .sort((a, b) => Date.parse(a.certificate_expires) - Date.parse(b.certificate_expires))[0];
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
            Goes back{' '}
            <b>
              <Since time={cluster.history_since} />
            </b>
          </>
        ) : (
          <>
            Starts at revision <b>{number(Math.max(1, cluster.compacted))}</b>
          </>
        )}
        <small>Automatic compaction is {cluster.auto_compaction ? 'on' : 'off'}</small>
      </dd>
      <dt>Newest restorable state</dt>
      <dd>
        {backup ? (
          <>
            <b>{backup.restorable ? <Ago time={backup.restorable} /> : cluster.leader ? 'None yet' : 'Unknown'}</b>
            <small class={backup.error && 'bad-text'}>
              {backup.error || (backup.last && `Last full backup: ${ago(backup.last)}`)}
            </small>
          </>
        ) : (
          <>
            <b>No automatic backups on this member</b>
            <small>{isAdmin() && <a href="#/backups">Set up backups</a>}</small>
          </>
        )}
      </dd>
      <dt>Certificates</dt>
      <dd>
        {first ? (
          <>
            <Validity member={first} />
            <small>Earliest expiry, on {first.name}</small>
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

/** @param {{ member: { certificate_expires: string, certificate_level?: string } }} props */
function Validity({ member }) {
  const left = +new Date(member.certificate_expires) - now();
  if (left < 0) return <b class="bad-text">Expired</b>;
  return (
    <>
      Valid for <b class={member.certificate_level && 'warn-text'}>{inWords(left)}</b>
    </>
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
      <h2>Recent configuration changes</h2>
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
    <h2>The store is empty. Add a key:</h2>
    <Command command={kvorum('put /config/colour blue')} />
    <Command command={`curl ${location.origin}/v2/keys/config/colour -XPUT -d value=blue`} />
    <Command command={`etcdctl --endpoints=${location.host} put /config/colour blue`} />
    <p>
      Or <a href={link('keys', '/', { new: 1 })}>create it here</a>. Open <a href="#/live">Live</a> in a second window
      to see it arrive.
    </p>
  </section>
);
