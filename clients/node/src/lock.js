/** @import { Query } from '../index.js' */
/** @import { Transport } from './transport.js' */
import { randomUUID } from 'node:crypto';
import { KvorumError, RejectedError } from './errors.js';
import { hold } from './hold.js';
import { TTL, WAIT, now, pause } from './timing.js';
import { pathOf } from './transport.js';

/**
 * Waits for a lock, and holds it while action runs.
 * @template T
 * @param {Transport} transport
 * @param {AbortSignal} closing
 * @param {string} name
 * @param {(fence: string, check: () => void) => T | Promise<T>} action
 * @param {AbortSignal} [signal]
 * @returns {Promise<T>}
 */
export async function withLock(transport, closing, name, action, signal) {
  closing.throwIfAborted();
  signal?.throwIfAborted();
  const path = pathOf('locks', name);
  const entry = { ticket: randomUUID(), ttl: TTL }; // the ticket keeps our place in line between requests
  const { id, fence, granted } = await acquire(transport, closing, path, entry, signal).catch(async error => {
    if (!(error instanceof KvorumError)) await leaveLine(transport, path, entry).catch(() => {});
    throw error;
  });
  try {
    return await hold(transport, closing, `${path}/${id}`, granted, check =>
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
 * @param {AbortSignal} [signal]
 * @returns {Promise<{id: string, fence: string, granted: number}>}
 */
async function acquire(transport, closing, path, entry, signal) {
  for (;;) {
    const sent = now();
    try {
      const grant = JSON.parse((await transport.send('POST', path, { ...entry, wait: WAIT }, { signal })).text);
      closing.throwIfAborted();
      return { id: grant.id, fence: grant.fence, granted: sent + (grant.waited_ms ?? 0) / 1000 };
    } catch (error) {
      // With a limit, the name belongs to a semaphore.
      if (!(error instanceof RejectedError) || error.status !== 409 || error.details.limit) throw error;
    }
    await pause(sent + 0.5 - now(), { signal });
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
