'use strict';

/** @import { Data, Query, Response } from '../index.js' */
/** @import { Attempt, Credentials } from './connections.js' */
const { buffer, crypto, util } = require('./builtins.js');
const { Connections } = require('./connections.js');
const { RejectedError, UnavailableError, describe } = require('./errors.js');
const { FINAL_RETRY, RETRY, TIMEOUT, now, pause } = require('./timing.js');

/** The rejections that hold for all attempts of their request, so that none of those was applied. */
const coversAllAttempts = new WeakSet();

/** @type {Record<string, number>} */
const SECONDS_BY_UNIT = { '': 1, ms: 0.001, s: 1, m: 60, h: 3600 };

/**
 * @typedef {object} SendOptions
 * @property {Data} [body]
 * @property {Record<string, string>} [headers]
 * @property {number} [retryFor]
 * @property {number} [timeout] of one attempt, in addition to the wait of a long poll
 * @property {string} [key] the idempotency key; default: a new one
 * @property {AbortSignal} [signal]
 * @property {boolean} [final] close() does not end the retries
 * @property {boolean} [abortable] close() also ends the wait for a response
 * @property {boolean} [ref] whether the request keeps the process running; default: true
 */

/** Sends requests to /api/v1, and repeats them after transient failures. */
class Transport {
  #root;
  #connections;
  #credentials;
  #closing;
  /** @type {Record<string, string>} */ #login;
  /** @type {unknown} */ #scope; // the last Kvorum-Idempotency-Scope

  /**
   * @param {string | URL} url
   * @param {string | undefined} user
   * @param {Credentials} credentials
   * @param {AbortSignal} closing
   */
  constructor(url, user, credentials, closing) {
    if (!/^https?:\/\/./i.test(String(url))) {
      throw new TypeError('the URL must begin with http:// or https://, as in http://127.0.0.1:23790');
    }
    this.#root = new URL(`${String(url).replace(/\/$/, '')}/api/v1/`);
    this.#connections = new Connections(this.#root, credentials);
    this.#credentials = credentials;
    this.#closing = closing;
    this.#login = user ? { Authorization: `Basic ${Buffer.from(user).toString('base64')}` } : {};
  }

