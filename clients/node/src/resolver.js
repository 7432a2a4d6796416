'use strict';

/** @import { Query } from '../index.js' */
/** @import { Tasks } from './tasks.js' */
/** @import { SendOptions, Transport } from './transport.js' */
const { BRIEF_RETRY, TTL } = require('./timing.js');
const { pathOf } = require('./transport.js');

/** @typedef {{service: string, tags: string[]}} Selection the instances that have all the tags, which are sorted */
/** @typedef {{addresses: string[], revision: string}} List */

/** Keeps the addresses of each selection that was resolved. Only the first call for one waits for a request. */
class Resolver {
  #transport;
  #tasks;
  /** @type {Map<string, List>} */ #lists = new Map(); // by the selection as JSON

  /**
   * @param {Transport} transport
   * @param {Tasks} tasks
   */
  constructor(transport, tasks) {
    this.#transport = transport;
    this.#tasks = tasks;
  }

  /**
   * @param {Selection} selection
   * @param {AbortSignal} [signal]
   */
  async resolve(selection, signal) {
    const key = JSON.stringify(selection);
    let list = this.#lists.get(key);
    if (!list) {
      this.#tasks.closing.throwIfAborted();
      list = await this.#read(selection, {}, { signal });
      if (!this.#lists.has(key)) this.#keep(selection, list); // concurrent first calls share one task
    }
    return [...list.addresses];
  }

  /**
   * @param {Selection} selection
   * @param {List} list
   */
  #keep(selection, list) {
    const key = JSON.stringify(selection);
    this.#lists.set(key, list);
    const refresh = async () => {
      list = await this.#read(selection, { since: list.revision, wait: TTL }, { signal: this.#tasks.closing, ref: false });
      this.#lists.set(key, list);
    };
    this.#tasks.repeat(`the instances of ${selection.service}`, refresh, { interval: 0.5 });
  }

  /**
   * @param {Selection} selection
   * @param {Query} poll
   * @param {SendOptions} options
   * @returns {Promise<List>}
   */
  async #read({ service, tags }, poll, options) {
    const query = { format: 'text', tag: tags, ...poll };
    const { text, headers } = await this.#transport.send('GET', pathOf('services', service), query, { ...options, retryFor: BRIEF_RETRY });
    return { addresses: text.split('\n').filter(Boolean), revision: headers.get('Kvorum-Revision') ?? '0' };
  }
}

module.exports = { Resolver };
