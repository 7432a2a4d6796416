'use strict';

/** @import { SendOptions, Transport } from './transport.js' */
const { LostError } = require('./errors.js');
const { TIMEOUT, now } = require('./timing.js');

const GONE = 'it has expired or was deleted';

/**
 * Renews a lock or claim while action runs, and gives it a check that throws when the work must stop.
 *
 * A holder that is cut off never learns of the expiry, so it has to stop by its own clock. The server counts the TTL from
 * when it receives a renewal. The holder counts from when it sent the last successful one, which is earlier.
 * @template T
 * @param {Transport} transport
 * @param {AbortSignal} closing
 * @param {{path: string, ttl: number, granted: number}} grant granted is the earliest time at which the TTL may have begun
 * @param {(check: () => void, checkHeld: () => void) => T | Promise<T>} action checkHeld throws only if another holder may have
 *   begun. A closing client still renews its holds, so that is no loss
 * @returns {Promise<T>}
 */
async function hold(transport, closing, { path, ttl, granted }, action) {
  const validity = ttl - Math.min(3, 0.3 * ttl); // the rest is for the work to stop
  let renewed = granted;
  /** @type {string | undefined} */ let loss; // it is final

  /** @param {SendOptions} [options] */
  const renew = async options => {
    const sent = now();
    await transport.send('PUT', path, {}, options);
    renewed = Math.max(renewed, sent);
  };

  const checkHeld = () => {
    if (now() - renewed > validity) loss ??= 'it was not renewed in time';
    if (loss) throw lostError(path, loss);
  };

  const check = () => {
    checkHeld();
    if (closing.aborted) throw lostError(path, 'the client is closing');
  };

  if (now() - renewed > ttl / 4) await renew(); // the request for it was repeated, or has moved between members
  check();
  // Renewals overlap, so that one that hangs does not delay the next.
  const timer = setInterval(() => {
    renew({ retryFor: 0, timeout: Math.min(ttl / 3, TIMEOUT) }).catch(error => {
      if (error.status === 410) loss ??= GONE;
    });
  }, (ttl / 10) * 1000);
  try {
    return await action(check, checkHeld);
  } finally {
    clearInterval(timer);
    loss ??= 'it was released';
  }
}

/**
 * @param {string} path of a lock or claim
 * @param {string} cause
 */
function lostError(path, cause) {
  return new LostError(`no longer holding ${path}: ${cause}`);
}

module.exports = { GONE, hold, lostError };
