// The choice of stages, in the picture of the rollout that they would make.

import { Text } from '../parts.jsx';
import { encode } from '../plan.js';
import { useEffect, useState } from '../preact.js';
import { api, explain } from '../server.js';
import { DEFAULT_TIME, formatStages, parseStages, timeInWords } from '../stages.js';
import { Promotion, Stage, Stages } from './course.jsx';

/** @typedef {{ stages: string, tolerate: string }} Staging */
/** @typedef {import('../stages.js').Stage} Choice */
/** @typedef {import('./course.jsx').StageCourse} StageCourse */
/**
 * @typedef {object} Forecast
 * @property {StageCourse[]} [course]
 * @property {StageCourse} [others]
 * @property {string[]} [tags]
 * @property {{ folder: string, release: number, reason: string }} [failure]
 * @property {any} [error]
 * @property {boolean} isCurrent false while it is that of an earlier choice
 */

export const CAUTIOUS = '1:manual,100%';

const KINDS = {
  count: 'Number of machines',
  percent: 'Percent of machines',
  tag: 'With the tag',
  machine: 'Machine named',
};
const TIMES = ['manual', '0s', DEFAULT_TIME, '1m', '5m', '15m', '1h'];
const TYPING_MS = 200;

/**
 * Asks the server what a change would do in some stages. Without a folder, the forecast is empty.
 * @param {string} folder
 * @param {string} stages
 * @param {Record<string, any>} [change] the body of the release, which must keep its identity; none: any change
 * @returns {Forecast}
 */
export function useForecast(folder, stages, change) {
  const [last, setLast] = useState(null);
  useEffect(() => {
    let isWanted = true;
    const request = (/** @type {object} */ body) =>
      api('releases/forecast', { prefix: folder, stages: stages || 'none' }, { body });
    const load = async () => {
      const forecast = await request(encode(change ?? {}))
        .catch(error => (change && stages ? request({}) : Promise.reject(error))) // Save explains what is wrong with it
        .catch(error => ({ error }));
      if (isWanted) setLast({ folder, stages, change, forecast });
    };
    const timer = folder ? setTimeout(load, last ? TYPING_MS : 0) : undefined;
    return () => {
      isWanted = false;
      clearTimeout(timer);
    };
  }, [folder, stages, change]);
  if (last?.folder !== folder) return { isCurrent: !folder };
  return { ...last.forecast, isCurrent: last.stages === stages && last.change === change };
}

/** @param {{ staging: Staging, set: (change: Partial<Staging>) => void, forecast: Forecast }} props */
export function StagePicker({ staging, set, forecast }) {
  const choices = parseStages(staging.stages);
  const choose = (/** @type {Choice[]} */ next) => set({ stages: formatStages(next) });
  const course = forecast.course?.length === choices.length ? forecast.course : [];
  const names = [...course, forecast.others].flatMap(c => c?.machines ?? []).sort();
  return (
    <div class="stage-picker">
      {choices.length > 0 && (
        <Stages>
          {choices.map((choice, i) => (
            <StageChoice
              key={i}
              number={i + 1}
              {...{ choice, course: course[i] }}
              change={next => choose(next ? choices.with(i, next) : choices.toSpliced(i, 1))}
            />
          ))}
          <Promotion names={forecast.others?.machines} total={course.length ? forecast.others?.count : undefined} />
        </Stages>
      )}
      {choices.length > 0 && forecast.error && (
        <p class="warn-text" role="status">
          <Text text={explain(forecast.error)} />
        </p>
      )}
      <div class="stage-actions">
        {choices.length > 0 && (
          <button type="button" onClick={() => choose(withAnother(choices))}>
            Add a stage
          </button>
        )}
        {choices.length > 0 ? (
          <button type="button" onClick={() => set({ stages: '' })}>
            Use no stages
          </button>
        ) : (
          <button type="button" onClick={() => set({ stages: CAUTIOUS })}>
            Try it on one machine first
          </button>
        )}
        <details>
          <summary>Options</summary>
          <label>
            Stages as text
            <input
              class="mono"
              value={staging.stages}
              onInput={e => set({ stages: e.target.value })}
              spellcheck={false}
              autocomplete="off"
            />
          </label>
          <label>
            Machines that may leave after the first stage
            <input
              value={staging.tolerate}
              onInput={e => set({ tolerate: e.target.value })}
              placeholder="None; or such as 2 or 5%"
              autocomplete="off"
            />
          </label>
        </details>
      </div>
      <Suggestions kind="tag" values={forecast.tags ?? []} />
      <Suggestions kind="machine" values={names} />
    </div>
  );
}

/** @param {{ kind: string, values: string[] }} props */
const Suggestions = ({ kind, values }) => (
  <datalist id={`stage-${kind}`}>
    {values.map(value => (
      <option key={value} value={value} />
    ))}
  </datalist>
);

/**
 * Adds a stage that is larger than the earlier ones. One for all machines stays the last.
 * @param {Choice[]} choices
 */
function withAnother(choices) {
  const all = choices.findIndex(c => c.kind === 'percent' && c.value === '100');
  if (all < 0) return choices.concat({ kind: 'percent', value: '100', time: DEFAULT_TIME });
  const largest = Math.max(0, ...choices.slice(0, all).map(c => (c.kind === 'percent' ? Number(c.value) : 0)));
  const value = String(largest ? Math.ceil((largest + 100) / 2) : 25);
  return choices.toSpliced(all, 0, { kind: 'percent', value, time: DEFAULT_TIME });
}

/**
 * @param {{
 *   key?: number, number: number, choice: Choice, course?: StageCourse, change: (next?: Choice) => void
 * }} props
 */
function StageChoice({ number, choice, course, change }) {
  const isNumber = ['count', 'percent'].includes(choice.kind);
  const remove = (
    <button type="button" aria-label={`Remove stage ${number}`} onClick={() => change()}>
      Remove
    </button>
  );
  return (
    <Stage
      title={`Stage ${number}`}
      state={course?.problem ? 'failed' : ''}
      corner={remove}
      names={course?.machines}
      total={course?.count}
    >
      <div class="stage-fields">
        <select
          aria-label={`Selection of stage ${number}`}
          value={choice.kind}
          onChange={e =>
            change({ ...choice, kind: e.target.value, value: { count: '1', percent: '25' }[e.target.value] ?? '' })
          }
        >
          {Object.entries(KINDS).map(([kind, text]) => (
            <option key={kind} value={kind}>
              {text}
            </option>
          ))}
        </select>
        <input
          aria-label={`${KINDS[choice.kind]} in stage ${number}`}
          class={isNumber ? 'amount' : ''}
          value={choice.value}
          list={isNumber ? undefined : `stage-${choice.kind}`}
          inputmode={isNumber ? 'numeric' : 'text'}
          onInput={e => change({ ...choice, value: e.target.value.replace(isNumber ? /\D/g : /,/g, '') })}
          autocomplete="off"
        />
        <select
          aria-label={`Observation of stage ${number}`}
          class="time"
          value={choice.time}
          onChange={e => change({ ...choice, time: e.target.value })}
        >
          {[...new Set([...TIMES, choice.time])].map(time => (
            <option key={time} value={time}>
              {time === '0s' ? 'Continue at once' : `Observe ${timeInWords(time)}`}
            </option>
          ))}
        </select>
      </div>
      {course?.problem ? (
        <p class="bad-text" role="status">
          <Text text={course.problem} />
        </p>
      ) : (
        course?.count === 0 && <p>It adds no machine.</p>
      )}
    </Stage>
  );
}
