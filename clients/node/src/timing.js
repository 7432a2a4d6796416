// All times are in seconds.
import { setTimeout } from 'node:timers/promises';

export const TTL = 10; // until a registration, lock or claim expires
export const WAIT = 5; // of a long poll, which therefore delays close()
export const TIMEOUT = 5; // of one attempt, in addition to the wait of a long poll
export const RETRY = 30; // how long the application's requests are repeated
export const BRIEF_RETRY = 2; // outlasts a change of the leader
export const FINAL_RETRY = 5; // of a request that gives something up, which would otherwise expire
export const CLOSE = 10; // how long close() waits

/** Reads a monotonic clock. */
export const now = () => performance.now() / 1000;

/**
 * Resolves after a time, or when the signal aborts.
 * @param {number} seconds
 * @param {{signal?: AbortSignal, ref?: boolean}} [options]
 */
export async function pause(seconds, options) {
  if (seconds > 0) await setTimeout(seconds * 1000, undefined, options).catch(() => {});
}
