import { useCurrent } from '../current.js';
import { count, kvorum, number } from '../format.js';
import { useMore } from '../more.jsx';
import { Command, Failure, Level, Text } from '../parts.jsx';
import { useState } from '../preact.js';
import { link } from '../route.js';
import { api, mayWriteBelow } from '../server.js';
import { Title, Unavailable } from '../title.jsx';
import { BringBack } from './change.jsx';

/**
 * @typedef {object} Report
 * @property {string} id
 * @property {string} machine
 * @property {string} target
 * @property {string[]} prefixes
 * @property {number} revision
 * @property {number} [release]
 * @property {keyof typeof levels} status
 * @property {string} [error]
 * @property {string} [explanation]
 * @property {boolean} [shared]
 */
/** @typedef {{ path: string, revision: number }} Undo */

/** The levels of the statuses, in the order of the rows: what needs attention comes first. */
const levels = { failed: 'bad', silent: 'warn', behind: 'warn', unknown: 'soon', drained: 'soon', current: 'good' };
const ROWS_MAX = 500;

export function Machines() {
  const { value, error } = useCurrent(() => api('machines'));
  const [undoing, setUndoing] = useState(/** @type {Undo | null} */ (null));
  /** @type {Report[]} */
  const all = Object.keys(levels).flatMap(status => value?.machines.filter(m => m.status === status) ?? []);
  const [shown, more] = useMore(all, ROWS_MAX);
  if (!value) return <Unavailable name="Machines" subject="the reports of machines" error={error} />;
  const having = (/** @type {string} */ status) => all.filter(m => m.status === status).length;
  const others = Object.keys(levels)
    .filter(status => status !== 'current' && having(status) > 0)
    .map(status => ` ${number(having(status))} ${status}.`);
  if (!all.length) {
    return (
      <>
        <Title name="Machines" text="No machine reports its configuration." />
        <section class="begin">
          <h2>Keep files up to date with a folder, and report the result:</h2>
          <Command command={kvorum('sync /config/ ./config --report')} />
        </section>
      </>
    );
  }
  return (
    <>
      <Title
        name={count(new Set(all.map(m => m.machine)).size, 'machine')}
        text={`${number(having('current'))} of ${count(all.length, 'configuration')} current.${others.join('')}`}
      />
      {error && <Failure error={error} />}
      <div class="scroll" tabindex={0} role="region" aria-label="Machines">
        <table class="stack">
          <thead>
            <tr>
              <th>Machine</th>
              <th>Status</th>
              <th>Target</th>
              <th>Keys</th>
              <th class="n">Revision</th>
              <th class="wide">Error</th>
            </tr>
          </thead>
          <tbody>
            {shown.map(m => (
              <Row key={m.id} report={m} undo={setUndoing} />
            ))}
          </tbody>
        </table>
      </div>
      {undoing && <BringBack {...undoing} page="keys" close={() => setUndoing(null)} />}
      {more}
    </>
  );
}

/** @param {{ key?: string, report: Report, undo: (u: Undo) => void }} props */
function Row({ report: m, undo }) {
  return (
    <tr>
      <td class="mono">
        <Text text={m.machine} />
      </td>
      <td>
        <Level level={levels[m.status]}>{m.status}</Level>
      </td>
      <td class="mono" data-label="Target">
        <Text text={m.target} />
      </td>
      <td class="mono" data-label="Keys">
        {m.prefixes.map(prefix => (
          <Prefix key={prefix} prefix={prefix} report={m} undo={undo} />
        ))}
      </td>
      <td class="n" data-label="Revision">
        {m.revision || '–'}
      </td>
      <td class="wide">
        {m.shared && <b class="warn-text">Several processes use this name. </b>}
        {m.explanation && <Text text={m.explanation} />}
      </td>
    </tr>
  );
}

/**
 * A prefix that a machine follows. A change is undone on the page of its releases, or else from the history.
 * @param {{ key?: string, prefix: string, report: Report, undo: (u: Undo) => void }} props
 */
const Prefix = ({ prefix, report: { release = 0, revision, error }, undo }) => (
  <div>
    <a href={link('keys', prefix)}>
      <Text text={prefix || 'all keys'} />
    </a>{' '}
    {release > 0 && <a href={link('releases', prefix)}>(release {release})</a>}
    {!release && error && revision > 0 && (
      <button type="button" disabled={!mayWriteBelow(prefix)} onClick={() => undo({ path: prefix, revision })}>
        Review and undo …
      </button>
    )}
  </div>
);
