// The dialogs that read, cancel, retry and discard the jobs of a queue.

import { Ask } from '../ask.jsx';
import { fromBytes } from '../bytes.js';
import { bytes, count, kvorum, number, quote } from '../format.js';
import { Ago, Command, Dialog, download, Failure, Loading, Text, Value } from '../parts.jsx';
import { useState } from '../preact.js';
import { api, send, useResult } from '../server.js';

/**
 * @typedef {{ id: number, enqueued: string, size: number, attempts: number, max_attempts: number, worker?: string,
 *   taken?: string, due?: string, error?: string }} Job
 * @typedef {keyof typeof repairs} Action
 * @typedef {{ name: string, close: () => void, reload: () => void }} DialogProps name is that of the queue
 */

const repairs = {
  Retry: {
    method: 'POST',
    path: 'retry',
    done: 'Retrying',
    effect: 'A retried job returns to its original position, and its attempts are reset.',
  },
  Discard: {
    method: 'DELETE',
    path: 'dead',
    done: 'Discarded',
    effect: 'A discarded job is deleted with its body.',
  },
};

/** More jobs are discarded only after their number is typed. */
const UNCONFIRMED_MAX = 10;
const IDS_SHOWN = 10;

/** @param {string} name of a queue */
export const pathOf = name => `queues/${encodeURIComponent(name)}`;

/** @param {{ job: Job }} props */
export const Reason = ({ job }) =>
  job.error && (
    <div class="reason">
      <Text text={job.error} line={false} />
    </div>
  );

/** @param {{ job: Job }} props */
const Summary = ({ job }) => (
  <>
    <p>
      It was added <Ago time={job.enqueued} />, and has {bytes(job.size)}.
    </p>
    <Reason job={job} />
  </>
);

/** @param {{ key?: string, name: string, id: string, close: () => void }} props */
export function Body({ name, id, close }) {
  const { value, error } = useResult(async () => {
    const response = await send(`/api/v1/${pathOf(name)}/jobs/${encodeURIComponent(id)}`);
    const content = new Uint8Array(await response.arrayBuffer());
    return { content, text: fromBytes(content) };
  }, []);
  return (
    <Dialog title={<Text text={`Body of job ${id}`} />} close={close} wide>
      <div class="sheet-form">
        {error && <Failure error={error} />}
        {!error && !value && <Loading />}
        {value && (value.text ? <Value value={value.text} /> : <p class="faint">The body is empty.</p>)}
        <Command command={kvorum(`queues cat ${name} ${quote(id)}`)} />
        <div class="choices">
          <button type="button" disabled={!value} onClick={() => download(`${name}-${id}`, [value.content])}>
            Download
          </button>
        </div>
      </div>
    </Dialog>
  );
}

/** @param {DialogProps & { job: Job }} props */
export function CancelJob({ name, job, close, reload }) {
  const write = async () => {
    await api(`${pathOf(name)}/jobs/${job.id}`, {}, { method: 'DELETE' }).finally(reload);
    return `Canceled job ${job.id}.`;
  };
  return (
    <Ask title={`Cancel job ${job.id} of ${name}?`} action="Delete the job" danger write={write} close={close}>
      <p>The job is deleted with its body, unless a worker has claimed it meanwhile.</p>
      <Summary job={job} />
      <Command command={kvorum(`queues cancel ${name} ${job.id}`)} />
    </Ask>
  );
}

/**
 * Retries or discards a dead job, unless it has died again since the revision at which it was listed.
 * @param {DialogProps & { action: Action, job: Job, revision?: number }} props
 */
export function RepairJob({ name, action, job, revision, close, reload }) {
  const { method, path, done, effect } = repairs[action];
  const write = async () => {
    await api(`${pathOf(name)}/${path}/${job.id}`, { revision }, { method }).finally(reload);
    return `${done} job ${job.id}.`;
  };
  const title = `${action} job ${job.id} of ${name}?`;
  return (
    <Ask title={title} action={action} danger={action === 'Discard'} write={write} close={close}>
      <p>{effect}</p>
      <Summary job={job} />
      <Command command={kvorum(`queues ${action.toLowerCase()} ${name} ${job.id}`)} />
    </Ask>
  );
}

/**
 * Retries or discards the jobs that are dead when the dialog opens. If the server refuses because they have changed,
 * the dialog shows the new ones.
 * @param {DialogProps & { action: Action }} props
 */
export function RepairAll({ name, action, close, reload }) {
  const { method, path, done, effect } = repairs[action];
  const shown = useResult(() => api(`${pathOf(name)}/dead`), []);
  const [typed, setTyped] = useState('');
  const { jobs = [], remaining: total = 0, revision } = shown.value ?? {};
  const asks = action === 'Discard' && total > UNCONFIRMED_MAX;
  const write = async () => {
    try {
      const changed = await api(`${pathOf(name)}/${path}`, { revision, count: total }, { method });
      return `${done} ${count(changed.jobs, 'job')}.`;
    } catch (error) {
      setTyped('');
      await shown.reload();
      throw error;
    } finally {
      reload();
    }
  };
  const ids = jobs.slice(0, IDS_SHOWN).map((/** @type {Job} */ job) => job.id);
  return (
    <Ask
      title={`${action} ${total ? count(total, 'dead job') : 'the dead jobs'} of ${name}?`}
      action={action}
      danger={action === 'Discard'}
      disabled={!total || (asks && typed.replace(/\D/g, '') !== String(total))}
      write={write}
      close={close}
    >
      <p>{effect}</p>
      {shown.error && <Failure error={shown.error} />}
      {!shown.error && !shown.value && <Loading />}
      {shown.value && !total && <p>There are no dead jobs.</p>}
      {total > 0 && (
        <p class="doomed">
          {total > 1 ? 'Jobs' : 'Job'} {ids.join(', ')}
          {total > ids.length && ` and ${number(total - ids.length)} more`}
        </p>
      )}
      {asks && (
        <label>
          To confirm, type the number of jobs that are deleted: {total}
          <input value={typed} onInput={e => setTyped(e.target.value)} inputmode="numeric" autocomplete="off" />
        </label>
      )}
      <Command command={kvorum(`queues ${action.toLowerCase()} ${name} all`)} />
    </Ask>
  );
}
