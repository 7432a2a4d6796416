// All times are in seconds.
'use strict';

const { timers } = require('./builtins.js');

const TTL = 10; // until a registration expires, and by default a lock or claim
const WAIT = 5; // of a long poll
const TIMEOUT = 5; // of one attempt, in addition to the wait of a long poll
const RETRY = 30; // how long the application's requests are repeated
const BRIEF_RETRY = 2; // outlasts a change of the leader
const CACHE_DELAY = 2; // how long follow waits for the cluster before it uses the cache
const FINAL_RETRY = 5; // of a request that gives something up, which would otherwise expire
const DELIVERY = 0.5; // in which the server receives a request, so that no later one overtakes it
const CLOSE = 10; // how long close() waits

/** Reads a monotonic clock. */
const now = () => performance.now() / 1000;

/**
 * Resolves after a time, or when the signal aborts.
 * @param {number} seconds
 * @param {{signal?: AbortSignal, ref?: boolean}} [options]
 */
async function pause(seconds, options) {
  if (seconds > 0) await timers.setTimeout(seconds * 1000, undefined, options).catch(() => {});
}

module.exports = { BRIEF_RETRY, CACHE_DELAY, CLOSE, DELIVERY, FINAL_RETRY, RETRY, TIMEOUT, TTL, WAIT, now, pause };
