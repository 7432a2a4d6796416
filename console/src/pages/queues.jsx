import { Ask } from '../ask.jsx';
import { bytes, count, kvorum, number } from '../format.js';
import { Command, Failure, Level, Since, Text } from '../parts.jsx';
import { Fragment, h, useEffect, useState } from '../preact.js';
import { api, isReadOnly, useResult } from '../server.js';

const REFRESH_MS = 3000;

/**
 * @typedef {{ name: string, waiting: number, claimed: number, delayed: number, dead: number,
 *   oldest: string | null }} Queue
 * @typedef {{ id: number, size: number, attempts: number, max_attempts: number, worker?: string, taken?: string,
 *   error?: string }} Job
 * @typedef {{ jobs: Job[], next?: number }} Jobs
 */

/** @param {string} name of the queue whose jobs are shown, or '' */
async function load(name) {
  const jobs = state => (name ? api(`queues/${name}/${state}`) : null);
  const [all, claims, dead] = await Promise.all([api('queues'), jobs('claims'), jobs('dead')]);
  return { ...all, name, claims, dead };
}

export function Queues() {
  const [chosen, setChosen] = useState('');
  const [retrying, setRetrying] = useState(/** @type {Queue | null} */ (null));
  const { value, error, reload } = useResult(() => load(chosen), [chosen]);
  useEffect(() => {
    const timer = setInterval(() => document.hidden || reload(), REFRESH_MS);
    return () => clearInterval(timer);
  }, []);
  /** @type {Queue[]} */
  const queues = value?.queues ?? [];
  return (
    <>
      <header class="title">
        <div>
          <h1>Queues</h1>
          <p>A job is delivered until a worker acknowledges it. After its last attempt it is dead.</p>
        </div>
      </header>
      {error && !value && <Failure error={error} />}
      {value?.warning && (
        <p role="status">
          <Level level="warn">Queues are filling the store:</Level> {value.warning}.
        </p>
      )}
      {queues.length > 0 && (
        <div class="scroll" tabindex={0} role="region" aria-label="Queues">
          <table class="counts">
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
                  <td class="n">{number(q.waiting)}</td>
                  <td class="n">{number(q.claimed)}</td>
                  <td class="n">{number(q.delayed)}</td>
                  <td class={q.dead ? 'n warn-text' : 'n'}>{number(q.dead)}</td>
                  <td class="n">{q.oldest ? <Since time={q.oldest} /> : '–'}</td>
                  <td class="do">
                    <button
                      type="button"
                      aria-expanded={q.name === chosen}
                      onClick={() => setChosen(q.name === chosen ? '' : q.name)}
                    >
                      {q.name === chosen ? 'Hide jobs' : 'Show jobs'}
                    </button>{' '}
                    <button type="button" disabled={isReadOnly() || !q.dead} onClick={() => setRetrying(q)}>
                      Retry dead jobs …
                    </button>
                  </td>
                </tr>
              ))}
            </tbody>
          </table>
        </div>
      )}
      {value && !value.complete && <p class="faint">Only the first {number(queues.length)} queues are shown.</p>}
      {value && !queues.length && (
        <p class="faint">
          There are no queues. Try: <code>{kvorum('enqueue mail hello')}</code>
        </p>
      )}
      {value?.name && (
        <>
          <JobList title={`Claimed in ${value.name}`} page={value.claims} />
          <JobList title={`Dead in ${value.name}`} page={value.dead} />
        </>
      )}
      {retrying && <Retry queue={retrying} close={() => setRetrying(null)} reload={reload} />}
    </>
  );
}

/** @param {{ title: string, page: Jobs }} props */
function JobList({ title, page }) {
  return (
    <>
      <header class="title second">
        <h2>{title}</h2>
      </header>
      {page.jobs.length ? (
        <div class="scroll" tabindex={0} role="region" aria-label={title}>
          <table>
            <thead>
              <tr>
                <th>Job</th>
                <th class="n">Size</th>
                <th>Attempt</th>
                <th>Since</th>
                <th>Worker</th>
                <th class="wide">Error</th>
              </tr>
            </thead>
            <tbody>
              {page.jobs.map(j => (
                <tr key={j.id}>
                  <td class="mono">{j.id}</td>
                  <td class="n">{bytes(j.size)}</td>
                  <td>
                    {j.attempts} of {j.max_attempts}
                  </td>
                  <td>{j.taken ? <Since time={j.taken} /> : '–'}</td>
                  <td>
                    <Text text={j.worker ?? ''} />
                  </td>
                  <td class="wide">
                    <Text text={j.error ?? ''} />
                  </td>
                </tr>
              ))}
            </tbody>
          </table>
        </div>
      ) : (
        <p class="faint">None.</p>
      )}
      {page.next && <p class="faint">Only the first {count(page.jobs.length, 'job')} are shown.</p>}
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
