/** @import { Check, Query, Response } from '../index.js' */
/** @import { Tasks } from './tasks.js' */
/** @import { Transport } from './transport.js' */
import { randomUUID } from 'node:crypto';
import { RejectedError, UnavailableError, failureOf } from './errors.js';
import { hold } from './hold.js';
import { BRIEF_RETRY, TTL, WAIT, now } from './timing.js';
import { pathOf } from './transport.js';

/**
 * Takes the jobs of a queue one at a time, and reports their results.
 *
 * A take whose response is lost may have claimed a job, which would expire and lose an attempt. So the worker sends the
 * same idempotency key until it receives a response, which then has that claim.
 */
export class Worker {
  #transport;
  #tasks;
  #path;
  #handle;
  /** @type {string | undefined} */ #pendingKey; // of a take without a response

  /**
   * @param {Transport} transport
   * @param {Tasks} tasks
   * @param {string} queue
   * @param {(job: Buffer, check: Check) => unknown} handle
   */
  constructor(transport, tasks, queue, handle) {
    this.#transport = transport;
    this.#tasks = tasks;
    this.#path = pathOf('queues', queue);
    this.#handle = handle;
  }

  start() {
    this.#tasks.repeat(`the worker of ${this.#path}`, () => this.#step(), { last: () => this.#settle() });
  }

  async #step() {
    const key = (this.#pendingKey ??= randomUUID());
    const sent = now();
    const job = await this.#transport.send('POST', `${this.#path}/take`, { ttl: TTL, wait: WAIT }, { retryFor: BRIEF_RETRY, key });
    this.#pendingKey = undefined;
    await this.#process(job, sent);
  }

  /** Returns the job that a take without a response may have claimed. */
  async #settle() {
    if (!this.#pendingKey) return;
    const sent = now();
    await this.#process(await this.#transport.sendFinal('POST', `${this.#path}/take`, { ttl: TTL }, this.#pendingKey), sent);
  }

  /**
   * @param {Response} job
   * @param {number} sent
   */
  async #process({ body, headers }, sent) {
    if (!headers.has('Kvorum-Receipt')) return;
    const claim = `${this.#path}/claims/${headers.get('Kvorum-Receipt')}`;
    const granted = sent + Number(headers.get('Kvorum-Waited-Ms')) / 1000;
    const { closing } = this.#tasks;
    let started = false;
    const failure = await failureOf(() =>
      hold(this.#transport, closing, claim, granted, check => {
        started = true;
        return this.#handle(body, check);
      }),
    );
    if (failure) {
      this.#tasks.warn(`job ${headers.get('Kvorum-Job')} of ${this.#path} failed: ${failure}`);
      await this.#report('POST', `${claim}/release`, { error: failure, interrupted: !started || closing.aborted });
    } else {
      await this.#report('DELETE', claim, {});
    }
  }

  /**
   * Ends a claim. A claim outlasts an outage of the cluster, so the retries continue until the client closes.
   * @param {string} method
   * @param {string} path
   * @param {Query} query
   */
  async #report(method, path, query) {
    try {
      await this.#transport.send(method, path, query, { retryFor: Infinity }).catch(error => {
        if (!(error instanceof UnavailableError)) throw error;
        return this.#transport.sendFinal(method, path, query);
      });
    } catch (error) {
      if (!(error instanceof RejectedError)) throw error;
      this.#tasks.warn(`the result of a job was not confirmed, so it may run again: ${error.message}`);
    }
  }
}
