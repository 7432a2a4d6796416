'use strict';

const { util } = require('./builtins.js');
const { UnfinishedError } = require('./errors.js');

/**
 * Returns a function that calls a callback of the application, and resolves when its work is done. It refuses a generator, whose
 * body would never run.
 * @template {unknown[]} A
 * @template T
 * @param {string} name
 * @param {(...args: A) => T | Promise<T>} callback
 * @returns {(...args: A) => Promise<T>}
 */
function awaited(name, callback) {
  if (typeof callback !== 'function') throw new TypeError(`${name} must be a function; pass it without calling it`);
  const refusal = () => new UnfinishedError(`${name} must not be or return a generator, which would never run; use an async function`);
  if (util.types.isGeneratorFunction(/** @type {unknown} */ (callback))) throw refusal();
  return async (...args) => {
    const result = await callback(...args);
    if (util.types.isGeneratorObject(result)) throw refusal();
    return result;
  };
}

module.exports = { awaited };
