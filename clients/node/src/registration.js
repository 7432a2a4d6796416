'use strict';

/** @import * as api from '../index.js' */
/** @import { Tasks } from './tasks.js' */
/** @import { Transport } from './transport.js' */
const { checkCall } = require('./arguments.js');
const { Monitor } = require('./monitor.js');
const { Participant } = require('./process.js');
const { BRIEF_RETRY, TTL, now } = require('./timing.js');

const TICK = 0.25; // the seconds within which a change of the health is noticed

/**
 * Sends the heartbeats of an instance. The server withdraws it when the last process that does so has stopped.
 * @implements {api.Registration}
 */
class Registration {
  #transport;
  #tasks;
  #path;
  #name;
  #query;
  #monitor;
  #participant = new Participant();

  /** @type {Promise<void> | undefined} the last heartbeat */ #beating;
  /** @type {Promise<void> | undefined} */ #withdrawal;
  #sent = -Infinity; // when the last successful heartbeat has begun
  #failing = ''; // as that heartbeat has reported
  #hasRival = false; // it has replaced another process's registration

  /**
   * @param {Transport} transport
   * @param {Tasks} tasks
   * @param {string} path
   * @param {api.Query} query
   * @param {() => Promise<unknown>} [health]
   */
  constructor(transport, tasks, path, query, health) {
    this.#transport = transport;
    this.#tasks = tasks;
    this.#path = path;
    this.#name = `the registration of ${path}`;
    this.#query = { ...query, ttl: TTL };
    const monitor = (this.#monitor = health && new Monitor(health));
    const isAbandoned = () => this.#withdrawal !== undefined;
    if (monitor) tasks.repeat(`the health check of ${path}`, () => isAbandoned() || monitor.check(), { interval: 1, isAbandoned });
    tasks.repeat(this.#name, () => isAbandoned() || this.#step(), { interval: TICK, last: () => this.close(), isAbandoned });
  }

  async close() {
    checkCall('close', arguments);
    await (this.#withdrawal ??= this.#withdraw().catch(error => this.#tasks.logFailure(this.#name, error)));
  }

  [Symbol.asyncDispose]() {
    return this.close();
  }

  async #step() {
    const failing = this.#monitor ? this.#monitor.verdict() : '';
    if (failing === undefined) return; // a report of its start would take the instance of its siblings out of traffic
    if (!failing !== !this.#failing || now() - this.#sent > TTL / 3 - TICK) await (this.#beating = this.#beat(failing));
  }

  /** @param {string} failing */
  async #beat(failing) {
    const began = now();
    const query = { ...this.#query, failing: failing || undefined };
    const response = await this.#transport.send('PUT', this.#path, query, { headers: this.#participant.headers(), retryFor: BRIEF_RETRY });
    this.#participant.remember(response);
    if (failing && !this.#failing) this.#tasks.warn(`${this.#name}: out of traffic: ${failing}`);
    this.#sent = began;
    this.#failing = failing;
    const { replaced } = JSON.parse(response.text);
    if (replaced && !this.#hasRival) {
      this.#hasRival = true;
      this.#tasks.warn(`${this.#name}: replaced another process's (${replaced}); if that still runs, give each address its own instance`);
    }
  }

  async #withdraw() {
    if (!this.#beating) return;
    await Promise.allSettled([this.#beating]); // it could undo the withdrawal
    await this.#transport.sendFinal('DELETE', this.#path, {}, { headers: this.#participant.headers() });
  }
}

module.exports = { Registration };
