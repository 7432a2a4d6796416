'use strict';

const { util } = require('./builtins.js');

class KvorumError extends Error {
  /**
   * @param {string} message
   * @param {ErrorOptions & {status?: number, details?: Record<string, unknown>}} [options]
   */
  constructor(message, options = {}) {
    super(message, options);
    this.status = options.status;
    this.details = options.details ?? {};
  }
}

class UnavailableError extends KvorumError {
  /** @readonly */ name = 'UnavailableError';
}

class RejectedError extends KvorumError {
  name = 'RejectedError';
}

class BusyError extends RejectedError {
  name = 'BusyError';
}

class ConflictError extends RejectedError {
  name = 'ConflictError';
}

class EnqueueError extends KvorumError {
  /** @readonly */ name = 'EnqueueError';

  /**
   * @param {string} message
   * @param {import('../index.js').Enqueued[]} results
   * @param {KvorumError} [cause]
   */
  constructor(message, results, cause) {
    super(message, { cause, status: cause?.status });
    this.results = results;
  }
}

class LostError extends Error {
  /** @readonly */ name = 'LostError';
}

class ClosedError extends Error {
  /** @readonly */ name = 'ClosedError';

  constructor(message = 'the client is closed') {
    super(message);
  }
}

/** A callback returns work that the client cannot run. */
class UnfinishedError extends TypeError {}

/** The failure of a health check that has returned false. */
class Unhealthy extends Error {
  constructor() {
    super('the health check returned false');
  }
}

/**
 * Also recognizes the errors of another realm, such as those of Node's modules under Jest.
 * @param {unknown} error
 * @returns {error is Error}
 */
function isError(error) {
  return error instanceof Error || util.types.isNativeError(error);
}

/**
 * Returns the type and text of anything that was thrown. Many errors have no text.
 * @param {unknown} error
 */
function describe(error) {
  if (error instanceof Unhealthy) return error.message;
  if (!isError(error)) return util.inspect(error, { breakLength: Infinity });
  const type = error.name === 'Error' ? error.constructor.name : error.name; // a subclass inherits the name
  return [type, error.message].filter(Boolean).join(': ') || 'Error';
}

/** Anything that was thrown. */
class Failure {
  /** @param {unknown} error */
  constructor(error) {
    this.error = error;
    /** Short enough for a parameter of a report. */
    this.text = describe(error).slice(0, 200);
  }

  /** Returns the whole text, with the stack trace and the causes, for a log. */
  trace() {
    return isError(this.error) && !(this.error instanceof Unhealthy) ? util.inspect(this.error) : describe(this.error);
  }
}

/**
 * Calls a function, and returns what it throws, if anything.
 * @param {() => unknown} action
 * @returns {Promise<Failure | undefined>}
 */
async function failureOf(action) {
  try {
    await action();
  } catch (error) {
    return new Failure(error);
  }
}

// Only separate assignments export a class as a type too.
exports.BusyError = BusyError;
exports.ClosedError = ClosedError;
exports.ConflictError = ConflictError;
exports.EnqueueError = EnqueueError;
exports.Failure = Failure;
exports.KvorumError = KvorumError;
exports.LostError = LostError;
exports.RejectedError = RejectedError;
exports.UnavailableError = UnavailableError;
exports.UnfinishedError = UnfinishedError;
exports.Unhealthy = Unhealthy;
exports.describe = describe;
exports.failureOf = failureOf;
