// Work on many keys. The server plans it with the same code as the CLI; this module only sends the transactions.

import { fromBase64, toBase64 } from './bytes.js';
import { api, v3 } from './server.js';
import { transact } from './store.js';

/**
 * @typedef {{ key: string, before: string | null, value: string | null, conflict?: string }} Change
 * @typedef {{ keys: number, txn: { compare: { key: string, range_end?: string }[] } }} Step
 * @typedef {{ keys: number, conflicts: number, owned: number, later: number, warnings: string[], changes: Change[],
 *   leases: object[], steps: Step[], revision: number, prefix?: string, staged?: string[],
 *   partly_staged?: boolean, invalid?: boolean, deletions?: number }} Plan
 * @typedef {{ progress?: (done: number, total: number) => void, signal?: AbortSignal }} Options
 * @typedef {{ keys: number, revisions: number[], error?: Error }} Outcome
 */

/**
 * Encodes the fields of a request that contain bytes.
 * @param {Record<string, any>} request
 */
export function encode(request) {
  /** @type {Record<string, any>} */
  const body = { ...request, keys: request.keys?.map(toBase64) };
  if (request.plan) body.plan = encode({ ...request.plan, force: true }); // as in loadPlan
  for (const name of ['prefix', 'to', 'content', 'strip_prefix', 'key', 'value'])
    if (typeof body[name] === 'string') body[name] = toBase64(body[name]);
  return body;
}

/** @param {string | null} base64 */
const decode = base64 => (base64 === null ? null : fromBase64(base64));

/**
 * Requests a plan. It has its steps in spite of conflicts and invalid values, which the user must confirm.
 * @param {Record<string, any>} request
 * @returns {Promise<Plan>}
 */
export async function loadPlan(request) {
  const plan = await api('plan', {}, { body: encode({ ...request, force: true }) });
  const changes = plan.changes.map(c => ({
    ...c,
    key: fromBase64(c.key),
    before: decode(c.before),
    value: decode(c.value),
  }));
  return { ...plan, changes, prefix: request.prefix };
}

/**
 * Sends the steps of a plan until one fails. An error is thrown only if nothing was written; otherwise it is part of
 * the outcome.
 * @param {Plan} plan
 * @param {Options} options
 */
export async function execute(plan, { progress, signal } = {}) {
  /** @type {Outcome} */
  const outcome = { keys: 0, revisions: [] };
  const total = plan.steps.reduce((sum, step) => sum + step.keys, 0);
  try {
    for (const lease of plan.leases)
      await v3('lease/grant', lease).catch(error => {
        if (!/already exists/.test(error.message)) throw error;
      });
    for (const step of plan.steps) {
      signal?.throwIfAborted();
      const { done, revision, repeated } = await transact(step.txn);
      if (!done && repeated) throw new Error('A response was lost, so the last transaction may have been executed.');
      if (!done) throw new Error(`A key has just changed.${outcome.keys ? '' : ' Nothing was written.'}`);
      outcome.revisions.push(revision);
      outcome.keys += step.keys;
      progress?.(outcome.keys, total);
    }
  } catch (error) {
    if (!outcome.keys) throw error;
    outcome.error = error;
  }
  return outcome;
}

/**
 * Reverts the executed steps of a plan, the last one first. Returns the number of keys that were restored, and of
 * those that were skipped because they have changed since or have a lease.
 * @param {Plan} plan
 * @param {Outcome} outcome
 */
export async function undo(plan, { revisions }) {
  const result = { keys: 0, skipped: 0 };
  for (let i = revisions.length - 1; i >= 0; i--) {
    const { compare } = plan.steps[i].txn;
    const selection = compare[0].range_end ? { prefix: plan.prefix } : { keys: compare.map(c => fromBase64(c.key)) };
    const back = await loadPlan({ operation: 'restore', ...selection, at: revisions[i] - 1, until: revisions[i] });
    const { keys, error } = await execute(back);
    if (error) throw error;
    result.keys += keys;
    result.skipped += back.later + back.owned;
  }
  return result;
}

const EXPORT_BYTES = 256 << 20; // that a page can hold

/**
 * Returns an export in parts, its number of keys, and its warnings.
 * @param {Record<string, any>} request
 * @param {number} total the expected number of keys
 * @param {Options} options
 */
export async function exportFolder(request, total, { progress, signal }) {
  const parts = [];
  let keys = 0;
  let size = 0;
  const body = encode(request);
  for (;;) {
    signal?.throwIfAborted();
    const page = await api('export', {}, { body });
    parts.push(page.text);
    keys += page.keys;
    size += page.text.length;
    if (!page.next) return { parts, keys, warnings: page.warnings ?? [] };
    if (size > EXPORT_BYTES) throw new Error('The folder is too large for a browser: use kvorum export.');
    progress?.(keys, total);
    Object.assign(body, { revision: page.revision, after: page.next });
  }
}

/**
 * Returns the first syntax error in a value, or null. The check is advisory, so a failed request is ignored.
 * @param {string} key
 * @param {string} value
 * @param {string} [format] overrides the extension of the key
 * @returns {Promise<string | null>}
 */
export const syntaxProblem = (key, value, format) =>
  api('syntax', {}, { body: encode({ key, value, format }) }).then(
    response => response.problem,
    () => null,
  );
