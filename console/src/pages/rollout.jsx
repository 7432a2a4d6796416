// The running rollout of a folder, on the page of its releases.

import { Ask } from '../ask.jsx';
import { count, inWords, kvorum, number, quote, since } from '../format.js';
import { useMore } from '../more.jsx';
import { Command, Level, Text } from '../parts.jsx';
import { useState } from '../preact.js';
import { api } from '../server.js';
import { Differences } from './comparison.jsx';
import { Course } from './course.jsx';
import { useLookup } from './released.jsx';

/**
 * @typedef {object} Machine
 * @property {string} machine
 * @property {string} target
 * @property {boolean} selected
 * @property {keyof typeof levels} outcome
 * @property {number} release
 * @property {string} [error]
 * @property {boolean} [tolerated]
 */
/**
 * @typedef {object} Progress
 * @property {string[]} stages
 * @property {number} stage
 * @property {boolean} observing
 * @property {boolean} [awaits_approval]
 * @property {string} [observed_until]
 * @property {Machine[]} machines
 */

/** @typedef {import('./course.jsx').StageCourse} StageCourse */

/** The levels of the outcomes, in the order of the rows: what needs attention comes first. */
const levels = { broken: 'bad', rejected: 'bad', pending: 'soon', applied: 'good' };
const ROWS_MAX = 100;

/**
 * progress is missing if the user may not read the reports of the machines.
 * @param {{ folder: string, current: number, running: { number: number, status: string, course?: StageCourse[] },
 *   progress?: Progress, editable: boolean, reload: () => void }} props
 */
export function Rollout({ folder, current, running, progress, editable, reload }) {
  const release = running.number;
  // The dialogs keep the release and stage for which they were opened, and the server refuses them after a change.
  const [aborting, setAborting] = useState(0);
  const [approving, setApproving] = useState(/** @type {{ release: number, stage: number } | null} */ (null));
  const diff = useLookup(String(approving?.release ?? ''), () =>
    api('releases/diff', { prefix: folder, from: current, to: approving.release }),
  );
  const approve = async () => {
    await api('releases/approve', { prefix: folder, ...approving }, { method: 'POST' });
    reload();
    return `Approved stage ${approving.stage} of release ${approving.release}.`;
  };
  const abort = async () => {
    const aborted = await api('releases/abort', { prefix: folder, release: aborting }, { method: 'POST' });
    reload();
    return `Release ${aborted.release} was withdrawn.`;
  };
  return (
    <>
      <header class="title second">
        <div>
          <h2>Release {release} is being rolled out</h2>
          <p>{progress && `${describe(progress)} ${nextStep(progress)}`}</p>
        </div>
        {progress?.awaits_approval && (
          <button
            type="button"
            class="first"
            disabled={!editable}
            onClick={() => setApproving({ release, stage: progress.stage })}
          >
            Approve …
          </button>
        )}
        <button type="button" class="danger" disabled={!editable} onClick={() => setAborting(release)}>
          Abort …
        </button>
      </header>
      {(progress || running.course) && <Course release={running} progress={progress} />}
      {progress && <Selected machines={progress.machines.filter(m => m.selected)} />}
      {approving && (
        <Ask
          title={`Approve stage ${approving.stage} of release ${approving.release}?`}
          action="Approve stage"
          write={approve}
          disabled={!diff.value && !diff.error}
          wide
          close={() => setApproving(null)}
        >
          <p>
            {progress?.stages[approving.stage]
              ? `The next stage (${progress.stages[approving.stage]}) begins`
              : 'All machines receive the release'}{' '}
            once the selected machines have confirmed that they are still healthy.
          </p>
          <Differences value={diff.value} error={diff.error} />
          <Command command={kvorum(`release approve ${quote(folder)} ${approving.release}`)} />
        </Ask>
      )}
      {aborting > 0 && (
        <Ask
          title={`Abort release ${aborting}?`}
          action="Abort rollout"
          danger
          write={abort}
          close={() => setAborting(0)}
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
  return `Stage ${stage} of ${stages.length}: ${activity} ${share}.`;
}

/** @param {Progress} progress */
function nextStep(progress) {
  if (progress.awaits_approval) return 'Waiting for approval.';
  const left = progress.observing && progress.observed_until ? -since(progress.observed_until) : 0;
  return left > 0 ? `${inWords(left)} left.` : '';
}

/** @param {{ machines: Machine[] }} props */
function Selected({ machines }) {
  const sorted = Object.keys(levels).flatMap(outcome => machines.filter(m => m.outcome === outcome));
  const [shown, more] = useMore(sorted, ROWS_MAX);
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
          {shown.map(m => (
            <tr key={`${m.machine} ${m.target}`}>
              <td class="mono">
                <Text text={m.machine} />
              </td>
              <td>
                <Level level={levels[m.outcome]}>{m.tolerated ? 'tolerated' : m.outcome}</Level>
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
      {more}
    </div>
  );
}
