/** @import * as api from '../index.js' */
import { randomUUID } from 'node:crypto';
import { RejectedError } from './errors.js';
import { Follower } from './follower.js';
import { withLock } from './lock.js';
import { Resolver } from './resolver.js';
import { Tasks } from './tasks.js';
import { BRIEF_RETRY, RETRY, TTL } from './timing.js';
import { Transport, checkData, pathOf } from './transport.js';
import { Worker } from './worker.js';

/**
 * ../index.d.ts documents the methods.
 * @implements {api.Client}
 */
export class Client {
  #tasks;
  #transport;
  #resolver;

  /**
   * @param {string | URL} url
   * @param {string} [user]
   * @param {api.ClientOptions} [options]
   */
  constructor(url, user, { ca, logger = console } = {}) {
    this.#tasks = new Tasks(logger);
    this.#transport = new Transport(url, user, ca, this.#tasks.closing);
    this.#resolver = new Resolver(this.#transport, this.#tasks);
  }

  /** @type {api.Client['call']} */
  call(method, path, query, { body, retryFor, signal } = {}) {
    return this.#transport.send(method, path, query, { body, retryFor, signal });
  }

  /**
   * @param {string} key
   * @param {api.Abortable & {binary?: boolean}} [options]
   * @returns {Promise<any>} its type depends on binary
   */
  async get(key, { binary, signal } = {}) {
    try {
      const response = await this.call('GET', 'kv', { key }, { signal });
      return binary ? response.body : response.text;
    } catch (error) {
      // Without details, the server has no such route.
      if (error instanceof RejectedError && error.status === 404 && error.details.error) return undefined;
      throw error;
    }
  }

  /** @type {api.Client['put']} */
  async put(key, value, { ttl, fence, signal } = {}) {
    checkData(value);
    const { text } = await this.call('PUT', fence === undefined ? 'kv' : 'fenced', { key, ttl, fence }, { body: value, signal });
    return JSON.parse(text).revision;
  }

  /** @type {api.Client['delete']} */
  async delete(key, { signal } = {}) {
    const { text } = await this.call('DELETE', 'kv', { key }, { signal });
    return JSON.parse(text).deleted;
  }

  /** @type {api.Client['enqueue']} */
  async enqueue(queue, job, { delay, attempts, id, signal } = {}) {
    checkData(job);
    // Unlike the idempotency key, an ID also recognizes a repetition after a cutover.
    const identity = id === undefined ? { id: randomUUID(), id_ttl: RETRY + 60 } : { id };
    const { text } = await this.call('POST', pathOf('queues', queue), { delay, attempts, ...identity }, { body: job, signal });
    return JSON.parse(text).id;
  }

  /** @type {api.Client['follow']} */
  follow(prefix, machine, cache, apply, health = () => {}) {
    return new Follower(this.#transport, this.#tasks, { prefix, machine, cache, apply, health }).start();
  }

  /** @type {api.Client['register']} */
  register(service, instance, addr) {
    const path = pathOf('services', service, instance);
    const heartbeat = () => this.#transport.send('PUT', path, { addr, ttl: TTL }, { retryFor: BRIEF_RETRY });
    const last = () => this.#transport.sendFinal('DELETE', path);
    this.#tasks.repeat(`the registration of ${path}`, heartbeat, { interval: TTL / 3, last });
  }

  /** @type {api.Client['resolve']} */
  resolve(service, { signal } = {}) {
    return this.#resolver.resolve(service, signal);
  }

  /** @type {api.Client['lock']} */
  lock(name, action, { signal } = {}) {
    return withLock(this.#transport, this.#tasks.closing, name, action, signal);
  }

  /**
   * @param {string} queue
   * @param {(job: any, check: api.Check) => unknown} handle the type of job depends on binary
   * @param {{binary?: boolean}} [options]
   */
  work(queue, handle, { binary } = {}) {
    new Worker(this.#transport, this.#tasks, queue, (job, check) => handle(binary ? job : job.toString(), check)).start();
  }

  async close() {
    await this.#tasks.close();
    this.#transport.close();
  }

  [Symbol.asyncDispose]() {
    return this.close();
  }
}
