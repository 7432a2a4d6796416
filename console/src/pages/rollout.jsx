// The running rollout of a folder, on the page of its releases.

import { Ask } from '../ask.jsx';
import { count, kvorum, number, quote } from '../format.js';
import { Command, Level, Text } from '../parts.jsx';
import { Fragment, h, useState } from '../preact.js';
import { api } from '../server.js';

/**
 * @typedef {object} Machine
 * @property {string} machine
 * @property {string} target
 * @property {boolean} selected
 * @property {keyof typeof levels} outcome
 * @property {number} release
 * @property {string} [error]
 */
/** @typedef {{ stages: string[], stage: number, observing: boolean, machines: Machine[] }} Progress */

/** The levels of the outcomes, in the order of the rows: what needs attention comes first. */
const levels = { broken: 'bad', rejected: 'bad', pending: 'soon', applied: 'good' };
const ROWS_MAX = 100;

/**
 * progress is missing if the user may not read the reports of the machines.
 * @param {{ folder: string, release: number, progress?: Progress, editable: boolean, reload: () => void }} props
 */
export function Rollout({ folder, release, progress, editable, reload }) {
  const [asking, setAsking] = useState(false);
  const abort = async () => {
    const aborted = await api('releases/abort', { prefix: folder }, { method: 'POST' });
    reload();
    return `Release ${aborted.release} was withdrawn.`;
  };
  return (
    <>
      <header class="title second">
        <div>
          <h2>Release {release} is being rolled out</h2>
          <p>{progress && describe(progress)}</p>
        </div>
        <button type="button" class="danger" disabled={!editable} onClick={() => setAsking(true)}>
          Abort …
        </button>
      </header>
      {progress && <Selected machines={progress.machines.filter(m => m.selected)} />}
      {asking && (
        <Ask
          title={`Abort release ${release}?`}
          action="Abort rollout"
          danger
          write={abort}
          close={() => setAsking(false)}
        >
          <p>The machines that have it return to the content of the folder, which has not changed.</p>
          <Command command={kvorum(`release abort ${quote(folder)}`)} />
        </Ask>
      )}
    </>
  );
}

/** @param {Progress} progress */
function describe({ stages, stage, observing, machines }) {
  const selected = machines.filter(m => m.selected).length;
  const activity = observing ? 'observing' : 'waiting for';
  const share = `${number(selected)} of ${count(machines.length, 'machine')}`;
  return `Stage ${stage} of ${stages.length} (${stages.join(', ')}): ${activity} ${share}.`;
}

/** @param {{ machines: Machine[] }} props */
function Selected({ machines }) {
  const sorted = Object.keys(levels).flatMap(outcome => machines.filter(m => m.outcome === outcome));
  return (
    <div class="scroll" tabindex={0} role="region" aria-label="Selected machines">
      <table class="stack">
        <thead>
          <tr>
            <th>Machine</th>
            <th>Status</th>
            <th>Target</th>
            <th class="n">Release</th>
            <th class="wide">Error</th>
          </tr>
        </thead>
        <tbody>
          {sorted.slice(0, ROWS_MAX).map(m => (
            <tr key={`${m.machine} ${m.target}`}>
              <td class="mono">
                <Text text={m.machine} />
              </td>
              <td>
                <Level level={levels[m.outcome]}>{m.outcome}</Level>
              </td>
              <td class="mono" data-label="Target">
                <Text text={m.target} />
              </td>
              <td class="n" data-label="Release">
                {m.release || '–'}
              </td>
              <td class="wide">{m.error && <Text text={m.error} />}</td>
            </tr>
          ))}
        </tbody>
      </table>
      {sorted.length > ROWS_MAX && <p class="faint">The first {ROWS_MAX} are shown.</p>}
    </div>
  );
}
