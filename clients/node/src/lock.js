'use strict';

/** @import { LockOptions, Query } from '../index.js' */
/** @import { Transport } from './transport.js' */
const { checkTTL, checkWait } = require('./arguments.js');
const { crypto } = require('./builtins.js');
const { BusyError, KvorumError, RejectedError, UnavailableError } = require('./errors.js');
const { GONE, hold, lostError } = require('./hold.js');
const { processName } = require('./process.js');
const { BRIEF_RETRY, FINAL_RETRY, RETRY, TTL, WAIT, now, pause } = require('./timing.js');
const { pathOf } = require('./transport.js');

const INTERVAL = 0.5; // the least seconds between two requests for a lock

/**
 * Waits for a lock, and holds it while action runs. If the lock was lost, and action has succeeded, it throws a LostError.
 * @template T
 * @param {Transport} transport
 * @param {AbortSignal} closing
 * @param {string} name
 * @param {(fence: string, check: () => void) => T | Promise<T>} action
 * @param {LockOptions} options
 * @returns {Promise<T>}
 */
async function withLock(transport, closing, name, action, { ttl = TTL, wait = Infinity, signal }) {
  checkTTL(ttl);
  checkWait(wait);
  closing.throwIfAborted();
  signal?.throwIfAborted();
  const path = pathOf('locks', name);
  const entry = { ticket: crypto.randomUUID(), ttl, owner: processName() }; // the ticket keeps our place in line between requests
  const { id, fence, granted } = await acquire(transport, closing, path, entry, now() + wait, signal).catch(async error => {
    if (!(error instanceof KvorumError)) await leaveLine(transport, path, entry).catch(() => {});
    throw error;
  });
  const holder = `${path}/${id}`;
  let result, wasGone;
  try {
    result = await hold(transport, closing, { path: holder, ttl, granted }, async (check, checkHeld) => {
      const value = await action(fence, () => {
        signal?.throwIfAborted();
        check();
      });
      checkHeld();
      return value;
    });
  } finally {
    wasGone = await release(transport, holder);
  }
  if (wasGone) throw lostError(holder, GONE);
  return result;
}

/**
 * Returns whether the lock had already ended. After any other failure, it expires.
 * @param {Transport} transport
 * @param {string} holder
 */
function release(transport, holder) {
  return transport.write('DELETE', holder, {}, { retryFor: FINAL_RETRY, final: true }).then(
    () => false,
    error => error instanceof RejectedError && error.status === 410, // so no earlier attempt has released it
  );
}

/**
 * The transport would repeat a request with its original wait, and so exceed the deadline. So this loop repeats it.
 * @param {Transport} transport
 * @param {AbortSignal} closing
 * @param {string} path
 * @param {Query} entry
 * @param {number} deadline of the wait
 * @param {AbortSignal} [signal]
 * @returns {Promise<{id: string, fence: string, granted: number}>}
 */
async function acquire(transport, closing, path, entry, deadline, signal) {
  let unanswered; // when the first request after the last response was sent
  for (;;) {
    const sent = now();
    unanswered ??= sent;
    const query = { ...entry, wait: `${Math.ceil(Math.min(Math.max(deadline - sent, 0), WAIT) * 1000)}ms` };
    let limit = deadline;
    try {
      const grant = JSON.parse((await transport.send('POST', path, query, { retryFor: 0, signal })).text);
      closing.throwIfAborted();
      return { id: grant.id, fence: grant.fence, granted: unanswered + (grant.waited_ms ?? 0) / 1000 };
    } catch (error) {
      if (error instanceof UnavailableError) {
        limit = Math.min(Math.max(deadline, unanswered + BRIEF_RETRY), unanswered + RETRY);
        if (now() >= limit) throw error;
      } else {
        // With a limit, the name belongs to a semaphore.
        if (!(error instanceof RejectedError) || error.status !== 409 || error.details.limit) throw error;
        if (now() >= deadline) {
          await transport.sendFinal('DELETE', `${path}/${error.details.id}`).catch(() => {}); // the waiter then expires
          throw new BusyError(error.message, error);
        }
        unanswered = undefined;
      }
    }
    await pause(Math.min(sent + INTERVAL, limit) - now(), { signal });
    closing.throwIfAborted();
  }
}

/**
 * Removes a waiter, which would delay the others until it expires. Its ID is in the response to a request with its ticket.
 * @param {Transport} transport
 * @param {string} path
 * @param {Query} entry
 */
async function leaveLine(transport, path, entry) {
  const { id } = await transport.send('POST', path, entry, { retryFor: 0 }).then(
    grant => JSON.parse(grant.text),
    error => error.details,
  );
  if (id) await transport.sendFinal('DELETE', `${path}/${id}`);
}

module.exports = { withLock };
