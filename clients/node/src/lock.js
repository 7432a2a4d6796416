'use strict';

/** @import { LockOptions, Query } from '../index.js' */
/** @import { Transport } from './transport.js' */
const { checkTTL, checkWait } = require('./arguments.js');
const { crypto } = require('./builtins.js');
const { BusyError, KvorumError, RejectedError } = require('./errors.js');
const { hold } = require('./hold.js');
const { processName } = require('./process.js');
const { BRIEF_RETRY, RETRY, TTL, WAIT, now, pause } = require('./timing.js');
const { pathOf } = require('./transport.js');

/**
 * Waits for a lock, and holds it while action runs.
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
  try {
    return await hold(transport, closing, { path: `${path}/${id}`, ttl, granted }, check =>
      action(fence, () => {
        signal?.throwIfAborted();
        check();
      }),
    );
  } finally {
    await transport.sendFinal('DELETE', `${path}/${id}`).catch(() => {}); // the lock then expires
  }
}

/**
 * @param {Transport} transport
 * @param {AbortSignal} closing
 * @param {string} path
 * @param {Query} entry
 * @param {number} deadline of the wait
 * @param {AbortSignal} [signal]
 * @returns {Promise<{id: string, fence: string, granted: number}>}
 */
async function acquire(transport, closing, path, entry, deadline, signal) {
  for (;;) {
    const sent = now();
    const left = Math.max(deadline - sent, 0);
    const query = { ...entry, wait: `${Math.ceil(Math.min(left, WAIT) * 1000)}ms` };
    const retryFor = Math.min(Math.max(left, BRIEF_RETRY), RETRY);
    try {
      const grant = JSON.parse((await transport.send('POST', path, query, { retryFor, signal })).text);
      closing.throwIfAborted();
      return { id: grant.id, fence: grant.fence, granted: sent + (grant.waited_ms ?? 0) / 1000 };
    } catch (error) {
      // With a limit, the name belongs to a semaphore.
      if (!(error instanceof RejectedError) || error.status !== 409 || error.details.limit) throw error;
      if (now() >= deadline) {
        await transport.sendFinal('DELETE', `${path}/${error.details.id}`).catch(() => {}); // the waiter then expires
        throw new BusyError(error.message, error);
      }
    }
    await pause(Math.min(sent + 0.5, deadline) - now(), { signal });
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
