'use strict';

/** @import { Transport } from './transport.js' */
const { checkLock } = require('./arguments.js');
const { pathOf } = require('./transport.js');

/**
 * Returns the value of the holder of a lock. A key that only blocks the lock is not a leader.
 * @param {Transport} transport
 * @param {string} name
 * @param {AbortSignal} [signal]
 * @returns {Promise<string | undefined>}
 */
async function readLeader(transport, name, signal) {
  checkLock(name);
  const [holder] = JSON.parse((await transport.send('GET', pathOf('locks', name), {}, { signal })).text).holders;
  if (!holder || holder.foreign) return undefined;
  const { key, value = '' } = holder;
  // The server puts this character in the place of other bytes than UTF-8.
  if (value.includes('\ufffd')) throw new TypeError(`the value of the leader is not UTF-8 text; get the key ${key} with { binary: true }`);
  return value;
}

module.exports = { readLeader };
