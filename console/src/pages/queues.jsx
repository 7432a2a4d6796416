import { useCurrent } from '../current.js';
import { kvorum, number } from '../format.js';
import { Failure, Since } from '../parts.jsx';
import { link } from '../route.js';
import { api, isAdmin } from '../server.js';
import { Title, Unavailable } from '../title.jsx';
import { Jobs, NextPage, REFRESH_MS, states } from './jobs.jsx';

/** @typedef {import('./jobs.jsx').Queue} Queue */

/** @param {{ route: { key: string, query: URLSearchParams } }} props */
export function Queues({ route: { key, query } }) {
  // Both #/queues:mail and #/queues/mail name a queue. Names contain no slashes.
  const name = key.replace(/^\/|\/$/g, '');
  const after = query.get('after') ?? '';
  return name ? <Jobs key={name} name={name} query={query} /> : <AllQueues key={after} after={after} />;
}

/** @param {{ key?: string, after: string }} props */
function AllQueues({ after }) {
  const { value, error } = useCurrent(() => api('queues', { after }), [], REFRESH_MS);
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
                {states.map(({ label }) => (
                  <th class="n">{label}</th>
                ))}
                <th class="n">Longest wait</th>
              </tr>
            </thead>
            <tbody>
              {queues.map(queue => (
                <Row key={queue.name} queue={queue} />
              ))}
            </tbody>
          </table>
        </div>
      )}
      {!queues.length && after && <p class="faint">There are no further queues.</p>}
      {!queues.length && !after && (
        <p class="faint">
          {isAdmin() ? 'There are no queues.' : 'There are no queues that you may view.'} Try:{' '}
          <code>{kvorum('enqueue mail hello')}</code>
        </p>
      )}
      <NextPage
        subject="queues"
        after={after}
        next={value.complete ? undefined : queues.at(-1)?.name}
        addressOf={to => link('queues', '', { after: to })}
      />
    </>
  );
}

/**
 * The name leads to the dead jobs if there are any, and otherwise to the first state that has jobs.
 * @param {{ key?: string, queue: Queue }} props
 */
function Row({ queue }) {
  const state = queue.dead ? 'dead' : states.find(({ id }) => queue[id] > 0)?.id;
  return (
    <tr>
      <td>
        <a class="mono" href={link('queues', queue.name, { state })}>
          {queue.name}
        </a>
      </td>
      {states.map(({ id, label }) => (
        <td class={id === 'dead' && queue.dead ? 'n bad-text' : 'n'} data-label={label}>
          {number(queue[id])}
        </td>
      ))}
      <td class="n" data-label="Longest wait">
        {queue.oldest ? <Since time={queue.oldest} /> : '–'}
      </td>
    </tr>
  );
}
