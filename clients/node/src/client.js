'use strict';

/** @import * as api from '../index.js' */
const {
  checkAddress,
  checkCall,
  checkFolder,
  checkJobNumber,
  checkLabel,
  checkLimits,
  checkMachine,
  checkQueue,
  checkTTL,
  checkWeight,
  instanceTags,
  machineTags,
  metaPairs,
} = require('./arguments.js');
const { enqueueAll } = require('./batch.js');
const { crypto } = require('./builtins.js');
const { awaited } = require('./callback.js');
const { readLeader } = require('./election.js');
const { ConflictError, RejectedError } = require('./errors.js');
const { folderOf } = require('./folder.js');
const { Follower } = require('./follower.js');
const { withLock } = require('./lock.js');
const { Registration } = require('./registration.js');
const { Resolver } = require('./resolver.js');
const { Subscriber } = require('./subscriber.js');
const { Tasks } = require('./tasks.js');
const { RETRY, TTL } = require('./timing.js');
const { Transport, checkData, pathOf, textOf } = require('./transport.js');
const { Worker } = require('./worker.js');

const USE_BINARY = 'pass { binary: true } to get its bytes';

/**
 * ../index.d.ts documents the methods.
 * @implements {api.Client}
 */
class Client {
  #tasks;
  #transport;
  #resolver;
  /** @type {Worker[]} */ #workers = [];
  /** @type {api.Registration[]} */ #registrations = [];

  /**
   * @param {string | URL} url
   * @param {string} [user]
   * @param {api.ClientOptions} [options]
   */
  constructor(url, user, { ca, cert, key, logger = console } = {}) {
    checkCall('Client', arguments);
    this.#tasks = new Tasks(logger);
    this.#transport = new Transport(url, user, { ca, cert, key }, this.#tasks.closing);
    this.#resolver = new Resolver(this.#transport, this.#tasks);
  }

  /** @type {api.Client['call']} */
  async call(method, path, query, { body, retryFor, signal } = {}) {
    checkCall('call', arguments);
    const isRead = /^(GET|HEAD)$/i.test(method);
    return this.#transport[isRead ? 'send' : 'write'](method, path, query, { body, retryFor, signal });
  }

  /**
   * @param {string} key
   * @param {api.Abortable & {binary?: boolean}} [options]
   * @returns {Promise<any>} its type depends on binary
   */
  async get(key, options) {
    checkCall('get', arguments);
    return (await this.entry(key, options))?.value;
  }

  /**
   * @param {string} key
   * @param {api.Abortable & {binary?: boolean}} [options]
   * @returns {Promise<api.Entry<any> | undefined>} the type of its value depends on binary
   */
  async entry(key, { binary, signal } = {}) {
    checkCall('entry', arguments);
    try {
      const response = await this.call('GET', 'kv', { key }, { signal });
      const value = binary ? response.body : textOf(response.body, `the value of ${key}`, USE_BINARY);
      return { value, revision: Number(response.headers.get('Kvorum-Revision')) };
    } catch (error) {
      if (isAbsence(error)) return undefined;
      throw error;
    }
  }

