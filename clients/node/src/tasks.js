import { setMaxListeners } from 'node:events';
import { ClosedError, failureOf } from './errors.js';
import { CLOSE, now, pause } from './timing.js';

/**
 * @typedef {object} TaskOptions
 * @property {number} [interval] the least time between the starts of two steps
 * @property {() => unknown} [last] only a task with a last step keeps the process running, and delays close()
 */

/** The client's background work. */
export class Tasks {
  #controller = new AbortController();
  #logger;
  /** @type {Promise<void>[]} */ #awaited = [];

  /** Aborts with a ClosedError. */
  closing = this.#controller.signal;

  /** @param {{warn(message: string): void}} logger */
  constructor(logger) {
    this.#logger = logger;
    setMaxListeners(0, this.closing); // each task listens
  }

  /** @param {string} message */
  warn(message) {
    this.#logger.warn(`kvorum: ${message}`);
  }

  /**
   * Repeats step until close(), and then calls last, so that no step can undo it.
   * @param {string} name
   * @param {() => unknown} step
   * @param {TaskOptions} options
   */
  repeat(name, step, options) {
    this.closing.throwIfAborted();
    const running = this.#run(name, step, options);
    if (options.last) this.#awaited.push(running);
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
  async #run(name, step, { interval = 0, last }) {
    let logged; // an outage repeats the same failure
    while (!this.closing.aborted) {
      const began = now();
      const failure = await failureOf(step);
      if (failure && failure !== logged && !this.closing.aborted) this.warn(`${name}: ${failure}`);
      logged = failure;
      await pause(began + (failure ? 1 : interval) - now(), { signal: this.closing, ref: last !== undefined });
    }
    const failure = last && (await failureOf(last));
    if (failure) this.warn(`${name}: ${failure}`);
  }
}
