// The picture of a rollout: its stages in a row, each with its machines.

import { number } from '../format.js';
import { Text } from '../parts.jsx';
import { parseStage, stageInWords } from '../stages.js';

/**
 * @typedef {object} StageCourse
 * @property {string} stage
 * @property {number} count
 * @property {string[]} machines
 * @property {'passed' | 'failed'} [result]
 * @property {string[]} [failed]
 * @property {string} [problem]
 */
/** @typedef {'' | 'passed' | 'failed' | 'active' | 'skipped'} State */
/** @typedef {{ machine: string, selected: boolean, outcome: string, error?: string, tolerated?: boolean }} Machine */
/** @typedef {{ stages: string[], stage: number, awaits_approval?: boolean, machines: Machine[] }} Progress */

const MACHINE_STATES = { passed: 'has applied it', failed: 'has failed', active: 'is pending' };

/** @param {{ children?: any }} props */
export const Stages = ({ children }) => (
  <ol class="course" aria-label="Rollout">
    {children}
  </ol>
);

/**
 * One box of the picture. total counts its machines, of which names has the first.
 * @param {{ key?: any, title: string, state?: State, corner?: any, names?: string[], total?: number,
 *   stateOf?: (name: string) => State, children?: any }} props
 */
export const Stage = ({ title, state = '', corner, names = [], total = names.length, stateOf, children }) => (
  <li class={`stage ${state}`}>
    <div class="stage-title">
      <b>{title}</b>
      <span>{corner}</span>
    </div>
    {children}
    {total > 0 && (
      <ul class="stage-machines">
        {names.map(name => (
          <MachineChip key={name} name={name} state={stateOf?.(name) ?? ''} />
        ))}
        {total > names.length && (
          <li class="rest">{names.length ? `and ${number(total - names.length)} more` : `${number(total)} in all`}</li>
        )}
      </ul>
    )}
  </li>
);

/** @param {{ key?: string, name: string, state: State }} props */
const MachineChip = ({ name, state }) => (
  <li class={state} title={MACHINE_STATES[state]}>
    <Text text={name} />
    {MACHINE_STATES[state] && <span class="unseen"> {MACHINE_STATES[state]}</span>}
  </li>
);

/** @param {{ state?: State, corner?: string, names?: string[], total?: number }} props */
export const Promotion = props => (
  <Stage title="Promotion" {...props}>
    <p>The folder is written, and {props.total === 0 ? 'its other readers' : 'all other machines'} follow.</p>
  </Stage>
);

/**
 * The stages of a release. progress is that of its rollout while that is running.
 * @param {{ release: { status: string, course?: StageCourse[] }, progress?: Progress }} props
 */
export function Course({ release, progress }) {
  const course = release.course ?? courseOf(progress);
  const failed = new Set(course.flatMap(c => c.failed ?? []));
  const current = progress ? progress.stage - 1 : course.findIndex(c => c.result !== 'passed');
  const isRunning = release.status === 'running';
  const live = machineStates(progress);
  /** @type {(c: StageCourse, i: number) => [State, string]} */
  const describe = (c, i) => {
    if (current < 0 || i < current) return ['passed', 'passed'];
    if (i > current) return isRunning ? ['', 'waiting'] : ['skipped', 'not reached'];
    if (isRunning) return ['active', progress?.awaits_approval ? 'needs approval' : 'running'];
    return c.result === 'failed' ? ['failed', 'failed'] : ['skipped', 'stopped'];
  };
  const listed = new Set(course.flatMap(c => c.machines));
  /** @type {[State, string]} */
  const [state, corner] =
    release.status === 'released' ? ['passed', 'done'] : isRunning ? ['', 'waiting'] : ['skipped', 'not reached'];
  return (
    <Stages>
      {course.map((c, i) => {
        const [state, corner] = describe(c, i);
        const names = [...(c.failed ?? []).filter(name => !listed.has(name)), ...c.machines];
        /** @type {(name: string) => State} */
        const stateOf = name => (failed.has(name) ? 'failed' : (live.get(name) ?? (state === 'passed' ? state : '')));
        return (
          <Stage
            key={i}
            title={`Stage ${i + 1}`}
            total={Math.max(c.count, names.length)}
            {...{ state, corner, names, stateOf }}
          >
            <p>
              <Text text={stageInWords(parseStage(c.stage))} />
            </p>
          </Stage>
        );
      })}
      <Promotion {...{ state, corner }} {...(progress && othersOf(course, progress))} />
    </Stages>
  );
}

/**
 * An earlier version records no course, so only the machines that are selected so far are known.
 * @param {Progress} [progress]
 * @returns {StageCourse[]}
 */
function courseOf(progress) {
  const selected = [...machineStates(progress).keys()];
  return (progress?.stages ?? []).map((stage, i) => {
    const machines = i + 1 === progress?.stage ? selected : [];
    return { stage: `${stage}:`, count: machines.length, machines: machines.slice(0, 20) };
  });
}

/**
 * The state of each selected machine is the worst of its targets.
 * @param {Progress} [progress]
 */
function machineStates(progress) {
  /** @type {Map<string, State>} */
  const states = new Map();
  /** @type {State[]} */
  const order = ['passed', 'skipped', 'active', 'failed'];
  for (const m of progress?.machines.filter(m => m.selected) ?? []) {
    /** @type {State} */
    const state = m.tolerated ? 'skipped' : m.error ? 'failed' : m.outcome === 'applied' ? 'passed' : 'active';
    if (order.indexOf(state) > order.indexOf(states.get(m.machine) ?? '')) states.set(m.machine, state);
  }
  return states;
}

/**
 * The machines that no stage takes. Their names are known only if the course has all those of the stages to come.
 * @param {StageCourse[]} course
 * @param {Progress} progress
 */
function othersOf(course, { machines, stage }) {
  const coming = course.slice(stage);
  const unselected = new Set(machines.filter(m => !m.selected).map(m => m.machine));
  const names = [...unselected].filter(name => !coming.some(c => c.machines.includes(name)));
  const unnamed = coming.reduce((sum, c) => sum + c.count - c.machines.length, 0);
  return { names: unnamed ? [] : names.slice(0, 20), total: Math.max(0, names.length - unnamed) };
}
