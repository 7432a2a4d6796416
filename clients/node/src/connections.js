'use strict';

/** @import { ClientRequest, IncomingHttpHeaders } from 'node:http' */
const { events, http, https, streams, tls } = require('./builtins.js');
const { cachingLookup } = require('./lookup.js');
const { DELIVERY } = require('./timing.js');

/**
 * @typedef {object} Attempt
 * @property {string} method
 * @property {Record<string, string>} headers
 * @property {string | Uint8Array} [body]
 * @property {number} timeout in seconds, for the whole response
 * @property {AbortSignal} [signal]
 * @property {AbortSignal} [closing] ends the request, but not before it has had time to arrive
 * @property {boolean} ref whether the request keeps the process running
 */

/** @typedef {Pick<import('../index.js').ClientOptions, 'ca' | 'cert' | 'key'>} Credentials */

/** The connections to one server. */
class Connections {
  #protocol;
  #agent;

  /**
   * @param {URL} url
   * @param {Credentials} credentials
   */
  constructor(url, { ca, cert, key }) {
    if (!cert !== !key) throw new TypeError('a client certificate needs both of the options cert and key');
    try {
      if (cert) tls.createSecureContext({ cert, key });
    } catch (cause) {
      throw new TypeError(`cert and key must be the contents of matching PEM files, not their names: ${cause.message}`, { cause });
    }
    this.#protocol = url.protocol === 'https:' ? https : http;
    this.#agent = new this.#protocol.Agent({ keepAlive: true, maxFreeSockets: 16, lookup: cachingLookup(), ca, cert, key });
  }

  /**
   * Sends a request once. It throws if the arguments are invalid, and rejects if there is no complete response.
   * @param {URL} url
   * @param {Attempt} attempt
   * @returns {Promise<{status: number, headers: IncomingHttpHeaders, body: Buffer}>}
   */
  exchange(url, { method, headers, body, timeout, signal, closing, ref }) {
    const request = this.#protocol.request(url, { method, headers, signal, agent: this.#agent });
    const response = new Promise((resolve, reject) => {
      const timer = setTimeout(() => request.destroy(new Error(`no response within ${timeout} s`)), timeout * 1000).unref();
      request.on('close', () => clearTimeout(timer));
      request.on('error', reject);
      request.on('response', message => {
        streams.buffer(message).then(body => resolve({ status: message.statusCode, headers: message.headers, body }), reject);
      });
    });
    if (!ref) request.on('socket', socket => socket.unref()); // the agent reverses this when it reuses the socket
    if (closing) abortAfterDelivery(request, closing);
    request.end(body);
    return response;
  }

  /** Closes the idle connections. */
  close() {
    for (const socket of Object.values(this.#agent.freeSockets).flat()) socket?.destroy();
  }
}

/**
 * @param {ClientRequest} request
 * @param {AbortSignal} signal
 */
function abortAfterDelivery(request, signal) {
  const timer = setTimeout(() => {
    const listener = events.addAbortListener(signal, () => request.destroy(signal.reason));
    request.on('close', () => listener[Symbol.dispose]());
  }, DELIVERY * 1000).unref();
  request.on('close', () => clearTimeout(timer));
}

module.exports = { Connections };
