import http from 'node:http';
import https from 'node:https';
import { buffer } from 'node:stream/consumers';
import { cachingLookup } from './lookup.js';

/**
 * @typedef {object} Attempt
 * @property {string} method
 * @property {Record<string, string>} headers
 * @property {string | Uint8Array} [body]
 * @property {number} timeout in seconds, for the whole response
 * @property {AbortSignal} [signal]
 * @property {boolean} ref whether the request keeps the process running
 */

/** The connections to one server. */
export class Connections {
  #protocol;
  #agent;

  /**
   * @param {URL} url
   * @param {string | Buffer} [ca]
   */
  constructor(url, ca) {
    this.#protocol = url.protocol === 'https:' ? https : http;
    this.#agent = new this.#protocol.Agent({ keepAlive: true, maxFreeSockets: 16, lookup: cachingLookup(), ca });
  }

  /**
   * Sends a request once. It throws if the arguments are invalid, and rejects if there is no complete response.
   * @param {URL} url
   * @param {Attempt} attempt
   * @returns {Promise<{status: number, headers: http.IncomingHttpHeaders, body: Buffer}>}
   */
  exchange(url, { method, headers, body, timeout, signal, ref }) {
    const request = this.#protocol.request(url, { method, headers, signal, agent: this.#agent });
    const response = new Promise((resolve, reject) => {
      const timer = setTimeout(() => request.destroy(new Error(`no response within ${timeout} s`)), timeout * 1000).unref();
      request.on('close', () => clearTimeout(timer));
      request.on('error', reject);
      request.on('response', message => {
        buffer(message).then(body => resolve({ status: message.statusCode, headers: message.headers, body }), reject);
      });
    });
    if (!ref) request.on('socket', socket => socket.unref()); // the agent reverses this when it reuses the socket
    request.end(body);
    return response;
  }

  /** Closes the idle connections. */
  close() {
    for (const socket of Object.values(this.#agent.freeSockets).flat()) socket?.destroy();
  }
}
