'use strict';

/** @import { Apply, Query } from '../index.js' */
/** @import { Failure } from './errors.js' */
/** @import { Tasks } from './tasks.js' */
/** @import { Transport } from './transport.js' */
const { crypto, util } = require('./builtins.js');
const { Cache } = require('./cache.js');
const { RejectedError, UnfinishedError, Unhealthy, describe, failureOf } = require('./errors.js');
const { sendAtExit } = require('./exit.js');
const { folderOf } = require('./folder.js');
const { Participant } = require('./process.js');
const { BRIEF_RETRY, CACHE_DELAY, WAIT } = require('./timing.js');

/**
 * A response to a poll. The cache file has the same format.
 * @typedef {object} Content
 * @property {string} [prefix] added by the library. A cache of an earlier version lacks it, and counts as that of any folder
 * @property {string} version
 * @property {boolean} candidate
 * @property {Record<string, string>} keys
 * @property {Record<string, string>} [keys_base64]
 */

/**
 * What has become of the last content from the cluster. test/clients checks the transitions in all libraries.
 *
 * - starting: there is none yet.
 * - applying: apply is running, for that content or for the base.
 * - unchecked: it is in use, and the health check is due.
 * - healthy: it is in use. A candidate is checked again after each poll, and other content is cached.
 * - unhealthy: it is not a candidate, so it stays in use, and is checked again after each poll.
 * - reverted: it is an unhealthy candidate, which the base has replaced at once, even without a connection.
 * - rejected: apply has failed, and the base is in use. Unless it is a candidate, it is tried again after each poll.
 * - interrupted: a callback has failed while the client was closing, which may be the cause.
 * @typedef {'starting' | 'applying' | 'unchecked' | 'healthy' | 'unhealthy' | 'reverted' | 'rejected' | 'interrupted'} State
 */

/**
 * The parameter with which a poll reports the failure of a state.
 * @type {Partial<Record<State, string>>}
 */
const VERDICTS = { unhealthy: 'broken', reverted: 'broken', rejected: 'failed' };

/**
 * Passes the versions of a folder to the application, and reports the results to rollouts.
 *
 * Each poll reports on the content of the previous response, and confirms it unless it names a failure. So the health
 * check runs between any change and the next poll. In the state interrupted, the last poll repeats the previous report, so that
 * it neither rejects nor confirms the content.
 *
 * The first content comes from the cluster. The application starts from the cache only if a request fails, if the store has
 * lost the folder, or if apply rejects content that is not a candidate.
 */
class Follower {
  #transport;
  #tasks;
  #identity;
  #cache;
  #apply;
  #health;
  #participant = new Participant();
  #onConfigured = () => {};
  /** @type {(error: unknown) => void} */ #onRefused = () => {};

  #configured = false; // some content has been applied
  /** @type {Error | undefined} */ #refusal; // before that, the arguments have turned out to be invalid
  /** @type {Content | undefined} */ #cached; // what the cache had at the start, until the application has some content
  /** @type {Content | undefined} */ #base; // the last content that was applied, and was not a candidate
  /** @type {Content | undefined} */ #seen; // the content that the next poll reports on
  /** @type {State} */ #state = 'starting'; // of that content
  #error = ''; // the last failure of a callback, until some content is healthy
  /** @type {Query} */ #reported = {}; // by the previous poll
  /** @type {Content | undefined} */ #good; // the last healthy content that was not a candidate
  /** @type {Content | undefined} */ #saved; // the content that the cache has, or is receiving
  #cacheFails = false;

  /**
   * @param {Transport} transport
   * @param {Tasks} tasks
   * @param {{prefix: string, machine: string, tags: string[], cache: string, apply: Apply, health: () => unknown}} options
   */
  constructor(transport, tasks, { prefix, machine, tags, cache, apply, health }) {
    this.#transport = transport;
    this.#tasks = tasks;
    this.#identity = { prefix, machine, tag: tags, process: crypto.randomUUID() };
    this.#cache = new Cache(cache);
    this.#apply = apply;
    this.#health = health;
  }

