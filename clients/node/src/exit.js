// Withdraws the reports of a program that calls process.exit without closing its client. A rollout would take that for a crash.
//
// The event loop does not run again after the event "exit". So a worker thread sends the requests, while the main thread blocks.
'use strict';

/** @import { Credentials } from './connections.js' */
const { threads } = require('./builtins.js');
const { DELIVERY, FINAL_RETRY } = require('./timing.js');

/** @typedef {{url: string, method: string, headers: Record<string, string>} & Credentials} PlainRequest */

// It is text, because a bundler would neither copy a file nor leave a function unchanged. The delay keeps a request from
// overtaking the last poll.
const SENDER = `
  const { requests, pending } = process.getBuiltinModule('node:worker_threads').workerData;
  const send = ({ url, ...options }) => {
    const protocol = process.getBuiltinModule(url.startsWith('https:') ? 'node:https' : 'node:http');
    const request = protocol.request(url, { ...options, agent: false }, response => response.resume());
    request.on('error', () => {}).on('close', () => Atomics.sub(pending, 0, 1) === 1 && Atomics.notify(pending, 0)).end();
  };
  setTimeout(() => requests.forEach(send), ${DELIVERY * 1000});
`;

/** @type {Set<() => PlainRequest>} */
const withdrawals = new Set();

/**
 * Sends a request if the process exits with the code 0.
 * @param {() => PlainRequest} compose
 * @returns {() => void} cancels that
 */
function sendAtExit(compose) {
  if (withdrawals.size === 0) process.on('exit', sendAll);
  withdrawals.add(compose);
  return () => {
    withdrawals.delete(compose);
    if (withdrawals.size === 0) process.off('exit', sendAll);
  };
}

/** @param {number} code */
function sendAll(code) {
  if (Number(process.exitCode ?? code) !== 0) return;
  const pending = new Int32Array(new SharedArrayBuffer(4)).fill(withdrawals.size);
  try {
    const workerData = { requests: [...withdrawals].map(compose => compose()), pending };
    new threads.Worker(SENDER, { eval: true, workerData, execArgv: [], env: { ...process.env, NODE_OPTIONS: '' } });
  } catch {
    return; // Node's permissions may forbid threads, which must not change the exit code
  }
  Atomics.wait(pending, 0, withdrawals.size, FINAL_RETRY * 1000);
}

module.exports = { sendAtExit };