  /**
   * Sends a request. All attempts have the same idempotency key.
   * @param {string} method
   * @param {string} path
   * @param {Query} [query]
   * @param {SendOptions} [options]
   * @returns {Promise<Response & {status: number}>}
   */
  async send(method, path, query = {}, options = {}) {
    const { body, retryFor = RETRY, timeout = TIMEOUT, key = crypto.randomUUID(), signal, final, ref = true } = options;
    checkData(body ?? '');
    const url = this.#urlOf(path, query);
    const headers = { ...this.#login, ...options.headers, 'Idempotency-Key': key, 'Content-Length': String(Buffer.byteLength(body ?? '')) };
    const closing = options.abortable ? this.#closing : undefined;
    const attempt = { method, headers, body, timeout: timeout + secondsOf(query.wait), signal, closing, ref };
    const deadline = now() + retryFor;
    const scope = this.#scope;
    for (let delay = 0.05, mayBeApplied = false; ; delay = Math.min(2 * delay, 0.5)) {
      signal?.throwIfAborted();
      try {
        return await this.#attempt(url, attempt, scope);
      } catch (error) {
        signal?.throwIfAborted();
        if (!mayBeApplied && error instanceof RejectedError) coversAllAttempts.add(error);
        mayBeApplied ||= error.cause?.code !== 'ECONNREFUSED';
        if (!(error instanceof UnavailableError) || now() >= deadline || (this.#closing.aborted && !final)) throw error;
      }
      await pause((delay * (1 + Math.random())) / 2, { signal, ref });
    }
  }

  /**
   * Sends a write of the application, which must not see a RejectedError if any attempt may have been applied.
   * @param {string} method
   * @param {string} path
   * @param {Query} [query]
   * @param {SendOptions} [options]
   */
  async write(method, path, query, options) {
    try {
      return await this.send(method, path, query, options);
    } catch (error) {
      if (!(error instanceof RejectedError) || coversAllAttempts.has(error)) throw error;
      throw new UnavailableError(`the write may have been applied, although its repetition has failed: ${error.message}`, error);
    }
  }

  /**
   * Sends a request that gives something up, and repeats it even while the client closes.
   * @param {string} method
   * @param {string} path
   * @param {Query} [query]
   * @param {SendOptions} [options]
   */
  sendFinal(method, path, query, options) {
    return this.send(method, path, query, { ...options, retryFor: FINAL_RETRY, final: true });
  }

  /**
   * Returns a request without a body as data, which another thread can send.
   * @param {string} method
   * @param {string} path
   * @param {Query} query
   * @param {Record<string, string>} headers
   */
  plain(method, path, query, headers) {
    return { url: this.#urlOf(path, query).href, method, headers: { ...this.#login, ...headers }, ...this.#credentials };
  }

  close() {
    this.#connections.close();
  }

  /**
   * @param {string} path
   * @param {Query} query
   */
  #urlOf(path, query) {
    const url = new URL(this.#root + path);
    for (const [name, values] of Object.entries(query)) {
      for (const value of [values ?? []].flat()) url.searchParams.append(name, String(value));
    }
    return url;
  }

  /**
   * @param {URL} url
   * @param {Attempt} attempt
   * @param {unknown} scope before the first attempt
   * @returns {Promise<Response & {status: number}>}
   */
  async #attempt(url, attempt, scope) {
    const request = `${attempt.method} ${url.pathname}`;
    const { status, headers, body } = await this.#connections.exchange(url, attempt).catch(cause => {
      throw new UnavailableError(`${request}: ${cause.message || cause.code || describe(cause)}`, { cause });
    });
    this.#scope = headers['kvorum-idempotency-scope'] ?? this.#scope;
    if (status >= 300) {
      const error = errorOf(request, status, body);
      // In another scope, as after a restore, the cluster has forgotten any earlier attempt, whose write may be what fails the condition.
      const isRecorded = scope ? headers['kvorum-idempotency-scope'] === scope : headers['kvorum-idempotency'] === 'repeated';
      if (status === 412 && isRecorded) coversAllAttempts.add(error);
      throw error;
    }
    return {
      status,
      body,
      get text() {
        return textOf(body, `the response to ${request}`, 'read its body instead');
      },
      headers: new Headers(Object.entries(headers).map(([name, value]) => [name, String(value)])),
    };
  }
}

/**
 * Returns a path whose segments may contain any character.
 * @param {string[]} segments
 */
function pathOf(...segments) {
  return segments.map(encodeURIComponent).join('/');
}

/**
 * Throws unless Node can send a body as it is. It would send undefined as an empty value, and rejects an ArrayBuffer
 * only after the request has begun.
 * @param {unknown} data
 */
function checkData(data) {
  if (typeof data !== 'string' && !util.types.isUint8Array(data)) {
    throw new TypeError('a value or job must be a string or a Uint8Array');
  }
}

/**
 * Decodes UTF-8. It throws for other bytes, which Buffer's toString would silently replace.
 * @param {Buffer} bytes
 * @param {string} what
 * @param {string} remedy
 */
function textOf(bytes, what, remedy) {
  if (!buffer.isUtf8(bytes)) throw new TypeError(`${what} is not UTF-8 text; ${remedy}`);
  return bytes.toString();
}

/**
 * Converts a parameter such as 5 or "1m30s".
 * @param {unknown} duration
 */
function secondsOf(duration) {
  const parts = [...String(duration).matchAll(/(\d*\.?\d+)(ms|s|m|h|)/g)];
  return parts.reduce((sum, [, number, unit]) => sum + Number(number) * SECONDS_BY_UNIT[unit], 0);
}

/**
 * Returns whether a status leaves the outcome unknown. A balancer may send any of these after it has forwarded the request.
 * @param {number} status
 */
function isTransient(status) {
  return status === 408 || status === 499 || (status >= 500 && status !== 501 && status !== 507);
}

/**
 * @param {string} request
 * @param {number} status
 * @param {Buffer} body
 */
function errorOf(request, status, body) {
  const details = parseError(body);
  let text = details?.error ?? `status ${status} ${body.toString('utf8', 0, 200)}`.trim();
  if (details?.grants) text += `; to permit it: ${details.grants.join(' && ')}`;
  const Kind = isTransient(status) ? UnavailableError : RejectedError;
  return new Kind(`${request}: ${text}`, { status, details });
}

/**
 * @param {Buffer} body
 * @returns {{error: string, grants?: string[]} | undefined}
 */
function parseError(body) {
  try {
    const details = JSON.parse(body.toString());
    return typeof details.error === 'string' ? details : undefined;
  } catch {
    return undefined; // the response of a load balancer, for example
  }
}

// Only separate assignments export a class as a type too.
exports.Transport = Transport;
exports.checkData = checkData;
exports.pathOf = pathOf;
exports.textOf = textOf;
