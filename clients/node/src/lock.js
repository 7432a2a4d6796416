'use strict';

/** @import { LockOptions, Query } from '../index.js' */
/** @import { Tasks } from './tasks.js' */
/** @import { Transport } from './transport.js' */
const { checkLock, checkMinHold, checkTTL, checkWait } = require('./arguments.js');
const { crypto } = require('./builtins.js');
const { BusyError, KvorumError, RejectedError, UnavailableError, failureOf } = require('./errors.js');
const { GONE, hold, lostError } = require('./hold.js');
const { processName } = require('./process.js');
const { BRIEF_RETRY, FINAL_RETRY, RETRY, TTL, WAIT, now, pause } = require('./timing.js');
const { pathOf } = require('./transport.js');

const INTERVAL = 0.5; // the least seconds between two requests for a lock
const CHECK_INTERVAL = 0.1; // seconds, during the rest of a minimum hold

/**
 * Waits for a lock, and holds it during action and the minimum hold. If the lock was lost, and action has succeeded, it throws a LostError.
 * @template T
 * @param {Transport} transport
 * @param {Tasks} tasks
 * @param {{name: string, value?: string}} lock with a value, it is an election
 * @param {(fence: string, check: () => void) => Promise<T>} action
 * @param {LockOptions} options
 * @returns {Promise<T>}
 */
async function withLock(transport, tasks, { name, value }, action, { ttl = TTL, wait = Infinity, minHold = 0, signal }) {
  checkLock(name);
  checkTTL(ttl);
  checkWait(wait);
  checkMinHold(minHold);
  const { closing } = tasks;
  closing.throwIfAborted();
  signal?.throwIfAborted();
  const path = pathOf('locks', name);
  const entry = { ticket: crypto.randomUUID(), ttl, owner: processName(), value }; // the ticket keeps our place in line between requests
  const { id, fence, granted } = await acquire(transport, tasks, path, entry, now() + wait, signal).catch(async error => {
    if (!(error instanceof KvorumError)) await leaveLine(transport, path, entry).catch(() => {});
    throw error;
  });
  const holder = `${path}/${id}`;
  let result, wasGone;
  try {
    result = await hold(transport, closing, { path: holder, ttl, granted }, async (check, checkHeld) => {
      const end = now() + minHold;
      const keep = async () => {
        checkHeld();
        while (now() < end && !closing.aborted && !signal?.aborted) {
          await pause(Math.min(end - now(), CHECK_INTERVAL));
          checkHeld();
        }
      };
      const outcome = await action(fence, () => {
        signal?.throwIfAborted();
        check();
      }).catch(async error => {
        await failureOf(keep); // failed work has run too
        throw error;
      });
      await keep();
      return outcome;
    });
  } finally {
    wasGone = await release(transport, holder);
  }
  if (wasGone) throw lostError(holder, GONE);
  return result;
}

/**
 * Returns whether the lock had already ended. After any other failure, it expires.
 * @param {Transport} transport
 * @param {string} holder
 */
function release(transport, holder) {
  return transport.write('DELETE', holder, {}, { retryFor: FINAL_RETRY, final: true }).then(
    () => false,
    error => error instanceof RejectedError && error.status === 410, // so no earlier attempt has released it
  );
}

/**
 * The transport would repeat a request with its original wait, and so exceed the deadline. So this loop repeats it.
 *
 * A waiter outlasts an outage, and joins the end of the line if it has lost its place. But a lock fails if the cluster is unavailable
 * from the start, so that the runs of a cron job do not pile up. A candidate of an election waits even then.
 * @param {Transport} transport
 * @param {Tasks} tasks
 * @param {string} path
 * @param {Query} entry
 * @param {number} deadline of the wait
 * @param {AbortSignal} [signal]
 * @returns {Promise<{id: string, fence: string, granted: number}>}
 */
async function acquire(transport, tasks, path, entry, deadline, signal) {
  const { closing } = tasks;
  let isPatient = entry.value !== undefined;
  let unanswered; // when the first request after the last response was sent
  for (;;) {
    const sent = now();
    unanswered ??= sent;
    const query = { ...entry, wait: `${Math.ceil(Math.min(Math.max(deadline - sent, 0), WAIT) * 1000)}ms` };
    let limit = deadline;
    try {
      const grant = JSON.parse((await transport.send('POST', path, query, { retryFor: 0, signal, abortable: true })).text);
      closing.throwIfAborted();
      return { id: grant.id, fence: grant.fence, granted: unanswered + (grant.waited_ms ?? 0) / 1000 };
    } catch (error) {
      if (error instanceof UnavailableError) {
        closing.throwIfAborted();
        limit = Math.min(Math.max(deadline, unanswered + BRIEF_RETRY), isPatient ? Infinity : unanswered + RETRY);
        if (now() >= limit) throw error;
        if (isPatient && sent === unanswered) tasks.logFailure('still waiting for a lock', error);
      } else {
        // Status 410 means that the place in line was lost. With a limit, the name belongs to a semaphore.
        if (!(error instanceof RejectedError) || (error.status !== 409 && error.status !== 410) || error.details.limit) throw error;
        if (now() >= deadline) {
          if (error.status === 410) throw error;
          await transport.sendFinal('DELETE', `${path}/${error.details.id}`).catch(() => {}); // the waiter then expires
          throw new BusyError(error.message, error);
        }
        unanswered = undefined;
        isPatient = true;
      }
    }
    await pause(Math.min(sent + INTERVAL, limit) - now(), { signal });
    closing.throwIfAborted();
  }
}

/**
 * Removes a waiter, which would delay the others until it expires. Its ID is in the response to a request with its ticket.
 * @param {Transport} transport
 * @param {string} path
 * @param {Query} entry
 */
async function leaveLine(transport, path, entry) {
  const { id } = await transport.sendFinal('POST', path, entry).then(
    grant => JSON.parse(grant.text),
    error => error.details,
  );
  if (id) await transport.sendFinal('DELETE', `${path}/${id}`);
}

module.exports = { withLock };
