// The page of one queue, which lists its jobs in one state.

import { useCurrent } from '../current.js';
import { bytes, dateAndClock, number } from '../format.js';
import { Ago, Failure, Loading, Switch, Text } from '../parts.jsx';
import { useState } from '../preact.js';
import { go, link, setParameters } from '../route.js';
import { api, mayWrite } from '../server.js';
import { Title, Unavailable } from '../title.jsx';
import { Body, CancelJob, pathOf, Reason, RepairAll, RepairJob } from './jobdialogs.jsx';

/**
 * @typedef {import('./jobdialogs.jsx').Job} Job
 * @typedef {import('./jobdialogs.jsx').Action} Action
 * @typedef {'waiting' | 'claimed' | 'delayed' | 'dead'} State
 * @typedef {{ name: string, total: number, oldest: string | null } & Record<State, number>} Queue
 * @typedef {{ action: Action | 'Cancel', job?: Job, revision?: number }} Question without a job, about all dead jobs
 */

export const REFRESH_MS = 3000;

/** @type {{ id: State, label: string, path: string, actions: Question['action'][] }[]} */
export const states = [
  { id: 'waiting', label: 'Waiting', path: 'waiting', actions: ['Cancel'] },
  { id: 'claimed', label: 'Claimed', path: 'claims', actions: [] },
  { id: 'delayed', label: 'Delayed', path: 'delayed', actions: ['Cancel'] },
  { id: 'dead', label: 'Dead', path: 'dead', actions: ['Retry', 'Discard'] },
];

/** @param {{ key?: string, name: string, query: URLSearchParams }} props */
export function Jobs({ name, query }) {
  const state = states.find(({ id }) => id === query.get('state')) ?? states[0];
  const [after, opened] = [query.get('after') ?? '', query.get('job')];
  const view = `${state.id} ${after}`;
  const load = async () => {
    const [queue, page] = await Promise.all([api(pathOf(name)), api(`${pathOf(name)}/${state.path}`, { after })]);
    return { view, queue, page };
  };
  const { value, error, reload } = useCurrent(load, [view], REFRESH_MS);
  const [question, setQuestion] = useState(/** @type {Question | null} */ (null));
  if (!value) return <Unavailable name={name} subject="this queue" error={error} />;
  /** @type {Queue} */
  const queue = value.queue;
  const page = value.view === view ? value.page : null; // until then, the value is that of the previous view
  const allowed = mayWrite(`/kvorum/queues/${name}/`);
  const dialog = { name, reload, close: () => setQuestion(null) };
  return (
    <>
      <Title
        name={name}
        text={queue.total ? `Jobs that were ever added: ${number(queue.total)}.` : 'There is no queue with this name.'}
      >
        <a class="button" href={link('queues')}>
          All queues
        </a>
      </Title>
      <div class="filter">
        <Switch
          label="State"
          value={state.id}
          options={states.map(({ id, label }) => [id, `${label} ${number(queue[id])}`])}
          set={id => go('queues', name, { state: id })}
        />
        {state.id === 'dead' &&
          state.actions.map(action => (
            <button type="button" disabled={!allowed || !queue.dead} onClick={() => setQuestion({ action })}>
              {action} all …
            </button>
          ))}
      </div>
      {error && <Failure error={error} />}
      {!page && !error && <Loading />}
      {page?.jobs.length > 0 && (
        <Table
          state={state}
          jobs={page.jobs}
          allowed={allowed}
          ask={(action, job) => setQuestion({ action, job, revision: page.revision })}
        />
      )}
      {page && !page.jobs.length && !page.next && (
        <p class="faint">
          There are no {after && 'further'} {state.id} jobs.
        </p>
      )}
      {page && (
        <NextPage
          subject="jobs"
          after={after}
          next={page.next}
          addressOf={to => link('queues', name, { state: state.id, after: to })}
        />
      )}
      {opened && <Body key={opened} name={name} id={opened} close={() => setParameters({ job: '' })} />}
      {question && <Confirmation {...dialog} question={question} />}
    </>
  );
}

/** @param {import('./jobdialogs.jsx').DialogProps & { question: Question }} props */
function Confirmation({ question: { action, job, revision }, ...dialog }) {
  if (action === 'Cancel') return job && <CancelJob {...dialog} job={job} />;
  if (!job) return <RepairAll {...dialog} action={action} />;
  return <RepairJob {...dialog} action={action} job={job} revision={revision} />;
}

/**
 * @param {{ state: typeof states[number], jobs: Job[], allowed: boolean,
 *   ask: (action: Question['action'], job: Job) => void }} props
 */
function Table({ state, jobs, allowed, ask }) {
  const hasWorker = state.id === 'claimed' || state.id === 'dead';
  return (
    <div class="scroll" tabindex={0} role="region" aria-label={`${state.label} jobs`}>
      <table class="stack jobs">
        <thead>
          <tr>
            <th>Job</th>
            <th>Added</th>
            <th class="n">Size</th>
            <th>Attempts</th>
            {state.id === 'delayed' && <th>Due</th>}
            {hasWorker && <th>Claimed</th>}
            <th class="wide">{hasWorker ? 'Worker and last failure' : 'Last failure'}</th>
            <th>
              <span class="unseen">Actions</span>
            </th>
          </tr>
        </thead>
        <tbody>
          {jobs.map(job => (
            <tr key={job.id}>
              <td class="mono" data-label="Job">
                {job.id}
              </td>
              <td data-label="Added">
                <Ago time={job.enqueued} />
              </td>
              <td class="n" data-label="Size">
                {bytes(job.size)}
              </td>
              <td data-label="Attempts">
                {job.attempts} of {job.max_attempts}
              </td>
              {state.id === 'delayed' && <td data-label="Due">{job.due ? dateAndClock(job.due) : 'unknown'}</td>}
              {hasWorker && (
                <td data-label="Claimed">
                  <Ago time={job.taken} />
                </td>
              )}
              <td class="wide">
                {hasWorker && job.worker && (
                  <small>
                    <Text text={job.worker} />
                  </small>
                )}
                <Reason job={job} />
              </td>
              <td class="do">
                <button type="button" onClick={() => setParameters({ job: job.id })}>
                  Body
                </button>
                {state.actions.map(action => (
                  <button type="button" disabled={!allowed} onClick={() => ask(action, job)}>
                    {action} …
                  </button>
                ))}
              </td>
            </tr>
          ))}
        </tbody>
      </table>
    </div>
  );
}

/**
 * Turns the pages of a list that continues after a row. Each page has an entry in the browser's history.
 * @param {{ subject: string, after: string, next?: string | number,
 *   addressOf: (after?: string | number) => string }} props
 */
export function NextPage({ subject, after, next, addressOf }) {
  if (!after && !next) return null;
  const turn = (/** @type {string | number | undefined} */ to) => {
    location.hash = addressOf(to);
    scrollTo(0, 0);
  };
  return (
    <p class="more">
      <button type="button" disabled={!after} onClick={() => turn(undefined)}>
        First page
      </button>{' '}
      <button type="button" disabled={!next} onClick={() => turn(next)}>
        Next page
      </button>{' '}
      {next ? `There are more ${subject}.` : 'This is the last page.'}
    </p>
  );
}
