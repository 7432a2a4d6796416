import { count, kvorum, number } from '../format.js';
import { Command, Failure, Level, Loading, Text } from '../parts.jsx';
import { Fragment, h } from '../preact.js';
import { link } from '../route.js';
import { api } from '../server.js';
import { useCurrent } from './services.jsx';

/**
 * @typedef {object} Report
 * @property {string} id
 * @property {string} machine
 * @property {string} target
 * @property {string[]} prefixes
 * @property {number} revision
 * @property {keyof typeof levels} status
 * @property {string} [error]
 */

/** The levels of the statuses, in the order of the rows: what needs attention comes first. */
const levels = { failed: 'bad', silent: 'warn', behind: 'warn', unknown: 'soon', drained: 'soon', current: 'good' };
const ROWS_MAX = 500;

export function Machines() {
  const { value, error } = useCurrent(() => api('machines'));
  if (!value) return error ? <Failure error={error} /> : <Loading />;
  /** @type {Report[]} */
  const all = Object.keys(levels).flatMap(status => value.machines.filter(m => m.status === status));
  const current = all.filter(m => m.status === 'current').length;
  if (!all.length) {
    return (
      <>
        <header class="title">
          <div>
            <h1>Machines</h1>
            <p>No machine reports its configuration.</p>
          </div>
        </header>
        <section class="begin">
          <h2>Keep files up to date with a folder, and report the result:</h2>
          <Command command={kvorum('sync /config/ ./config --report')} />
        </section>
      </>
    );
  }
  return (
    <>
      <header class="title">
        <div>
          <h1>{count(new Set(all.map(m => m.machine)).size, 'machine')}</h1>
          <p>
            {number(current)} of {count(all.length, 'configuration')} current.
          </p>
        </div>
      </header>
      {error && <Failure error={error} />}
      <div class="scroll" tabindex={0} role="region" aria-label="Machines">
        <table class="stack">
          <thead>
            <tr>
              <th>Machine</th>
              <th>Target</th>
              <th>Keys</th>
              <th class="n">Revision</th>
              <th>Status</th>
              <th class="wide">Error</th>
            </tr>
          </thead>
          <tbody>
            {all.slice(0, ROWS_MAX).map(m => (
              <Row key={m.id} report={m} />
            ))}
          </tbody>
        </table>
      </div>
      {all.length > ROWS_MAX && (
        <>
          <p class="faint">The first {ROWS_MAX} are shown. To list all:</p>
          <Command command={kvorum('machines')} />
        </>
      )}
    </>
  );
}

/** @param {{ key?: string, report: Report }} props */
function Row({ report: m }) {
  return (
    <tr>
      <td class="mono">
        <Text text={m.machine} />
      </td>
      <td class="mono">
        <Text text={m.target} />
      </td>
      <td class="mono">
        {m.prefixes.map(prefix => (
          <div key={prefix}>
            <a href={link('keys', prefix)}>
              <Text text={prefix || 'all keys'} />
            </a>
          </div>
        ))}
      </td>
      <td class="n">{m.revision || '–'}</td>
      <td>
        <Level level={levels[m.status]}>{m.status}</Level>
      </td>
      <td class="wide">
        <Text text={m.error ?? ''} />
      </td>
    </tr>
  );
}
