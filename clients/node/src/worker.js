'use strict';

/** @import { Claim, Query, Response } from '../index.js' */
/** @import { Tasks } from './tasks.js' */
/** @import { Transport } from './transport.js' */
const { crypto } = require('./builtins.js');
const { LostError, RejectedError, UnavailableError, failureOf } = require('./errors.js');
const { reasonOf, retryOf } = require('./failures.js');
const { hold } = require('./hold.js');
const { processName } = require('./process.js');
const { BRIEF_RETRY, WAIT, now, pause } = require('./timing.js');
const { pathOf } = require('./transport.js');

const NEW_STREAK = 'new';
const GRACE = 3; // seconds after its timeout in which a handler must stop

/**
 * @typedef {object} JobFailure
 * @property {string} reason
 * @property {string} [trace] replaces the reason in the log
 * @property {boolean} [interrupted] the job is not at fault
 * @property {Query} [retry]
 */

/**
 * Takes the jobs of a queue one at a time, and reports their results.
 *
 * A take whose response is lost may have claimed a job, which would expire and lose an attempt. So the worker sends the
 * same idempotency key until it receives a response, which then has that claim.
 *
 * A broken worker fails faster than healthy ones succeed, and would use up the attempts of most jobs. The server recognizes it by
 * the streak that each release passes on to the next, and then asks for a pause.
 */
class Worker {
  #transport;
  #tasks;
  #queue;
  #path;
  #take; // its parameters
  #timeout;
  #finishWait;
  #handle;
  #streak = NEW_STREAK;
  #isPausing = false;
  /** @type {string | undefined} */ #pendingKey; // of a take without a response
  /** @type {number | undefined} */ #finishBy; // the time at which a stop interrupts the running job
  /** @type {Promise<unknown>} */ #running = Promise.resolve(); // the last attempt

  /**
   * @param {Transport} transport
   * @param {Tasks} tasks
   * @param {string} queue
   * @param {{ttl: number, timeout: number, finishWait: number}} limits
   * @param {(job: Buffer, check: Claim) => unknown} handle
   */
  constructor(transport, tasks, queue, { ttl, timeout, finishWait }, handle) {
    this.#transport = transport;
    this.#tasks = tasks;
    this.#queue = queue;
    this.#path = pathOf('queues', queue);
    this.#take = { ttl, worker: processName() };
    this.#timeout = timeout;
    this.#finishWait = finishWait;
    this.#handle = handle;
  }

  start() {
    this.#tasks.repeat(`the worker of ${this.#path}`, () => this.#step(), { last: () => this.#settle() });
  }

