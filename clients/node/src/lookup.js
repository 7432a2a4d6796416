'use strict';

const { dns } = require('./builtins.js');

/**
 * Returns the lookup function for the connections to one host. It answers with the last known addresses, and refreshes
 * them for the next connection. Node resolves names on libuv's thread pool, where the application's file operations
 * and hashes could delay a renewal.
 * @returns {import('node:net').LookupFunction}
 */
function cachingLookup() {
  /** @type {[string | import('node:dns').LookupAddress[], number] | undefined} */
  let known;
  let refreshing = false;
  return (host, options, callback) => {
    const answered = known !== undefined;
    if (known) process.nextTick(callback, null, ...known);
    if (answered && refreshing) return;
    refreshing = true;
    dns.lookup(host, options, (error, address, family) => {
      refreshing = false;
      if (!error) known = [address, family];
      if (!answered) callback(error, address, family);
    });
  };
}

module.exports = { cachingLookup };
