// Decides from the error of a handler what becomes of its job.
'use strict';

/** @import { Query } from '../index.js' */
const { checkOptions } = require('./arguments.js');
const { Failure } = require('./errors.js');

const DELAY_MAX = 30 * 86400; // seconds
const CAUSES_MAX = 4; // in a reason, of which the server stores 1000 bytes

class PermanentError extends Error {
  /** @readonly */ name = 'PermanentError';
}

class RetryError extends Error {
  /** @readonly */ name = 'RetryError';

  /**
   * @param {string} message
   * @param {ErrorOptions & {delay: number}} options
   */
  constructor(message, options) {
    checkOptions('RetryError', options, ['delay', 'cause']);
    if (typeof options.delay !== 'number' || Number.isNaN(options.delay)) throw new TypeError('the delay must be a number of seconds');
    super(message, options);
    this.delay = Math.min(Math.max(options.delay, 0), DELAY_MAX);
  }
}

/**
 * Returns anything that was thrown, its causes, and the members of each AggregateError.
 * @param {unknown} failure
 */
function causesOf(failure) {
  /** @type {Set<any>} */ const found = new Set([failure]);
  for (const error of found) {
    for (const cause of [...(Array.isArray(error?.errors) ? error.errors : []), error?.cause]) {
      if (cause != null) found.add(cause);
    }
  }
  return [...found];
}

/**
 * Describes an error and its causes. Of a long chain, it keeps the first and the last ones, which name the origin.
 * @param {unknown} failure
 */
function reasonOf(failure) {
  const [first, ...causes] = causesOf(failure);
  return [first, ...causes.slice(1 - CAUSES_MAX)].map(error => new Failure(error).text).join('; caused by ');
}

/**
 * Returns the parameters with which a release replaces the backoff, if the handler has asked for that.
 * @param {unknown} failure
 * @returns {Query}
 */
function retryOf(failure) {
  for (const error of causesOf(failure)) {
    if (error instanceof PermanentError) return { permanent: true };
    if (error instanceof RetryError) return { delay: `${Math.ceil(error.delay * 1000)}ms` };
  }
  return {};
}

// Only separate assignments export a class as a type too.
exports.PermanentError = PermanentError;
exports.RetryError = RetryError;
exports.reasonOf = reasonOf;
exports.retryOf = retryOf;