  /** @returns {Promise<void>} resolves once a version is in use */
  start() {
    return new Promise((resolve, reject) => {
      const { closing } = this.#tasks;
      this.#onConfigured = () => {
        this.#configured = true;
        resolve();
      };
      this.#onRefused = reject;
      closing.addEventListener('abort', () => reject(closing.reason));
      this.#loadCache();
      const isAbandoned = () => this.#refusal !== undefined || this.#state === 'interrupted'; // the client may stay open for its jobs
      const options = { last: () => this.#withdraw().finally(forget), isAbandoned };
      this.#tasks.repeat(`the folder ${this.#identity.prefix}`, () => this.#step(), options);
      const forget = sendAtExit(() => this.#transport.plain('POST', 'folder', this.#lastReport(), this.#participant.headers()));
    });
  }

  async #step() {
    try {
      await this.#adopt(await (this.#cached && !this.#seen ? this.#pollAtStart(this.#cached) : this.#poll(this.#seen)));
    } catch (error) {
      await this.#startFromCache();
      throw error;
    } finally {
      await this.#checkHealth();
      this.#save();
    }
  }

  #loadCache() {
    try {
      this.#cached = this.#cache.load(this.#identity.prefix);
    } catch (error) {
      this.#tasks.warn(`starting without a cached configuration: ${describe(error)}`);
    }
  }

  /**
   * Returns the first content of a process that has a cache.
   *
   * The server may hold a first poll for 6 s while it looks for siblings, so a read decides whether there is an outage. Only a
   * poll with the cached version reveals a lost store. It is omitted if the keys are unchanged, because it would confirm them
   * before the application has them.
   * @param {Content} cached
   */
  async #pollAtStart(cached) {
    try {
      await this.#transport.send('GET', 'kv', { key: this.#identity.prefix }, { retryFor: CACHE_DELAY, timeout: CACHE_DELAY });
    } catch (error) {
      if (!(error instanceof RejectedError)) throw error; // usually there is no such key
    }
    const content = await this.#poll(undefined);
    const isUnchanged = util.isDeepStrictEqual([content.keys, content.keys_base64 ?? {}], [cached.keys, cached.keys_base64 ?? {}]);
    return isUnchanged && !content.candidate ? content : this.#poll(cached, 0);
  }

  async #startFromCache() {
    const cached = this.#cached;
    this.#cached = undefined;
    if (!cached || this.#refusal || this.#tasks.closing.aborted) return;
    const failure = await failureOf(() => this.#use(cached));
    if (failure) {
      this.#tasks.warn(`starting without a cached configuration: ${failure.trace()}`);
      return;
    }
    this.#tasks.warn(`the folder ${this.#identity.prefix}: starting with the cached configuration`);
    this.#base = cached;
    this.#onConfigured();
  }

  /** @param {Content | undefined} known */
  #report(known) {
    const verdict = VERDICTS[this.#state];
    return { ...this.#identity, ...(verdict && { [verdict]: true, error: this.#error }), version: known?.version ?? '' };
  }

  /**
   * @param {Content | undefined} known
   * @returns {Promise<Content>}
   */
  async #poll(known, wait = this.#needsCheck() ? 1 : WAIT) {
    this.#reported = this.#report(known);
    const query = { ...this.#reported, wait };
    const headers = { ...this.#participant.headers(), ...(known && { Prefer: 'return=minimal' }) };
    try {
      const response = await this.#transport.send('POST', 'folder', query, { headers, retryFor: BRIEF_RETRY, abortable: wait === WAIT });
      this.#participant.remember(response);
      return response.status === 204 && known ? known : { prefix: this.#identity.prefix, ...JSON.parse(response.text) };
    } catch (error) {
      if (!(error instanceof RejectedError)) throw error;
      if (error.status === 400) this.#refuse(error);
      const kept = this.#base ?? this.#cached;
      if (error.status !== 409 || !kept) throw error;
      this.#tasks.warn(`keeping the configuration: ${error.message}`); // the store has lost the folder
      return kept;
    }
  }

  /**
   * If start still waits, rejects it, and ends the task.
   * @param {Error} error
   */
  #refuse(error) {
    if (this.#configured) return;
    this.#refusal = error;
    this.#onRefused(error);
  }

  /** @param {Content} content */
  async #adopt(content) {
    if (this.#state === 'starting' && this.#base) {
      // The first poll only announces the process. The second has the cached version, which reveals a lost store.
      this.#seen = this.#base;
      this.#state = 'unchecked';
    } else if (content.version !== this.#seen?.version || (this.#state === 'rejected' && !content.candidate)) {
      await this.#change(content);
    }
  }

  /** @param {Content} content */
  async #change(content) {
    this.#seen = content;
    this.#state = 'applying';
    const failure = await failureOf(() => this.#use(content));
    if (failure) {
      if (failure.error instanceof UnfinishedError) this.#refuse(failure.error);
      await this.#fail('rejected', failure);
      if (!content.candidate) await this.#startFromCache(); // the current release follows a rejected candidate
      return;
    }
    this.#base = content.candidate ? (this.#base ?? this.#cached) : content;
    this.#cached = undefined;
    this.#state = 'unchecked';
    this.#onConfigured();
  }

  #needsCheck() {
    return this.#state === 'healthy' ? this.#seen?.candidate : this.#state === 'unchecked' || this.#state === 'unhealthy';
  }

  async #checkHealth() {
    if (!this.#seen || !this.#needsCheck()) return;
    const failure = await failureOf(async () => {
      if ((await this.#health()) === false) throw new Unhealthy();
    });
    if (failure) {
      await this.#fail(this.#seen.candidate ? 'reverted' : 'unhealthy', failure);
      return;
    }
    this.#state = 'healthy';
    this.#error = '';
    if (!this.#seen.candidate) this.#good = this.#seen;
  }

  /** Starts to write the cache. After a failure, the next step tries again. */
  #save() {
    const content = this.#good;
    if (!content || content === this.#saved) return;
    this.#saved = content;
    this.#cache.save(content).then(
      () => (this.#cacheFails = false),
      error => {
        if (!this.#cacheFails) this.#tasks.warn(`cannot cache the configuration: ${error.message}`);
        this.#cacheFails = true;
        this.#saved = undefined;
      },
    );
  }

  /** @param {Content} content */
  #use(content) {
    const { keys, binary } = folderOf(content);
    return this.#apply(keys, binary);
  }

  /**
   * Enters the state that follows the failure of a callback.
   * @param {State} state
   * @param {Failure} failure
   */
  async #fail(state, failure) {
    const isInterrupted = this.#tasks.isStopping;
    if (failure.text !== this.#error && !isInterrupted) this.#tasks.warn(`rejected the configuration: ${failure.trace()}`);
    this.#error = failure.text;
    if (state !== 'unhealthy') await this.#revert();
    this.#state = isInterrupted ? 'interrupted' : state;
  }

  async #revert() {
    this.#state = 'applying';
    const base = this.#base;
    const failure = base && (await failureOf(() => this.#use(base)));
    if (failure) this.#tasks.warn(`cannot restore the configuration: ${failure.trace()}`);
  }

  /** The process may exit during a callback, which then has no result to report. */
  #lastReport() {
    const isUndecided = ['applying', 'unchecked', 'interrupted'].includes(this.#state);
    return { ...(isUndecided ? this.#reported : this.#report(this.#seen)), stopping: true };
  }

  async #withdraw() {
    if (this.#refusal instanceof RejectedError) return; // there is no report
    try {
      await this.#transport.sendFinal('POST', 'folder', this.#lastReport(), { headers: this.#participant.headers() });
    } finally {
      await this.#cache.flush();
    }
  }
}

module.exports = { Follower };