  /**
   * Starts no further job. Await the result before the rest of the client closes, because the running job may need that, for example
   * for a lock.
   * @returns {Promise<unknown> | undefined} undefined if the job gets no time to finish
   */
  stop() {
    this.#finishBy ??= now() + this.#finishWait;
    if (this.#finishWait > 0) return within(this.#finishBy - now(), this.#running, undefined);
  }

  async #step() {
    if (this.#finishBy !== undefined) return pause(WAIT, { signal: this.#tasks.closing });
    const key = (this.#pendingKey ??= crypto.randomUUID());
    const sent = now();
    const options = { retryFor: BRIEF_RETRY, key, abortable: true };
    const job = await this.#transport.send('POST', `${this.#path}/take`, { ...this.#take, wait: WAIT }, options);
    this.#pendingKey = undefined;
    await this.#process(job, sent);
  }

  /** Returns the job that a take without a response may have claimed. */
  async #settle() {
    if (!this.#pendingKey) return;
    const sent = now();
    await this.#process(await this.#transport.sendFinal('POST', `${this.#path}/take`, this.#take, { key: this.#pendingKey }), sent);
  }

  /**
   * @param {Response} job
   * @param {number} sent
   */
  async #process({ body, headers }, sent) {
    if (!headers.has('Kvorum-Receipt')) return;
    const claim = `${this.#path}/claims/${headers.get('Kvorum-Receipt')}`;
    const granted = sent + Number(headers.get('Kvorum-Waited-Ms')) / 1000;
    const identity = { id: Number(headers.get('Kvorum-Job')), attempt: Number(headers.get('Kvorum-Attempt')) };
    const attempt = hold(this.#transport, this.#tasks.closing, { path: claim, ttl: this.#take.ttl, granted }, check => {
      if (this.#finishBy !== undefined) throw new LostError('the client is closing');
      return this.#attempt(body, identity, check);
    }).catch(error => /** @type {JobFailure} */ ({ reason: reasonOf(error), interrupted: true })); // the job has not started
    this.#running = attempt;
    const failure = await attempt;
    if (!failure) {
      this.#streak = NEW_STREAK;
      this.#isPausing = false;
      await this.#report('DELETE', claim, {});
      return;
    }
    const { reason, trace = reason, interrupted = false, retry } = failure;
    const subject = `job ${identity.id} of ${this.#path}`;
    this.#tasks.warn(`attempt ${identity.attempt} of ${subject} failed: ${trace}`);
    const streak = interrupted ? undefined : { 'Kvorum-Streak': this.#streak };
    const released = await this.#report('POST', `${claim}/release`, { error: reason, interrupted, ...retry }, streak);
    if (released && JSON.parse(released.text).dead) {
      this.#tasks.warn(`${subject} is dead; to retry it: kvorum queues retry ${this.#queue} ${identity.id}`);
    }
    if (released && streak) await this.#extendStreak(released);
  }

  /**
   * Runs the handler within its time limit.
   * @param {Buffer} body
   * @param {{id: number, attempt: number}} identity
   * @param {() => void} checkHold
   * @returns {Promise<JobFailure | undefined>}
   */
  async #attempt(body, identity, checkHold) {
    const deadline = now() + this.#timeout;
    const timedOut = `timed out after ${this.#timeout} s`;
    const check = () => {
      checkHold();
      if (now() >= deadline) throw new LostError('the job has reached its time limit');
      if (this.#isInterrupted()) throw new LostError('the client is closing');
    };
    /** @type {Promise<JobFailure | undefined>} */
    const outcome = failureOf(() => this.#handle(body, Object.assign(check, identity))).then(async failure => {
      if (!failure) return undefined;
      const reason = reasonOf(failure.error);
      if (now() >= deadline) return { reason: `${timedOut}: ${reason}`, trace: `${timedOut}: ${failure.trace()}` };
      if (this.#isInterrupted()) return { reason, interrupted: true };
      // A handler may have wrapped the loss of its claim like any other error, but the job is not at fault.
      return { reason, trace: failure.trace(), retry: (await failureOf(checkHold)) ? {} : retryOf(failure.error) };
    });
    if (this.#timeout === Infinity) return outcome;
    return within(deadline + GRACE - now(), outcome, { reason: `${timedOut}, and the handler is still running` });
  }

  #isInterrupted() {
    return this.#tasks.closing.aborted || now() >= (this.#finishBy ?? Infinity);
  }

  /** @param {Response} released */
  async #extendStreak({ headers }) {
    this.#streak = headers.get('Kvorum-Streak') || NEW_STREAK;
    const seconds = Number(headers.get('Kvorum-Pause-Ms')) / 1000;
    if (seconds > 0 && !this.#isPausing) {
      const cause = 'several jobs have failed in a row while other workers succeed';
      this.#tasks.warn(`the worker of ${this.#path}: ${cause}; pausing between jobs until one succeeds`);
    }
    this.#isPausing = seconds > 0;
    await pause(seconds, { signal: this.#tasks.closing });
  }

  /**
   * Ends a claim. A claim outlasts an outage of the cluster, so the retries continue until the client closes.
   * @param {string} method
   * @param {string} path
   * @param {Query} query
   * @param {Record<string, string>} [headers]
   * @returns {Promise<Response | undefined>} undefined after a rejection
   */
  async #report(method, path, query, headers) {
    try {
      return await this.#transport.send(method, path, query, { headers, retryFor: Infinity }).catch(error => {
        if (!(error instanceof UnavailableError)) throw error;
        return this.#transport.sendFinal(method, path, query, { headers });
      });
    } catch (error) {
      if (!(error instanceof RejectedError)) throw error;
      this.#tasks.logFailure('the result of a job was not confirmed, so it may run again', error);
    }
  }
}

/**
 * Returns the result of a promise, or another one if that takes too long.
 * @template T
 * @param {number} seconds may be infinite
 * @param {Promise<T>} promise
 * @param {T} otherwise
 */
async function within(seconds, promise, otherwise) {
  const ended = new AbortController();
  const expire = async () => {
    const deadline = now() + seconds;
    // A timer of more than 24 days would fire at once.
    while (now() < deadline && !ended.signal.aborted) await pause(Math.min(deadline - now(), 86400), { signal: ended.signal });
    await pause(0.001); // work that has blocked the event loop may have ended meanwhile
    return otherwise;
  };
  try {
    return await Promise.race([promise, expire()]);
  } finally {
    ended.abort();
  }
}

// Only separate assignments export a class as a type too.
exports.Worker = Worker;
