import { Ask } from '../ask.jsx';
import { fromBase64 } from '../bytes.js';
import { useConfirmation } from '../confirm.jsx';
import { useCurrent } from '../current.js';
import { duration, kvorum, number } from '../format.js';
import { Pager } from '../more.jsx';
import { Bar, Command, Failure, Loading, Text } from '../parts.jsx';
import { useState } from '../preact.js';
import { link, setParameters, useParameter } from '../route.js';
import { api, isAdmin, isReadOnly, useResult } from '../server.js';
import { Title } from '../title.jsx';

/**
 * @typedef {{ id: string, granted_seconds: number, remaining_seconds: number, overdue: boolean, keys: number,
 *   first_keys: string[], digest: string, revocable: boolean }} Lease
 */

const PAGE = 100;
const REFRESH_MS = 5000;

/** @param {{ route: { query: URLSearchParams } }} props */
export function Leases({ route }) {
  const [typed, setTyped] = useParameter('id');
  const text = typed.trim();
  const offset = Number(route.query.get('offset')) || 0;
  const [ending, setEnding] = useState('');
  const { value, error, reload } = useCurrent(
    async () => ({ text, offset, ...(await api('leases', { text, offset, limit: PAGE })) }),
    [text, offset],
    REFRESH_MS,
  );
  /** @type {Lease[]} */
  const rows = value?.leases ?? [];
  const about = (
    <>
      When a lease is not renewed, its keys are deleted and its <a href="#/locks">locks</a> are released.
      {!isAdmin() && ' Only leases whose keys you may read are listed.'}
    </>
  );

  return (
    <>
      <Title name="Leases" text={about} />
      {error && <Failure error={error} />}
      <div class="filter">
        <input
          type="search"
          aria-label="Find leases"
          placeholder="Lease ID or key"
          value={typed}
          onInput={e => setTyped(e.target.value, { offset: '' })}
        />
      </div>
      {rows.length > 0 && (
        <div class="scroll" tabindex="0" role="region" aria-label="Leases">
          <table class="stack">
            <thead>
              <tr>
                <th>Lease</th>
                <th>Expires in</th>
                <th>Renewed</th>
                <th class="wide">Attached keys</th>
                <th>
                  <span class="unseen">Actions</span>
                </th>
              </tr>
            </thead>
            <tbody>
              {rows.map(l => (
                <Row key={l.id} lease={l} revoke={() => setEnding(l.id)} />
              ))}
            </tbody>
          </table>
        </div>
      )}
      {value?.total === 0 && value.text === text && (
        <p class="faint">
          {text ? (
            'No lease has this ID or key.'
          ) : (
            <>
              There are no leases. Try: <code>{kvorum('lease grant 60')}</code>
            </>
          )}
        </p>
      )}
      {value && (
        <Pager
          offset={value.offset}
          size={PAGE}
          shown={rows.length}
          total={value.total}
          next={value.offset + rows.length < value.total}
          turn={to => setParameters({ offset: to })}
        />
      )}
      {ending && (
        <Revoke
          id={ending}
          title={`Revoke lease ${ending}?`}
          action="Revoke"
          close={() => setEnding('')}
          reload={reload}
        />
      )}
    </>
  );
}

/** @param {{ key?: string, lease: Lease, revoke: () => void }} props */
function Row({ lease, revoke }) {
  const [granted, left] = [lease.granted_seconds * 1000, lease.remaining_seconds * 1000];
  const keys = lease.first_keys.map(fromBase64);
  return (
    <tr>
      <td class="mono">{lease.id}</td>
      <td data-label="Expires in">
        <div class="time-left">
          <Bar part={left / granted} level={lease.overdue ? 'warn' : ''} />
          <span>{duration(left)}</span>
          <small>of {duration(granted)}</small>
        </div>
      </td>
      <td class={lease.overdue ? 'warn-text' : ''} data-label="Renewed">
        {duration(granted - left)} ago
      </td>
      <td class="wide">
        {keys.map(key => (
          <a class="mono block" href={link('key', key)}>
            <Text text={key} />
          </a>
        ))}
        {lease.keys > keys.length && <small>and {number(lease.keys - keys.length)} more</small>}
        {!lease.keys && <span class="faint">no keys</span>}
      </td>
      <td class="do">
        <button type="button" disabled={isReadOnly() || !lease.revocable} onClick={revoke}>
          Revoke …
        </button>
      </td>
    </tr>
  );
}

/**
 * The dialog that revokes a lease. If the server refuses because the keys have changed, it shows the new ones.
 * With holds, it offers the lease only while that key is attached. children explain further consequences.
 * @param {{
 *   id: string, holds?: string, title: string, action: string, close: () => void, reload: () => void, children?: any,
 * }} props
 */
export function Revoke({ id, holds, title, action, close, reload, children }) {
  const shown = useResult(() => api('leases', holds ? { text: holds } : { id }), []);
  /** @type {Lease[]} */
  const found = shown.value?.leases ?? [];
  const lease = found.find(other => !holds || other.id === id);
  const [confirmed, confirmation] = useConfirmation(lease?.keys ?? 0);
  const write = async () => {
    try {
      await api(`leases/${id}`, { digest: lease?.digest }, { method: 'DELETE' });
    } catch (error) {
      if (!error.uncertain) await shown.reload();
      throw error;
    }
    reload();
    return `Lease ${id} was revoked.`;
  };
  return (
    <Ask title={title} action={action} danger disabled={!lease?.revocable || !confirmed} write={write} close={close}>
      {children && <p>{children}</p>}
      {shown.error ? (
        <Failure error={shown.error} />
      ) : !shown.value ? (
        <Loading />
      ) : lease ? (
        <DeletedKeys lease={lease} />
      ) : (
        <p>{holds ? 'The lock was released' : 'The lease has ended'}, or you may not read all keys of the lease.</p>
      )}
      {confirmation}
      <Command command={kvorum(`lease revoke ${id}`)} />
    </Ask>
  );
}

/** @param {{ lease: Lease }} props */
function DeletedKeys({ lease: { keys, first_keys: first, revocable } }) {
  if (!keys) return <p>The lease has no keys.</p>;
  return (
    <>
      <p>{revocable ? 'These keys are deleted immediately:' : 'You may not delete all keys of the lease:'}</p>
      <ul class="doomed">
        {first.map(key => (
          <li class="mono">
            <Text text={fromBase64(key)} />
          </li>
        ))}
        {keys > first.length && <li>and {number(keys - first.length)} more</li>}
      </ul>
    </>
  );
}
