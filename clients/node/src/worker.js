'use strict';

/** @import { Claim, Query, Response } from '../index.js' */
/** @import { Tasks } from './tasks.js' */
/** @import { Transport } from './transport.js' */
const { crypto } = require('./builtins.js');
const { RejectedError, UnavailableError, failureOf } = require('./errors.js');
const { hold } = require('./hold.js');
const { processName } = require('./process.js');
const { BRIEF_RETRY, WAIT, now, pause } = require('./timing.js');
const { pathOf } = require('./transport.js');

const NEW_STREAK = 'new';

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
  #path;
  #take; // its parameters
  #handle;
  #streak = NEW_STREAK;
  #isPausing = false;
  /** @type {string | undefined} */ #pendingKey; // of a take without a response

  /**
   * @param {Transport} transport
   * @param {Tasks} tasks
   * @param {string} queue
   * @param {number} ttl
   * @param {(job: Buffer, check: Claim) => unknown} handle
   */
  constructor(transport, tasks, queue, ttl, handle) {
    this.#transport = transport;
    this.#tasks = tasks;
    this.#path = pathOf('queues', queue);
    this.#take = { ttl, worker: processName() };
    this.#handle = handle;
  }

  start() {
    this.#tasks.repeat(`the worker of ${this.#path}`, () => this.#step(), { last: () => this.#settle() });
  }

  async #step() {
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
    const { closing } = this.#tasks;
    let started = false;
    const failure = await failureOf(() =>
      hold(this.#transport, closing, { path: claim, ttl: this.#take.ttl, granted }, check => {
        started = true;
        return this.#handle(body, Object.assign(check, identity));
      }),
    );
    if (!failure) {
      this.#streak = NEW_STREAK;
      this.#isPausing = false;
      await this.#report('DELETE', claim, {});
      return;
    }
    const interrupted = !started || closing.aborted;
    this.#tasks.warn(`job ${identity.id} of ${this.#path} failed: ${interrupted ? failure.text : failure.trace()}`);
    const streak = interrupted ? undefined : { 'Kvorum-Streak': this.#streak };
    const released = await this.#report('POST', `${claim}/release`, { error: failure.text, interrupted }, streak);
    if (released && streak) await this.#extendStreak(released);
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

module.exports = { Worker };
