// Reading and changing keys. Every change is guarded by comparisons, so that it
// neither overwrites the change of another client nor happens twice.

import { endOf, fromBase64, toBase64 } from './bytes.js';
import { api, isRecent, now, RequestError, results, shared, v3 } from './server.js';

/** A field of /api/v1 that contains bytes: if they are not UTF-8, it is in base64. */
const field = (object, name) =>
  object[name] ?? (object[name + '_base64'] === undefined ? null : fromBase64(object[name + '_base64']));

/** A key, a folder or a version of a key. The server knows no time yet for what was written in the last second. */
const version = o =>
  o && {
    ...o,
    key: field(o, 'key'),
    name: field(o, 'name'),
    value: field(o, 'value'),
    previous: version(o.previous ?? null),
    time: o.time ?? (isRecent(o.revision) ? now() : null),
    lease: o.lease === '0' ? '' : (o.lease ?? ''),
  };

const listed = page => ({ ...page, entries: (page.entries ?? []).map(version) });

/** The prefix of the keys in which services, locks and queues keep their state. */
export const INTERNAL = '/kvorum/';

/** Whether a view of a prefix omits a key. Internal keys are shown only in their own folder. */
export const isHidden = (key, prefix) => key.startsWith(INTERNAL) && !prefix.startsWith(INTERNAL);

/** One level below a prefix: keys and folders. The server applies isHidden if hide is true. */
export const list = (prefix, offset, limit, revision, hide) =>
  api('ls', { prefix, offset, limit, revision, hide_internal: hide }).then(listed);

/** The position of a key or folder within its level. */
export const positionOf = (prefix, key, revision, hide) =>
  api('ls', { prefix, around: key, limit: 1, revision, hide_internal: hide })
    .then(listed)
    .then(page => (page.entries[0]?.key === key ? page.index : -1));

/** The first keys and folders of a level that begin with a text. */
export async function listFrom(prefix, text, limit) {
  const { index } = await api('ls', { prefix, around: text, limit: 1 });
  const page = await list(prefix, index, limit);
  return page.entries.filter(e => e.key.startsWith(text));
}

/** All keys below a prefix, with the beginnings of their values. */
export const listDeep = (prefix, offset, limit, revision, hide) =>
  api('keys', { prefix, offset, limit, revision, preview: 160, hide_internal: hide }).then(listed);

export const search = (prefix, text, after) =>
  api('search', { prefix, text, ignore_case: true, after, limit: 200, hide_internal: true }).then(page => ({
    ...listed(page),
    next: field(page, 'next'),
  }));

/** The versions of a key, newest first. */
export async function history(key, limit = 50, before) {
  const versions = [];
  for (;;) {
    const page = await api('history', { key, limit: Math.min(limit - versions.length, 1000), before });
    versions.push(...page.versions.map(version));
    if (!page.more || versions.length >= limit) return { ...page, versions };
    before = versions.at(-1).revision;
  }
}

/** Whether a version is the end of its key. */
export const isGone = version => version.type === 'deleted' || version.type === 'expired';

const changes = page => page.changes.map(version);
export const deleted = (prefix, text, offset, limit) =>
  api('deleted', { prefix, text, offset, limit, hide_internal: true }).then(page => ({
    ...page,
    changes: changes(page),
  }));
export const rare = (limit = 20) => api('rare', { limit }).then(changes);

export const revisionAt = time => api('revision', { at: time }).then(r => r.revision);
export const timeOf = revision => api('revision', { of: revision }).then(r => r.time);

export const entry = kv =>
  kv && {
    key: fromBase64(kv.key),
    value: fromBase64(kv.value),
    revision: Number(kv.mod_revision),
    create_revision: Number(kv.create_revision),
    version: Number(kv.version),
    lease: kv.lease ? hexadecimal(kv.lease) : '',
  };

/** Ids are decimal numbers in etcd's API and hexadecimal elsewhere. Those of leases have a sign. */
export const hexadecimal = id => BigInt.asUintN(64, BigInt(id)).toString(16);
export const memberNumber = id => BigInt('0x' + id).toString();

/** The complete value of a key at a revision, or null if it did not exist. */
export const read = (key, revision) =>
  v3('kv/range', { key: toBase64(key), ...(revision && { revision: String(revision) }) }).then(
    r => entry(r.kvs?.[0]) ?? null,
  );

// ---- Changes

const RETRY_MS = 500;
const RETRY_FOR_MS = 8000;

/**
 * Runs a transaction, again if its outcome is unknown: after a lost connection
 * or a change of the leader. Its comparisons must fail once it has succeeded.
 */
export async function transact(request) {
  const start = now();
  for (let repeated = false; ; repeated = true) {
    try {
      const r = await v3('kv/txn', request);
      return { done: !!r.succeeded, revision: Number(r.header.revision), responses: r.responses ?? [], repeated };
    } catch (error) {
      if (!(error instanceof RequestError) || !error.uncertain || now() - start > RETRY_FOR_MS) throw error;
      await new Promise(resolve => setTimeout(resolve, RETRY_MS));
    }
  }
}

