'use strict';

const { Unhealthy, failureOf } = require('./errors.js');
const { now } = require('./timing.js');

const TIMEOUT = 1.5; // seconds
const CONSECUTIVE = 2; // results that change the verdict
const TIMED_OUT = `the health check has not returned within ${TIMEOUT} s`;

/**
 * Runs the health check of an instance, with the defaults of the command register.
 *
 * A check cannot be interrupted, so it has a task of its own, and the heartbeats only read the verdict. A check that hangs counts as
 * one failure for each timeout that has passed. The first result needs no confirmation.
 */
class Monitor {
  #health;
  /** @type {string | undefined} */ #verdict;
  #contrary = 0; // consecutive results that contradict the verdict
  /** @type {number | undefined} when the running check has begun */ #began;

  /** @param {() => Promise<unknown>} health */
  constructor(health) {
    this.#health = health;
  }

  /** Returns why the instance is unhealthy, '' if it is healthy, or undefined before the first result. */
  verdict() {
    return this.#timeouts() >= CONSECUTIVE ? TIMED_OUT : this.#verdict;
  }

  async check() {
    this.#began = now();
    const failure = await failureOf(async () => {
      if ((await this.#health()) === false) throw new Unhealthy();
    });
    const timeouts = this.#timeouts();
    // The server accepts only one line.
    const reason = timeouts ? TIMED_OUT : (failure?.text.replace(/[\s\p{Cc}]+/gu, ' ').slice(0, 200) ?? '');
    this.#contrary += Math.max(timeouts, 1);
    if (this.#verdict === undefined || !reason === !this.#verdict || this.#contrary >= CONSECUTIVE) {
      this.#verdict = reason;
      this.#contrary = 0;
    }
    this.#began = undefined;
  }

  #timeouts() {
    return this.#began === undefined ? 0 : Math.floor((now() - this.#began) / TIMEOUT);
  }
}

module.exports = { Monitor };
