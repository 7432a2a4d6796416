import { Ask } from '../ask.jsx';
import { fromBase64 } from '../bytes.js';
import { duration, kvorum, number } from '../format.js';
import { hexadecimal, leaseNumber, read } from '../store.js';
import { Bar, Command, Failure, Text } from '../parts.jsx';
import { Fragment, h, useEffect, useState } from '../preact.js';
import { link } from '../route.js';
import { api, isReadOnly, useResult, v3 } from '../server.js';
import { Client, Locks } from './locks.jsx';

const MOST = 100;
const REFRESH_MS = 5000;

/** A lease with its keys, or null if it does not exist. */
async function leaseOf(id) {
  const l = await v3('lease/timetolive', { ID: leaseNumber(id), keys: true });
  if (!(Number(l.TTL) > 0)) return null;
  const granted = Number(l.grantedTTL) * 1000;
  const left = Number(l.TTL) * 1000;
  // Clients renew a lease when a third of its time is over.
  return { id, granted, left, late: left < granted * 0.5, keys: (l.keys ?? []).map(fromBase64) };
}

/** Up to MOST leases, or the one with an id or key, and all locks. */
async function load(text) {
  const all = ((await v3('lease/leases')).leases ?? []).map(l => hexadecimal(l.ID));
  let ids = all.filter(id => id.includes(text));
  if (text.includes('/')) ids = [(await read(text))?.lease].filter(Boolean);
  const leases = (await Promise.all(ids.slice(0, MOST).map(leaseOf))).filter(Boolean);
  return { total: all.length, found: ids.length, leases, locks: await api('locks') };
}

export function Leases({ route }) {
  const [text, setText] = useState(route.query.get('id') ?? '');
  const [ending, setEnding] = useState(null);
  const { value, error, reload } = useResult(() => load(text.trim()), [text]);
  useEffect(() => {
    const timer = setInterval(() => document.hidden || reload(), REFRESH_MS);
    return () => clearInterval(timer);
  }, []);
  const allowed = !isReadOnly();
  const { leases = [], found = 0, total = 0 } = value ?? {};
  const release = (lock, holder) =>
    setEnding({
      id: holder.id,
      keys: leases.find(l => l.id === holder.id)?.keys ?? [holder.key],
      lock: lock.name,
      holder,
      next: lock.waiters[0],
    });
  // Not by the time left, which would move rows all the time.
  const rows = leases.toSorted((a, b) => b.late - a.late || (a.id < b.id ? -1 : 1));

  return (
    <>
      <header class="title">
        <div>
          <h1>Locks and leases</h1>
          <p>A lock is released, and keys on a lease are deleted, when the lease is not renewed.</p>
        </div>
      </header>
      {error && !value && <Failure error={error} />}
      <h2>Locks and elections</h2>
      {value && <Locks {...value.locks} release={release} />}
      <header class="title second">
        <h2>Leases</h2>
        <input
          type="search"
          aria-label="Find leases"
          placeholder="Lease ID or key"
          value={text}
          onInput={e => setText(e.target.value)}
        />
      </header>
      {rows.length ? (
        <>
          <div class="scroll" tabindex="0" role="region" aria-label="Leases">
            <table class="stack">
              <thead>
                <tr>
                  <th>Lease</th>
                  <th>Expires in</th>
                  <th>Renewed</th>
                  <th class="wide">Keys that expire with it</th>
                  <th>
                    <span class="unseen">Actions</span>
                  </th>
                </tr>
              </thead>
              <tbody>
                {rows.map(l => (
                  <tr key={l.id}>
                    <td class="mono">{l.id}</td>
                    <td>
                      <Left lease={l} />
                    </td>
                    <td class={l.late ? 'warn-text' : ''}>{duration(l.granted - l.left)} ago</td>
                    <td class="wide">
                      {l.keys.slice(0, 5).map(key => (
                        <a class="mono block" href={link('key', key)}>
                          <Text text={key} />
                        </a>
                      ))}
                      {l.keys.length > 5 && <small>and {number(l.keys.length - 5)} more</small>}
                      {!l.keys.length && <span class="faint">none</span>}
                    </td>
                    <td class="do">
                      <button type="button" disabled={!allowed} onClick={() => setEnding(l)}>
                        Revoke …
                      </button>
                    </td>
                  </tr>
                ))}
              </tbody>
            </table>
          </div>
          {found > rows.length && (
            <p class="faint">
              {number(rows.length)} of {number(found)} leases. Enter an ID or a key to find others.
            </p>
          )}
        </>
      ) : (
        value && (
          <p class="faint">
            {total ? (
              'No lease has this ID or key.'
            ) : (
              <>
                There are no leases. Try: <code>{kvorum('lease grant 60')}</code>
              </>
            )}
          </p>
        )
      )}
      {ending && <Revoke {...ending} close={() => setEnding(null)} reload={reload} />}
    </>
  );
}

const Left = ({ lease }) => (
  <div class="time-left">
    <Bar part={lease.left / lease.granted} level={lease.late ? 'warn' : ''} />
    <span>{duration(lease.left)}</span>
    <small>of {duration(lease.granted)}</small>
  </div>
);

function Revoke({ id, keys, lock, holder, next, close, reload }) {
  const write = async () => {
    await v3('lease/revoke', { ID: leaseNumber(id) });
    reload();
    return `Lease ${id} was revoked.`;
  };
  return (
    <Ask
      title={lock ? `Release ${lock}?` : `Revoke lease ${id}?`}
      action={lock ? 'Release' : 'Revoke'}
      danger
      write={write}
      close={close}
    >
      <p>
        {lock ? (
          <>
            <Client entry={holder} />{' '}
            loses it at once and may not notice: if it is still working, two programs may work at the same time.
            {next && (
              <>
                {' '}
                Then{' '}
                <Client entry={next} />{' '}
                has it.
              </>
            )}
          </>
        ) : keys.length ? (
          'These keys are deleted at once:'
        ) : (
          'It has no keys.'
        )}
      </p>
      {keys.length > 0 && (
        <ul class="doomed">
          {keys.slice(0, 8).map(key => (
            <li class="mono">
              <Text text={key} />
            </li>
          ))}
          {keys.length > 8 && <li>and {number(keys.length - 8)} more</li>}
        </ul>
      )}
      <Command command={kvorum(`lease revoke ${id}`)} />
    </Ask>
  );
}
