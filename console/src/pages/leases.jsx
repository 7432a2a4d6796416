import { Ask } from '../ask.jsx';
import { fromBase64 } from '../bytes.js';
import { useCurrent } from '../current.js';
import { duration, kvorum, number } from '../format.js';
import { hexadecimal, leaseNumber, listDeep, read } from '../store.js';
import { Bar, Command, Failure, Text } from '../parts.jsx';
import { Fragment, h, useState } from '../preact.js';
import { link } from '../route.js';
import { isReadOnly, mayWrite, v3 } from '../server.js';
import { Title } from '../title.jsx';

const MOST = 100;
const KEYS_SEARCHED = 1000;
const REFRESH_MS = 5000;

/**
 * Returns a function that replaces the error of a missing permission with a value.
 * @param {any} value
 */
const ifDenied = value => error => {
  if (!error.denied) throw error;
  return value;
};

/**
 * A lease with its keys, or null if it does not exist or the user may not read all of its keys.
 * @param {string} id
 */
export async function leaseOf(id) {
  const l = await v3('lease/timetolive', { ID: leaseNumber(id), keys: true }).catch(ifDenied({}));
  if (!(Number(l.TTL) > 0)) return null;
  const granted = Number(l.grantedTTL) * 1000;
  const left = Number(l.TTL) * 1000;
  // Clients renew a lease when a third of its time is over.
  return { id, granted, left, late: left < granted * 0.5, keys: (l.keys ?? []).map(fromBase64) };
}

/**
 * The IDs of the leases. Listing them requires the permission to read the keys of all leases. Other users get the
 * leases of the first keys that they may read.
 * @returns {Promise<{ all: string[], partial: boolean }>}
 */
async function listLeases() {
  const listing = await v3('lease/leases').catch(ifDenied(null));
  if (listing) return { all: (listing.leases ?? []).map(l => hexadecimal(l.ID)), partial: false };
  const { entries } = await listDeep('', 0, KEYS_SEARCHED);
  return { all: [...new Set(entries.map(e => e.lease).filter(Boolean))], partial: true };
}

/**
 * Up to MOST leases, or the one with an ID or key.
 * @param {string} text
 */
async function load(text) {
  const { all, partial } = await listLeases();
  let ids = all.filter(id => id.includes(text));
  if (text.includes('/')) ids = [(await read(text).catch(ifDenied(null)))?.lease].filter(Boolean);
  else if (partial && !ids.length && /^[0-9a-f]{1,16}$/.test(text)) ids = [text];
  const leases = (await Promise.all(ids.slice(0, MOST).map(leaseOf))).filter(Boolean);
  return { found: ids.length, leases, partial };
}

export function Leases({ route }) {
  const [text, setText] = useState(route.query.get('id') ?? '');
  const [ending, setEnding] = useState(null);
  const { value, error, reload } = useCurrent(() => load(text.trim()), [text], REFRESH_MS);
  const { leases = [], found = 0, partial = false } = value ?? {};
  // Not by the time left, which would move rows all the time.
  const rows = leases.toSorted((a, b) => b.late - a.late || (a.id < b.id ? -1 : 1));
  const about = (
    <>
      When a lease is not renewed, its keys are deleted and its <a href="#/locks">locks</a> are released.
    </>
  );

  return (
    <>
      <Title name="Leases" text={about} />
      {error && !value && <Failure error={error} />}
      <div class="filter">
        <input
          type="search"
          aria-label="Find leases"
          placeholder="Lease ID or key"
          value={text}
          onInput={e => setText(e.target.value)}
        />
      </div>
      {rows.length ? (
        <>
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
                  <tr key={l.id}>
                    <td class="mono">{l.id}</td>
                    <td data-label="Expires in">
                      <Left lease={l} />
                    </td>
                    <td class={l.late ? 'warn-text' : ''} data-label="Renewed">
                      {duration(l.granted - l.left)} ago
                    </td>
                    <td class="wide">
                      {l.keys.slice(0, 5).map(key => (
                        <a class="mono block" href={link('key', key)}>
                          <Text text={key} />
                        </a>
                      ))}
                      {l.keys.length > 5 && <small>and {number(l.keys.length - 5)} more</small>}
                      {!l.keys.length && <span class="faint">no keys</span>}
                    </td>
                    <td class="do">
                      <button
                        type="button"
                        disabled={isReadOnly() || !l.keys.every(mayWrite)}
                        onClick={() => setEnding(l)}
                      >
                        Revoke …
                      </button>
                    </td>
                  </tr>
                ))}
              </tbody>
            </table>
          </div>
          {found > MOST && (
            <p class="faint">
              {number(rows.length)} of {number(found)} leases. Enter an ID or a key to find others.
            </p>
          )}
        </>
      ) : (
        value && (
          <p class="faint">
            {text ? (
              'No lease has this ID or key.'
            ) : (
              <>
                {partial ? 'No leases were found.' : 'There are no leases.'} Try:{' '}
                <code>{kvorum('lease grant 60')}</code>
              </>
            )}
          </p>
        )
      )}
      {partial && (
        <p class="faint">Only the leases of the first {number(KEYS_SEARCHED)} keys that you may read are listed.</p>
      )}
      {ending && (
        <Revoke
          {...ending}
          title={`Revoke lease ${ending.id}?`}
          action="Revoke"
          close={() => setEnding(null)}
          reload={reload}
        >
          {ending.keys.length ? 'These keys are deleted immediately:' : 'The lease has no keys.'}
        </Revoke>
      )}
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

/**
 * The dialog that revokes a lease. children explain the consequence.
 * @param {{ id: string, keys: string[], title: string, action: string, close: () => void, reload: () => void,
 *   children?: any }} props
 */
export function Revoke({ id, keys, title, action, close, reload, children }) {
  const write = async () => {
    await v3('lease/revoke', { ID: leaseNumber(id) });
    reload();
    return `Lease ${id} was revoked.`;
  };
  return (
    <Ask title={title} action={action} danger write={write} close={close}>
      <p>{children}</p>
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
