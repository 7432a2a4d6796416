'use strict';

/** @import { Query } from '../index.js' */
/** @import { Tasks } from './tasks.js' */
/** @import { SendOptions, Transport } from './transport.js' */
const { BRIEF_RETRY, TTL } = require('./timing.js');
const { pathOf } = require('./transport.js');

/** @typedef {{addresses: string[], revision: string}} List */

/** Keeps the addresses of each service that was resolved. Only the first call for a service waits for a request. */
class Resolver {
  #transport;
  #tasks;
  /** @type {Map<string, List>} */ #lists = new Map();

  /**
   * @param {Transport} transport
   * @param {Tasks} tasks
   */
  constructor(transport, tasks) {
    this.#transport = transport;
    this.#tasks = tasks;
  }

  /**
   * @param {string} service
   * @param {AbortSignal} [signal]
   */
  async resolve(service, signal) {
    let list = this.#lists.get(service);
    if (!list) {
      this.#tasks.closing.throwIfAborted();
      list = await this.#read(service, {}, { signal });
      if (!this.#lists.has(service)) this.#keep(service, list); // concurrent first calls share one task
    }
    return [...list.addresses];
  }

  /**
   * @param {string} service
   * @param {List} list
   */
  #keep(service, list) {
    this.#lists.set(service, list);
    const refresh = async () => {
      list = await this.#read(service, { since: list.revision, wait: TTL }, { signal: this.#tasks.closing, ref: false });
      this.#lists.set(service, list);
    };
    this.#tasks.repeat(`the instances of ${service}`, refresh, { interval: 0.5 });
  }

  /**
   * @param {string} service
   * @param {Query} poll
   * @param {SendOptions} options
   * @returns {Promise<List>}
   */
  async #read(service, poll, options) {
    const query = { format: 'text', ...poll };
    const { text, headers } = await this.#transport.send('GET', pathOf('services', service), query, { ...options, retryFor: BRIEF_RETRY });
    return { addresses: text.split('\n').filter(Boolean), revision: headers.get('Kvorum-Revision') ?? '0' };
  }
}

module.exports = { Resolver };