  /** @type {api.Client['getFolder']} */
  async getFolder(prefix, { signal } = {}) {
    checkCall('getFolder', arguments);
    checkFolder(prefix);
    return folderOf(JSON.parse((await this.#transport.send('GET', 'folder', { prefix }, { signal })).text));
  }

  /** @type {api.Client['subscribe']} */
  async subscribe(prefix, apply, { signal } = {}) {
    checkCall('subscribe', arguments);
    checkFolder(prefix);
    await new Subscriber(this.#transport, this.#tasks, prefix, awaited('apply', apply)).start(signal);
  }

  /** @type {api.Client['put']} */
  async put(key, value, options = {}) {
    checkCall('put', arguments);
    checkData(value);
    return (await this.#write('PUT', { key, ttl: options.ttl, fence: options.fence }, options, value)).revision;
  }

  /** @type {api.Client['delete']} */
  async delete(key, options = {}) {
    checkCall('delete', arguments);
    return (await this.#write('DELETE', { key }, options)).deleted;
  }

  /**
   * @param {string} method
   * @param {api.Query} query
   * @param {api.WriteOptions} options
   * @param {api.Data} [body]
   */
  async #write(method, query, options, body) {
    const { signal } = options;
    const isFenced = query.fence !== undefined;
    const path = isFenced ? 'fenced' : 'kv';
    const headers = conditionOf(options);
    try {
      return JSON.parse((await this.#transport.write(method, path, query, { body, headers, signal })).text);
    } catch (error) {
      // With a fence, the lock may be lost. A loop that retries after a conflict would then never end.
      throw error instanceof RejectedError && error.status === 412 && !isFenced ? new ConflictError(error.message, error) : error;
    }
  }

  /** @type {api.Client['enqueue']} */
  async enqueue(queue, job, { delay, attempts, id, signal } = {}) {
    checkCall('enqueue', arguments);
    checkData(job);
    // Unlike the idempotency key, an ID also recognizes a repetition after a cutover.
    const identity = id === undefined ? { id: crypto.randomUUID(), id_ttl: RETRY + 60 } : { id };
    const { text } = await this.call('POST', pathOf('queues', queue), { delay, attempts, ...identity }, { body: job, signal });
    return JSON.parse(text).id;
  }

  /** @type {api.Client['enqueueAll']} */
  async enqueueAll(queue, jobs) {
    checkCall('enqueueAll', arguments);
    return enqueueAll(this.#transport, queue, jobs);
  }

  /** @type {api.Client['cancelJob']} */
  async cancelJob(queue, number, { signal } = {}) {
    checkCall('cancelJob', arguments);
    checkQueue(queue);
    checkJobNumber(number);
    try {
      await this.#transport.write('DELETE', pathOf('queues', queue, 'jobs', String(number)), {}, { signal });
      return true;
    } catch (error) {
      if (isAbsence(error)) return false;
      throw error;
    }
  }

  /** @type {api.Client['follow']} */
  async follow(prefix, machine, cache, apply, health = () => {}, options = {}) {
    checkCall('follow', arguments);
    checkFolder(prefix);
    checkMachine(machine);
    const callbacks = { apply: awaited('apply', apply), health: awaited('health', health) };
    await new Follower(this.#transport, this.#tasks, { prefix, machine, tags: machineTags(options), cache, ...callbacks }).start();
  }

  /** @type {api.Client['register']} */
  register(service, instance, addr, options) {
    checkCall('register', arguments);
    checkLabel('service', service);
    checkLabel('instance', instance);
    checkAddress(addr);
    const { weight, meta, health } = options ?? {};
    checkWeight(weight);
    const query = { addr, tag: instanceTags(options), weight, meta: metaPairs(meta) };
    const check = health === undefined ? undefined : awaited('health', health);
    const registration = new Registration(this.#transport, this.#tasks, pathOf('services', service, instance), query, check);
    this.#registrations.push(registration);
    return registration;
  }

  /** @type {api.Client['resolve']} */
  async resolve(service, options = {}) {
    checkCall('resolve', arguments);
    return this.#resolver.resolve({ service, tags: [...new Set(instanceTags(options))].sort() }, options.signal);
  }

  /** @type {api.Client['lock']} */
  async lock(name, action, options = {}) {
    checkCall('lock', arguments);
    return withLock(this.#transport, this.#tasks, { name }, awaited('the action of a lock', action), options);
  }

  /** @type {api.Client['campaign']} */
  async campaign(name, value, action, options = {}) {
    checkCall('campaign', arguments);
    if (typeof value !== 'string') throw new TypeError('the value of a candidate must be a string; call campaign(name, value, action)');
    return withLock(this.#transport, this.#tasks, { name, value }, awaited('the action of a leader', action), options);
  }

  /** @type {api.Client['leader']} */
  async leader(name, { signal } = {}) {
    checkCall('leader', arguments);
    return readLeader(this.#transport, name, signal);
  }

  /**
   * @param {string} queue
   * @param {(job: any, check: api.Claim) => unknown} handle the type of job depends on binary
   * @param {api.WorkOptions & {binary?: boolean}} [options]
   */
  work(queue, handle, { binary, ttl = TTL, timeout = Infinity, finishWait = 0 } = {}) {
    checkCall('work', arguments);
    checkQueue(queue);
    checkTTL(ttl);
    checkLimits(timeout, finishWait);
    const run = awaited('the handler', handle);
    const decode = (/** @type {Buffer} */ job) => (binary ? job : textOf(job, 'the job', USE_BINARY));
    const worker = new Worker(this.#transport, this.#tasks, queue, { ttl, timeout, finishWait }, (job, check) => run(decode(job), check));
    worker.start();
    this.#workers.push(worker);
  }

  async close() {
    checkCall('close', arguments);
    this.#tasks.isStopping = true;
    const finishing = this.#workers.flatMap(worker => worker.stop() ?? []);
    // A stopping service must not stay listed while its jobs finish. Without such jobs, the client closes before this call returns.
    if (finishing.length > 0) await Promise.all([...finishing, ...this.#registrations.map(registration => registration.close())]);
    await this.#tasks.close();
    this.#transport.close();
  }

  [Symbol.asyncDispose]() {
    return this.close();
  }
}

/**
 * Returns whether an error says that a key or job does not exist. Without details, status 404 says that the server has no such route.
 * @param {unknown} error
 */
function isAbsence(error) {
  return error instanceof RejectedError && error.status === 404 && Boolean(error.details.error);
}

/**
 * Returns the headers of a compare-and-swap. An undefined revision is an error, because it usually comes from a missing entry,
 * and would make the write unconditional.
 * @param {api.WriteOptions} options
 * @returns {Record<string, string>}
 */
function conditionOf(options) {
  if (!('ifRevision' in Object(options))) return {};
  const revision = options.ifRevision ?? NaN;
  if (!Number.isSafeInteger(revision) || revision < 0) {
    throw new TypeError('ifRevision must be the revision of an entry, or 0 for a key that does not exist');
  }
  return revision === 0 ? { 'If-None-Match': '*' } : { 'If-Match': `"${revision}"` };
}

module.exports = { Client };
