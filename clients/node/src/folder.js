'use strict';

/**
 * The fields of a response that have the keys of a folder.
 * @typedef {{keys: Record<string, string>, keys_base64?: Record<string, string>}} Keys
 */

/**
 * Returns a copy of the keys, which the application may change.
 * @param {Keys} fields
 * @returns {import('../index.js').Folder}
 */
function folderOf({ keys, keys_base64: encoded = {} }) {
  const decode = (/** @type {string | null} */ text) => Buffer.from(text ?? '', 'base64');
  const binary = Object.entries(encoded).map(([name, value]) => [decode(name).toString(), decode(value)]);
  return { keys: { ...keys }, binary: Object.fromEntries(binary) };
}

module.exports = { folderOf };
