'use strict';

/** @import { Apply } from '../index.js' */
/** @import { Keys } from './folder.js' */
/** @import { Tasks } from './tasks.js' */
/** @import { SendOptions, Transport } from './transport.js' */
const { util } = require('./builtins.js');
const { RejectedError, UnavailableError, failureOf } = require('./errors.js');
const { folderOf } = require('./folder.js');
const { BRIEF_RETRY, WAIT } = require('./timing.js');

const IDLE_WAIT = 30; // seconds of a poll; it is long because each response has the whole folder
const INTERVAL = 0.25; // the least seconds between two polls

/**
 * Passes the versions of a folder to the application. It only reads the folder, so rollouts do not know it.
 *
 * It compares the keys of the responses instead of their revisions, which a restored store uses again for other changes. Status 409
 * means that the store was replaced by an empty one. The subscriber then ignores the folder until that has keys again, because the
 * server would take it for a deletion after a compaction.
 */
class Subscriber {
  #transport;
  #tasks;
  #prefix;
  #name;
  #apply;

  /** @type {number | undefined} */ #revision; // of the last response
  /** @type {Keys} */ #seen = { keys: {} }; // its other fields
  /** @type {Keys | undefined} */ #applied; // undefined after a rejection
  #isLost = false;
  /** @type {string | undefined} */ #logged; // the last failure of apply, until it succeeds

  /**
   * @param {Transport} transport
   * @param {Tasks} tasks
   * @param {string} prefix
   * @param {Apply} apply
   */
  constructor(transport, tasks, prefix, apply) {
    this.#transport = transport;
    this.#tasks = tasks;
    this.#prefix = prefix;
    this.#name = `the subscription to ${prefix}`;
    this.#apply = apply;
  }

  /**
   * Delivers the first version, and then the later ones in the background.
   * @param {AbortSignal} [cancellation] ends the wait for the first version
   */
  async start(cancellation) {
    const { closing } = this.#tasks;
    const signal = cancellation ? AbortSignal.any([cancellation, closing]) : closing;
    try {
      await this.#poll(0, { retryFor: BRIEF_RETRY, signal });
    } catch (error) {
      if (!(error instanceof UnavailableError)) throw error;
      this.#tasks.logFailure(this.#name, error);
      await this.#poll(0, { retryFor: Infinity, signal });
    }
    await this.#deliver();
    // With a last step, the task keeps the process running, and close() waits for a running call of apply.
    this.#tasks.repeat(this.#name, () => this.#step(), { interval: INTERVAL, last: () => {} });
  }

  async #step() {
    const { closing } = this.#tasks;
    try {
      await this.#poll(this.#applied ? IDLE_WAIT : WAIT, { retryFor: BRIEF_RETRY, signal: closing });
    } catch (error) {
      if (!(error instanceof RejectedError) || error.status !== 409) throw error;
      this.#tasks.warn(`${this.#name}: keeping the last keys, because the store has lost the folder`);
      this.#revision = undefined;
      this.#isLost = true;
      return;
    }
    this.#isLost &&= !this.#hasKeys();
    if (this.#isLost || util.isDeepStrictEqual(this.#seen, this.#applied) || closing.aborted) return;
    const failure = await failureOf(() => this.#deliver());
    if (failure && failure.text !== this.#logged && !closing.aborted) {
      this.#tasks.warn(`${this.#name}: rejected the keys: ${failure.trace()}`);
    }
    this.#logged = failure?.text;
  }

  async #deliver() {
    const { keys, binary } = folderOf(this.#seen);
    this.#applied = undefined;
    await this.#apply(keys, binary);
    this.#applied = this.#seen;
  }

  /**
   * @param {number} wait
   * @param {SendOptions} options
   */
  async #poll(wait, options) {
    const query = { prefix: this.#prefix, since: this.#revision, had_keys: this.#hasKeys(), wait };
    const { revision, ...fields } = JSON.parse((await this.#transport.send('GET', 'folder', query, options)).text);
    this.#revision = revision;
    this.#seen = fields;
  }

  #hasKeys() {
    return Object.keys({ ...this.#seen.keys, ...this.#seen.keys_base64 }).length > 0;
  }
}

module.exports = { Subscriber };
