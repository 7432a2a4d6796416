'use strict';

/** @import { Apply, Query } from '../index.js' */
/** @import { Failure } from './errors.js' */
/** @import { Tasks } from './tasks.js' */
/** @import { Transport } from './transport.js' */
const { crypto, util } = require('./builtins.js');
const { Cache } = require('./cache.js');
const { RejectedError, UnfinishedError, Unhealthy, describe, failureOf } = require('./errors.js');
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
 * Passes the versions of a folder to the application, and reports the results to rollouts.
 *
 * Each poll reports on the content of the previous response, and confirms it unless it names a failure. So the health
 * check runs between any change and the next poll. After a failure:
 *
 * - If apply has failed, the application returns to the base. Content other than a candidate is tried again after each poll.
 * - An unhealthy candidate is replaced by the base at once, even without a connection.
 * - Other unhealthy content stays in use, and is checked after each poll until it passes. Only then is it cached.
 * - While the client closes, the stop may be the cause. The last poll then repeats the previous report, so that it neither
 *   rejects nor confirms the content.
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

  #started = false;
  #configured = false; // some content has been applied
  /** @type {Error | undefined} */ #refusal; // before that, the arguments have turned out to be invalid
  /** @type {Content | undefined} */ #cached; // what the cache had at the start, until the application has some content
  /** @type {Content | undefined} */ #base; // the last content that was applied, and was not a candidate
  /** @type {Content | undefined} */ #seen; // the content that the next poll reports on
  #inUse = false; // of that content
  #healthy = false;
  /** @type {Query} */ #failure = {}; // the parameters that report it
  /** @type {Query} */ #reported = {}; // by the previous poll
  #interrupted = false; // a callback has failed while the client was closing
  /** @type {string | undefined} */ #logged; // the last failure of a callback, until some content is healthy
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
      const options = { last: () => this.#withdraw(), isAbandoned: () => this.#refusal !== undefined };
      this.#tasks.repeat(`the folder ${this.#identity.prefix}`, () => this.#step(), options);
    });
  }

  async #step() {
    if (!this.#started) {
      this.#started = true;
      this.#loadCache();
    }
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
    return { ...this.#identity, ...this.#failure, version: known?.version ?? '' };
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
    if (this.#base && !this.#seen) {
      // The first poll only announces the process. The second has the cached version, which reveals a lost store.
      this.#seen = this.#base;
      this.#inUse = true;
    } else if (content.version !== this.#seen?.version || !(this.#inUse || content.candidate)) {
      this.#seen = content;
      this.#healthy = false;
      this.#failure = {};
      const failure = await failureOf(() => this.#use(content));
      if (failure) {
        if (failure.error instanceof UnfinishedError) this.#refuse(failure.error);
        this.#fail('failed', failure);
        await this.#revert();
        if (!content.candidate) await this.#startFromCache(); // the current release follows a rejected candidate
        return;
      }
      this.#inUse = true;
      this.#base = content.candidate ? (this.#base ?? this.#cached) : content;
      this.#cached = undefined;
      this.#onConfigured();
    }
  }

  #needsCheck() {
    return this.#inUse && (this.#seen?.candidate || !this.#healthy);
  }

  async #checkHealth() {
    if (!this.#seen || !this.#needsCheck()) return;
    const failure = await failureOf(async () => {
      if ((await this.#health()) === false) throw new Unhealthy();
    });
    if (failure) {
      this.#fail('broken', failure);
      if (this.#seen.candidate) await this.#revert();
      return;
    }
    this.#healthy = true;
    this.#failure = {};
    this.#logged = undefined;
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
   * @param {'failed' | 'broken'} verdict
   * @param {Failure} failure
   */
  #fail(verdict, failure) {
    this.#interrupted = this.#tasks.closing.aborted;
    if (failure.text !== this.#logged && !this.#interrupted) this.#tasks.warn(`rejected the configuration: ${failure.trace()}`);
    this.#logged = failure.text;
    this.#failure = { [verdict]: true, error: failure.text };
  }

  async #revert() {
    this.#inUse = false;
    const base = this.#base;
    const failure = base && (await failureOf(() => this.#use(base)));
    if (failure) this.#tasks.warn(`cannot restore the configuration: ${failure.trace()}`);
  }

  async #withdraw() {
    if (this.#refusal instanceof RejectedError) return; // there is no report
    const report = this.#interrupted ? this.#reported : this.#report(this.#seen);
    try {
      await this.#transport.sendFinal('POST', 'folder', { ...report, stopping: true }, { headers: this.#participant.headers() });
    } finally {
      await this.#cache.flush();
    }
  }
}

module.exports = { Follower };
