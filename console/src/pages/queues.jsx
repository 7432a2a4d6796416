import { Ask } from '../ask.jsx';
import { useCurrent } from '../current.js';
import { bytes, count, kvorum, number } from '../format.js';
import { Ago, Command, Failure, Since, Text } from '../parts.jsx';
import { useEffect, useRef, useState } from '../preact.js';
import { replace, setParameters } from '../route.js';
import { api, isAdmin, mayWrite } from '../server.js';
import { Title, Unavailable } from '../title.jsx';

const REFRESH_MS = 3000;

/**
 * @typedef {{ name: string, waiting: number, claimed: number, delayed: number, dead: number,
 *   oldest: string | null }} Queue
 * @typedef {{ id: number, size: number, attempts: number, max_attempts: number, worker?: string, taken?: string,
 *   error?: string }} Job
 * @typedef {{ jobs: Job[], next?: number }} Jobs
 */

/**
 * @param {string} name of the queue whose jobs are shown, or ''
 * @param {URLSearchParams} query has for each list the job after which it begins
 */
async function load(name, query) {
  const jobs = state => (name ? api(`queues/${encodeURIComponent(name)}/${state}`, { after: query.get(state) }) : null);
  const [all, claims, dead] = await Promise.all([api('queues'), jobs('claims'), jobs('dead')]);
  return { ...all, name, claims, dead };
}

/** @param {{ route: { query: URLSearchParams } }} props */
export function Queues({ route: { query } }) {
  const chosen = query.get('queue') ?? '';
  const setChosen = queue => replace('queues', '', { queue });
  const [retrying, setRetrying] = useState(/** @type {Queue | null} */ (null));
  const { value, error, reload } = useCurrent(() => load(chosen, query), [query.toString()], REFRESH_MS);
  const jobLists = useRef();
  useEffect(() => void jobLists.current?.scrollIntoView({ block: 'nearest' }), [value?.name]);
  if (!value) return <Unavailable name="Queues" subject="queues" error={error} />;
  /** @type {Queue[]} */
  const queues = value.queues;
  return (
    <>
      <Title
        name="Queues"
        text="A job is delivered until a worker acknowledges it. After its last attempt it is dead."
      />
      {error && <Failure error={error} />}
      {value.warning && (
        <p class="notice warn" role="status">
          Queues are filling the store: {value.warning}.
        </p>
      )}
      {queues.length > 0 && (
        <div class="scroll" tabindex={0} role="region" aria-label="Queues">
          <table class="stack counts">
            <thead>
              <tr>
                <th>Name</th>
                <th class="n">Waiting</th>
                <th class="n">Claimed</th>
                <th class="n">Delayed</th>
                <th class="n">Dead</th>
                <th class="n">Longest wait</th>
                <th>
                  <span class="unseen">Actions</span>
                </th>
              </tr>
            </thead>
            <tbody>
              {queues.map(q => (
                <tr key={q.name}>
                  <td class="mono">{q.name}</td>
                  <td class="n" data-label="Waiting">
                    {number(q.waiting)}
                  </td>
                  <td class="n" data-label="Claimed">
                    {number(q.claimed)}
                  </td>
                  <td class="n" data-label="Delayed">
                    {number(q.delayed)}
                  </td>
                  <td class={q.dead ? 'n bad-text' : 'n'} data-label="Dead">
                    {number(q.dead)}
                  </td>
                  <td class="n" data-label="Longest wait">
                    {q.oldest ? <Since time={q.oldest} /> : '–'}
                  </td>
                  <td class="do">
                    <button
                      type="button"
                      aria-expanded={q.name === chosen}
                      onClick={() => setChosen(q.name === chosen ? '' : q.name)}
                    >
                      {q.name === chosen ? 'Hide jobs' : 'Show jobs'}
                    </button>{' '}
                    <button
                      type="button"
                      disabled={!q.dead || !mayWrite(`/kvorum/queues/${q.name}/`)}
                      onClick={() => setRetrying(q)}
                    >
                      Retry dead jobs …
                    </button>
                  </td>
                </tr>
              ))}
            </tbody>
          </table>
        </div>
      )}
      {!value.complete && <p class="faint">Only the first {number(queues.length)} queues are shown.</p>}
      {!queues.length && (
        <p class="faint">
          {isAdmin() ? 'There are no queues.' : 'There are no queues that you may view.'} Try:{' '}
          <code>{kvorum('enqueue mail hello')}</code>
        </p>
      )}
      {value.name && (
        <div ref={jobLists}>
          <JobList title={`Claimed jobs in ${value.name}`} page={value.claims} list="claims" query={query} />
          <JobList title={`Dead jobs in ${value.name}`} page={value.dead} list="dead" query={query} />
        </div>
      )}
      {retrying && <Retry queue={retrying} close={() => setRetrying(null)} reload={reload} />}
    </>
  );
}

/** @param {{ title: string, page: Jobs, list: string, query: URLSearchParams }} props */
function JobList({ title, page, list, query }) {
  return (
    <>
      <header class="title second">
        <h2>{title}</h2>
      </header>
      {page.jobs.length ? (
        <div class="scroll" tabindex={0} role="region" aria-label={title}>
          <table class="stack">
            <thead>
              <tr>
                <th>Job</th>
                <th class="n">Size</th>
                <th>Attempt</th>
                <th>Claimed</th>
                <th>Worker</th>
                <th class="wide">Error</th>
              </tr>
            </thead>
            <tbody>
              {page.jobs.map(j => (
                <tr key={j.id}>
                  <td class="mono" data-label="Job">
                    {j.id}
                  </td>
                  <td class="n" data-label="Size">
                    {bytes(j.size)}
                  </td>
                  <td data-label="Attempt">
                    {j.attempts} of {j.max_attempts}
                  </td>
                  <td data-label="Claimed">
                    <Ago time={j.taken} />
                  </td>
                  <td data-label="Worker">
                    <Text text={j.worker ?? '–'} />
                  </td>
                  <td class="wide">{j.error && <Text text={j.error} />}</td>
                </tr>
              ))}
            </tbody>
          </table>
        </div>
      ) : (
        <p class="faint">None.</p>
      )}
      {(page.next || query.has(list)) && (
        <p class="more">
          <button type="button" disabled={!query.has(list)} onClick={() => setParameters({ [list]: '' })}>
            First page
          </button>{' '}
          <button type="button" disabled={!page.next} onClick={() => setParameters({ [list]: page.next })}>
            Next page
          </button>
        </p>
      )}
    </>
  );
}

/** @param {{ queue: Queue, close: () => void, reload: () => void }} props */
function Retry({ queue, close, reload }) {
  const write = async () => {
    const { jobs } = await api(`queues/${queue.name}/retry`, {}, { method: 'POST' });
    reload();
    return `Retrying ${count(jobs, 'job')}.`;
  };
  return (
    <Ask title={`Retry ${count(queue.dead, 'dead job')}?`} action="Retry" write={write} close={close}>
      <p>The jobs return to their original positions in {queue.name}, and their attempt counts are reset.</p>
      <Command command={kvorum(`queues retry ${queue.name}`)} />
    </Ask>
  );
}
