'use strict';

/** @import { Logger } from '../index.js' */
const { events } = require('./builtins.js');
const { ClosedError, RejectedError, describe, failureOf } = require('./errors.js');
const { CLOSE, now, pause } = require('./timing.js');

/**
 * @typedef {object} TaskOptions
 * @property {number} [interval] the least time between the starts of two steps
 * @property {() => unknown} [last] only a task with a last step keeps the process running, and delays close()
 * @property {() => boolean} [isAbandoned] ends the task after a step, as close() would
 */

/** The client's background work. */
class Tasks {
  #controller = new AbortController();
  #logger;
  /** @type {Set<Promise<unknown>>} */ #awaited = new Set();

  /** Aborts with a ClosedError. */
  closing = this.#controller.signal;

  /** close() has begun. While jobs finish, closing has not aborted yet. */
  isStopping = false;

  /** @param {Logger} logger */
  constructor(logger) {
    this.#logger = logger;
    events.setMaxListeners(0, this.closing); // each task listens
  }

  /** @param {string} message */
  warn(message) {
    this.#logger.warn(`kvorum: ${message}`);
  }

  /**
   * Logs the failure of a request. An outage is a warning. A rejection is an error, because it lasts until someone acts.
   * @param {string} subject
   * @param {unknown} error
   */
  logFailure(subject, error) {
    const message = `${subject}: ${describe(error)}`;
    if (error instanceof RejectedError && this.#logger.error) this.#logger.error(`kvorum: ${message}`);
    else this.warn(message);
  }

  /**
   * Repeats step until close(), and then calls last, so that no step can undo it.
   * @param {string} name
   * @param {() => unknown} step
   * @param {TaskOptions} options
   */
  repeat(name, step, options) {
    this.closing.throwIfAborted();
    /** @type {Promise<unknown>} */ const running = this.#run(name, step, options).finally(() => this.#awaited.delete(running));
    if (options.last) this.#awaited.add(running);
  }

  async close() {
    this.#controller.abort(new ClosedError());
    const ended = new AbortController();
    Promise.allSettled(this.#awaited).then(() => ended.abort());
    await pause(CLOSE, { signal: ended.signal }); // a callback may hang, or wait for close() itself
    if (!ended.signal.aborted) this.warn('closing without waiting any longer for background work');
  }

  /**
   * @param {string} name
   * @param {() => unknown} step
   * @param {TaskOptions} options
   */
  async #run(name, step, { interval = 0, last, isAbandoned }) {
    let logged; // an outage repeats the same failure
    while (!this.closing.aborted) {
      const began = now();
      const failure = await failureOf(step);
      if (isAbandoned?.()) break;
      if (failure && failure.text !== logged && !this.closing.aborted) this.logFailure(name, failure.error);
      logged = failure?.text;
      await pause(began + (failure ? 1 : interval) - now(), { signal: this.closing, ref: last !== undefined });
    }
    const failure = last && (await failureOf(last));
    if (failure) this.logFailure(name, failure.error);
  }
}

// Only separate assignments export a class as a type too.
exports.Tasks = Tasks;
