'use strict';

/** @import { Data, Enqueued, Job } from '../index.js' */
/** @import { Transport } from './transport.js' */
const { checkOptions } = require('./arguments.js');
const { crypto } = require('./builtins.js');
const { EnqueueError, KvorumError, UnavailableError } = require('./errors.js');
const { RETRY } = require('./timing.js');
const { checkData, pathOf } = require('./transport.js');

const JOBS_MAX = 500;
const BYTES_MAX = 512 << 10;
const JOB_BYTES_MAX = 256 << 10;

/**
 * A job with its deduplication ID. Unlike the idempotency key, that also recognizes a repetition after a cutover.
 * @typedef {{body: Buffer, delay?: number, attempts?: number, id: string, idTTL?: number}} Pending
 */

/**
 * Adds jobs in few requests. Each is sent once the outcome of the previous one is known, so that the jobs keep their order.
 * @param {Transport} transport
 * @param {string} queue
 * @param {Iterable<Data | Job>} given
 */
async function enqueueAll(transport, queue, given) {
  const jobs = prepare(given);
  const path = pathOf('queues', queue);
  /** @type {Enqueued[]} */ const results = [];
  let cause;
  while (results.length < jobs.length && !cause) {
    let size = 0;
    const next = jobs.slice(results.length, results.length + JOBS_MAX).filter(job => (size += job.body.length) <= BYTES_MAX);
    try {
      const received = await sendBatch(transport, path, next);
      // The next request has the jobs without a result. Only a repetition duplicates a generated ID.
      results.push(...received.map((result, i) => (result.status === 'duplicate' && next[i].idTTL ? { ...result, status: 'added' } : result)));
    } catch (error) {
      if (!(error instanceof KvorumError)) throw error;
      cause = error;
      // The server knows only the index of an invalid job in its request.
      const text = error.message.replace(/(?<=jobs\[)\d+(?=\])/, index => String(results.length + Number(index)));
      /** @type {Enqueued} */ const result = { status: error instanceof UnavailableError ? 'uncertain' : 'refused', error: text };
      results.push(...next.map(() => result));
    }
  }
  while (results.length < jobs.length) results.push({ status: 'refused', error: 'it was not sent, because an earlier request has failed' });
  const first = results.findIndex(result => result.error !== undefined);
  if (first < 0) return results;
  throw new EnqueueError(`jobs[${first}] is the first that is ${results[first].status}: ${results[first].error}`, results, cause);
}

/**
 * @param {Iterable<Data | Job>} given
 * @returns {Pending[]}
 */
function prepare(given) {
  const isData = (/** @type {unknown} */ value) => typeof value === 'string' || ArrayBuffer.isView(value);
  if (isData(given)) throw new TypeError('enqueueAll needs an array of jobs; for one job, use enqueue');
  const prefix = crypto.randomUUID();
  return [...given].map((one, index) => {
    const job = /** @type {Job} */ (isData(one) ? { body: one } : Object(one));
    const { body, delay, attempts, id } = job;
    checkData(body);
    checkOptions(`jobs[${index}]`, job, ['body', 'delay', 'attempts', 'id']);
    if (Number.isNaN(delay) || Number.isNaN(attempts)) throw new RangeError(`jobs[${index}] has an option that is NaN`); // JSON would omit it
    const bytes = Buffer.from(body);
    if (bytes.length > JOB_BYTES_MAX) throw new RangeError(`jobs[${index}] is larger than 256 KiB`);
    return { body: bytes, delay, attempts, ...(id === undefined || id === null ? { id: prefix + index, idTTL: RETRY + 60 } : { id: String(id) }) };
  });
}

/**
 * @param {Transport} transport
 * @param {string} path
 * @param {Pending[]} pending
 * @returns {Promise<any[]>}
 */
async function sendBatch(transport, path, pending) {
  const jobs = pending.map(({ body, delay, attempts, id, idTTL }) => {
    return { body_base64: body.toString('base64'), delay_seconds: delay, attempts, id, id_ttl_seconds: idTTL };
  });
  return JSON.parse((await transport.write('POST', `${path}/jobs`, {}, { body: JSON.stringify({ jobs }) })).text).results;
}

module.exports = { enqueueAll };