const unchanged = (key, revision) => ({
  key: toBase64(key),
  target: 'MOD',
  result: 'EQUAL',
  mod_revision: String(revision),
});
// An existing key keeps its lease.
const putOrDelete = (key, value, revision) =>
  value === null
    ? { request_delete_range: { key: toBase64(key) } }
    : { request_put: { key: toBase64(key), value: toBase64(value), ignore_lease: revision > 0 } };

// The last write of a key whose outcome is unknown: {value, revision}. It may still succeed.
const unanswered = new Map();
const valueOf = entry => entry?.value ?? null;

/** Whether an entry comes from a write of this page that never got an answer. */
export const isOwnChange = (key, entry) => unanswered.get(key)?.value === valueOf(entry);

/**
 * Writes a key, or deletes it if value is null, provided that it still has the
 * revision that was read; 0 if it did not exist. Returns {done, revision}, and
 * the current entry if another client had changed it.
 */
export async function write(key, value, revision) {
  const earlier = unanswered.get(key);
  let result;
  try {
    result = await transact({
      compare: [unchanged(key, revision)],
      success: [putOrDelete(key, value, revision)],
      failure: [{ request_range: { key: toBase64(key) } }],
    });
  } catch (error) {
    if (error.uncertain) unanswered.set(key, { value, revision });
    throw error;
  }
  unanswered.delete(key);
  if (result.done) return result;
  const current = entry(result.responses[0]?.response_range?.kvs?.[0]) ?? null;
  const latest = current?.revision ?? 0;
  const succeeded = earlier?.revision === revision && earlier.value === valueOf(current);
  if (valueOf(current) === value && (result.repeated || succeeded)) return { done: true, revision: latest };
  return succeeded ? write(key, value, latest) : { done: false, current };
}

/** All keys that begin with a prefix. */
export const rangeOf = prefix => ({ key: prefix === '' ? 'AA==' : toBase64(prefix), range_end: endOf(prefix) });

/** Whether a key exists. */
export const exists = key =>
  v3('kv/range', { key: toBase64(key), count_only: true }).then(r => Number(r.count ?? 0) > 0);

// ---- Watching

const CATCH_UP_MAX = 500;

/**
 * Calls onEvents with the changes below a prefix from a revision on, until the
 * returned function is called. After a lost connection it continues where it
 * was. While the page is hidden it rests, and then skips all but the last
 * changes: browsers allow few connections, which the pages of all tabs share.
 * An event has its key, revision and type at once; value() and previous()
 * decode the rest only if it is shown.
 */
export function watch(prefix, from, onEvents, onState) {
  const stop = new AbortController();
  let next = from;
  let connection;
  const hide = () => document.hidden && connection.abort();
  addEventListener('visibilitychange', hide);
  stop.signal.addEventListener('abort', () => {
    removeEventListener('visibilitychange', hide);
    connection.abort();
  });
  (async () => {
    while (!stop.signal.aborted) {
      connection = new AbortController();
      if (document.hidden) {
        await new Promise(resolve => addEventListener('visibilitychange', resolve, { once: true }));
        next = Math.max(next, shared.cluster.revision - CATCH_UP_MAX);
        continue;
      }
      try {
        await stream(prefix, next, connection.signal, result => {
          if (result.compact_revision) next = Number(result.compact_revision);
          if (result.canceled && !result.compact_revision) throw cancellation(result.cancel_reason);
          if (result.header?.revision) next = Math.max(next, Number(result.header.revision) + 1);
          onState(null);
          if (result.events) onEvents(result.events.map(event));
        });
      } catch (error) {
        if (connection.signal.aborted) continue;
        onState(error);
        if (error.denied) return;
      }
      await new Promise(resolve => setTimeout(resolve, 1000));
    }
  })();
  return () => stop.abort();
}

/** A watch that lacks a permission ends. One that lacks only a session is repeated. */
const cancellation = reason => new RequestError(reason, /auth token|user name is empty/.test(reason) ? 16 : 7);

const stream = (prefix, from, signal, receive) => {
  const request = { ...rangeOf(prefix), start_revision: String(from), prev_kv: true };
  return results('watch', { create_request: request }, signal, receive);
};

function event({ type, kv, prev_kv: before }) {
  return {
    key: fromBase64(kv.key),
    revision: Number(kv.mod_revision),
    lease: kv.lease ?? before?.lease ?? '',
    type: type === 'DELETE' ? 'deleted' : kv.create_revision === kv.mod_revision ? 'created' : 'changed',
    value: type === 'DELETE' ? () => null : () => fromBase64(kv.value),
    previous: () => (before ? fromBase64(before.value) : null),
  };
}
