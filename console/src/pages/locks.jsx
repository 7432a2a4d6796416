import { useCurrent } from '../current.js';
import { kvorum, number } from '../format.js';
import { Failure, Since, Text } from '../parts.jsx';
import { useState } from '../preact.js';
import { link } from '../route.js';
import { api, isAdmin, mayWrite, shared, useResult } from '../server.js';
import { timeOf } from '../store.js';
import { Title, Unavailable } from '../title.jsx';
import { Revoke } from './leases.jsx';

const REFRESH_MS = 5000;

/**
 * @typedef {{ key: string, id?: string, value?: string, foreign?: boolean, owner?: string, host?: string,
 *   pid?: number, command?: string, since?: string, token?: number }} Entry
 * @typedef {{ name: string, limit: number, holders: Entry[], waiting: number, waiters: Entry[] }} Lock
 */

/**
 * A holder or waiter. Clients such as etcdctl do not describe themselves, and are shown by their lease.
 * @param {{ entry: Entry }} props
 */
function Client({ entry }) {
  if (entry.foreign) {
    return (
      <span class="warn-text">
        Blocked by the key{' '}
        <a class="mono" href={link('key', entry.key)}>
          <Text text={entry.key} />
        </a>
      </span>
    );
  }
  const name = [entry.owner, entry.value, entry.command].filter(Boolean).join(' · ');
  const place = [entry.host && `on ${entry.host}`, entry.pid && `PID ${entry.pid}`].filter(Boolean).join(', ');
  return (
    <>
      <b>
        <Text text={name || `lease ${entry.id}`} />
      </b>{' '}
      {place && (
        <small>
          <Text text={place} />
        </small>
      )}
    </>
  );
}

export function Locks() {
  const { value, error, reload } = useCurrent(() => api('locks'), [], REFRESH_MS);
  const [releasing, setReleasing] = useState(/** @type {{ lock: Lock, holder: Entry } | null} */ (null));
  if (!value) return <Unavailable name="Locks and elections" subject="locks" error={error} />;
  /** @type {Lock[]} */
  const locks = value.locks;
  return (
    <>
      <Title name="Locks and elections" text="A lock is released when its holder stops renewing the lease." />
      {error && <Failure error={error} />}
      {locks.length ? (
        <div class="scroll" tabindex={0} role="region" aria-label="Locks and elections">
          <table class="stack">
            <thead>
              <tr>
                <th>Name</th>
                <th>Held by</th>
                <th>Requested</th>
                <th class="wide">Waiting</th>
                <th>
                  <span class="unseen">Actions</span>
                </th>
              </tr>
            </thead>
            <tbody>
              {locks.flatMap(lock =>
                lock.holders.map((holder, i) => (
                  <tr key={`${lock.name} ${holder.key}`}>
                    <td>
                      <a class="mono" href={link('keys', `${lock.name}/`)}>
                        <Text text={lock.name} />
                      </a>{' '}
                      {lock.limit > 1 && (
                        <small>
                          {i + 1} of {lock.limit}
                        </small>
                      )}
                    </td>
                    <td data-label="Held by">
                      <Client entry={holder} />
                    </td>
                    <td data-label="Requested">
                      <Requested key={holder.token} holder={holder} />
                    </td>
                    <td class="wide" data-label="Waiting">
                      {i === 0 && <Waiters lock={lock} />}
                    </td>
                    <td class="do">
                      {!holder.foreign && (
                        <button
                          type="button"
                          disabled={!mayWrite(holder.key)}
                          onClick={() => setReleasing({ lock, holder })}
                        >
                          Release …
                        </button>
                      )}
                    </td>
                  </tr>
                )),
              )}
            </tbody>
          </table>
        </div>
      ) : (
        <p class="faint">
          {isAdmin() ? 'No lock is held.' : 'No lock that you may view is held.'} Try:{' '}
          <code>{kvorum('lock backup ./backup.sh')}</code>
        </p>
      )}
      {!value.complete && <p class="faint">Not all leases could be searched, so locks may be missing.</p>}
      {releasing && <Release {...releasing} close={() => setReleasing(null)} reload={reload} />}
    </>
  );
}

/** @param {{ lock: Lock, holder: Entry, close: () => void, reload: () => void }} props */
function Release({ lock, holder, close, reload }) {
  const id = holder.id ?? '';
  const [next] = lock.waiters;
  // A client may have passed the lease on to another lock since the list was loaded.
  return (
    <Revoke id={id} holds={holder.key} title={`Release ${lock.name}?`} action="Release" close={close} reload={reload}>
      <Client entry={holder} /> loses the lock immediately and may not notice. If it is still working, two programs may
      work at the same time.{' '}
      {next && (
        <>
          The next holder is <Client entry={next} />.
        </>
      )}
    </Revoke>
  );
}

/**
 * When a holder requested its lock. Clients of etcd do not record this time, but the fencing token is the revision
 * that created their key, and the history has its time until it is compacted.
 * @param {{ key?: number, holder: Entry }} props
 */
function Requested({ holder }) {
  const { since, token = 0 } = holder;
  const { compacted, history_since: historySince } = shared.cluster;
  const isCompacted = token > 0 && token < compacted;
  // A new revision gets its time about a second later, so each refresh retries until the time is known.
  const { value } = useResult(async () => since ?? value ?? (token && !isCompacted ? timeOf(token) : null), [holder]);
  const exact = since ?? value;
  const time = exact ?? (isCompacted && historySince);
  if (!time) return <span class="faint">unknown</span>;
  return (
    <>
      {!exact && 'over '}
      <Since time={time} /> ago
    </>
  );
}

/** @param {{ lock: Lock }} props */
function Waiters({ lock }) {
  if (!lock.waiting) return <span class="faint">none</span>;
  return (
    <>
      <ol class="line-up">
        {lock.waiters.map(w => (
          <li key={w.key}>
            <Client entry={w} />{' '}
            {w.since && (
              <small>
                for <Since time={w.since} />
              </small>
            )}
          </li>
        ))}
      </ol>
      {lock.waiting > lock.waiters.length && <small>and {number(lock.waiting - lock.waiters.length)} more</small>}
    </>
  );
}
