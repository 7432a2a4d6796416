import { inspect } from 'node:util';

export class KvorumError extends Error {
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

export class UnavailableError extends KvorumError {
  /** @readonly */ name = 'UnavailableError';
}

export class RejectedError extends KvorumError {
  /** @readonly */ name = 'RejectedError';
}

export class LostError extends Error {
  /** @readonly */ name = 'LostError';
}

export class ClosedError extends Error {
  /** @readonly */ name = 'ClosedError';

  constructor(message = 'the client is closed') {
    super(message);
  }
}

/**
 * Returns the type and text of anything that was thrown, as a parameter for a report. Many errors have no text.
 * @param {unknown} error
 */
export function describe(error) {
  if (!(error instanceof Error)) return inspect(error, { breakLength: Infinity }).slice(0, 200);
  const type = error.name === 'Error' ? error.constructor.name : error.name; // a subclass inherits the name
  return [type, error.message].filter(Boolean).join(': ').slice(0, 200);
}

/**
 * Calls a function, and describes what it throws, if anything.
 * @param {() => unknown} action
 * @returns {Promise<string | undefined>}
 */
export async function failureOf(action) {
  try {
    await action();
  } catch (error) {
    return describe(error) || 'Error';
  }
}
