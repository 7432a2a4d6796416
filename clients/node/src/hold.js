/** @import { Transport } from './transport.js' */
import { LostError } from './errors.js';
import { TTL, now } from './timing.js';

const PERIOD = TTL / 10; // between renewals
const RESERVE = 3; // seconds before the expiry in which the work must stop

/**
 * Renews a lock or claim while action runs, and gives it a check that throws when the work must stop.
 *
 * A holder that is cut off never learns of the expiry, so it has to stop by its own clock. The server counts the TTL from
 * when it receives a renewal. The holder counts from when it sent the last successful one, which is earlier.
 * @template T
 * @param {Transport} transport
 * @param {AbortSignal} closing
 * @param {string} path
 * @param {number} granted the earliest time at which the TTL may have begun
 * @param {(check: () => void) => T | Promise<T>} action
 * @returns {Promise<T>}
 */
export async function hold(transport, closing, path, granted, action) {
  let renewed = granted;
  /** @type {string | undefined} */ let loss; // it is final

  /** @param {number} [retryFor] */
  const renew = async retryFor => {
    const sent = now();
    await transport.send('PUT', path, {}, { retryFor });
    renewed = Math.max(renewed, sent);
  };

  const check = () => {
    if (closing.aborted) loss ??= 'the client is closing';
    if (now() - renewed > TTL - RESERVE) loss ??= 'it was not renewed in time';
    if (loss) throw new LostError(`no longer holding ${path}: ${loss}`);
  };

  if (now() - renewed > TTL / 4) await renew(); // the request for it was repeated, or has moved between members
  check();
  // Renewals overlap, so that one that hangs does not delay the next.
  const timer = setInterval(() => {
    renew(0).catch(error => {
      if (error.status === 410) loss ??= 'it has expired or was deleted';
    });
  }, PERIOD * 1000);
  try {
    return await action(check);
  } finally {
    clearInterval(timer);
  }
}
