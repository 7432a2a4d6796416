// Requests to the member that serves this page, and the state that all pages share.

import { endOf, toBase64 } from './bytes.js';
import { useEffect, useReducer, useRef, useState } from './preact.js';

const TIMEOUT_MS = 15e3;

/** An answer with an error. code is that of gRPC, or null if no answer arrived. */
export class RequestError extends Error {
  constructor(message, code, status, grants = []) {
    super(message);
    this.code = code;
    this.status = status;
    this.grants = grants; // commands that grant a missing permission
  }
  /** Whether the user lacks a permission. */
  get denied() {
    return this.code === 7;
  }
  /** Whether the request may have been executed, or may still be. */
  get uncertain() {
    return this.code === null || [1, 4, 14].includes(this.code);
  }
}

// The clock of the server, which may differ from the browser's.
let clockOffset = 0;
export const now = () => Date.now() + clockOffset;

/** Pages of other origins cannot send this header, so only with it does the member accept the cookie. */
export const ownHeader = { 'Kvorum-Console': '1' };

/** The console also shows keys while there is no quorum. */
const allowsStale = { 'Kvorum-Current': 'false' };

/** Sends a request, with a JSON body if there is one, and returns the response. */
export async function send(path, { method, body, signal = AbortSignal.timeout(TIMEOUT_MS) } = {}) {
  let response;
  try {
    response = await fetch(path, {
      method: method ?? (body ? 'POST' : 'GET'),
      body: body && JSON.stringify(body),
      signal,
      headers: { ...ownHeader, ...allowsStale, ...(body && { 'Content-Type': 'application/json' }) },
    });
  } catch (error) {
    throw new RequestError(
      error.name === 'TimeoutError' ? 'The request timed out.' : 'The member is not responding.',
      null,
      0,
    );
  }
  const date = Date.parse(response.headers.get('Date'));
  if (date && Math.abs(date - now()) > 2000) clockOffset = date - Date.now(); // the header has whole seconds
  if (response.ok) return response;

  const text = await response.text();
  let error = {};
  try {
    error = JSON.parse(text);
  } catch {
    /* not from the API */
  }
  const failure = new RequestError(
    error.message ?? error.error ?? (text.trim() || `status ${response.status}`),
    error.code ?? 2,
    response.status,
    error.grants,
  );
  failure.field = error.field; // the invalid parameter
  if (isSignedOut(failure)) endSession();
  throw failure;
}

const isSignedOut = e => e.status === 401 || e.code === 16 || /user name is empty/.test(e.message);

export const get = async (path, options) => (await send(path, options)).json();

/** A request to /api/v1. Parameters without a value are left out. */
export function api(name, parameters = {}, options) {
  const query = Object.entries(parameters)
    .filter(([, v]) => v !== undefined && v !== null && v !== '')
    .map(([k, v]) => `${k}=${typeof v === 'string' ? escapeQuery(v) : v}`);
  return get(`/api/v1/${name}${query.length ? '?' + query.join('&') : ''}`, options);
}

/** What happened to the cluster. The names of members may have become known only afterwards. */
export async function events() {
  const named = text => shared.cluster.members.reduce((t, m) => (m.name ? t.replaceAll(m.id, m.name) : t), text);
  // Scripts match on the stored titles, so those keep their wording.
  const reworded = title =>
    title.replace(/ does not answer$/, ' is unreachable').replace(/ answers again$/, ' is reachable again');
  return (await api('events')).events.map(e => ({ ...e, title: reworded(named(e.title)), text: named(e.text) }));
}

/** Every byte that is not a letter or digit as %XX, also of keys that are not UTF-8. */
const escapeQuery = text =>
  /^[\w./:-]*$/.test(text)
    ? text
    : Array.from(atob(toBase64(text)), c =>
        /[\w./:-]/.test(c) ? c : '%' + c.charCodeAt(0).toString(16).padStart(2, '0'),
      ).join('');

/** A request to etcd's JSON API. */
export const v3 = (name, body = {}, options) => get(`/v3/${name}`, { ...options, body });

/** Calls receive with each result of a request to etcd's JSON API that has many. */
export async function results(name, body, signal, receive) {
  const response = await send(`/v3/${name}`, { signal, body });
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
  let parts = []; // of a line that is not complete
  for (;;) {
    const { done, value } = await reader.read();
    if (done) return;
    const lines = value.split('\n');
    parts.push(lines[0]);
    for (const line of lines.slice(1)) {
      const text = parts.join('');
      parts = [line];
      if (!text.trim()) continue;
      const message = JSON.parse(text);
      if (message.error) throw new RequestError(message.error.message, message.error.grpc_code ?? message.error.code);
      receive(message.result);
    }
  }
}

// ---- Shared state. lostAt is the time of the last answer if the member has
// stopped answering; changes counts the polls with new revisions.

export let shared = { cluster: null, session: null, lostAt: null, rights: [], changes: 0 };
const subscribers = new Set();

export function setShared(change) {
  shared = { ...shared, ...change };
  subscribers.forEach(notify => notify());
}

export function useShared() {
  const [, render] = useReducer(n => n + 1, 0);
  const rendered = shared;
  useEffect(() => {
    subscribers.add(render);
    if (shared !== rendered) render(); // it has changed before this effect ran
    return () => subscribers.delete(render);
  }, []);
  return shared;
}

const POLL_MS = 2000;
const POLL_HIDDEN_MS = 15e3;
let timer;
let answeredAt = 0;
let settled = Infinity; // settled: the newest revision one poll ago

/** Whether a revision was made since the last poll but one. */
export const isRecent = revision => revision > settled;

/** Reads the state of the cluster now, and from now on every two seconds. */
export async function poll() {
  clearTimeout(timer);
  try {
    await followSession();
    if (!shared.session.auth || shared.session.user) {
      const cluster = await api('cluster');
      cluster.name ??= 'kvorum';
      answeredAt = now();
      const last = shared.cluster?.revision ?? cluster.revision;
      const moved = cluster.revision !== last;
      setShared({ cluster, lostAt: null, changes: shared.changes + (moved || last !== settled ? 1 : 0) });
      settled = last;
    }
  } catch (error) {
    if (error.code === null) setShared({ lostAt: answeredAt || now() });
    else setShared({ lostAt: null, problem: error.message });
  }
  clearTimeout(timer);
  timer = setTimeout(poll, document.hidden ? POLL_HIDDEN_MS : POLL_MS);
}
addEventListener('visibilitychange', () => !document.hidden && poll());

// ---- Sessions and rights. The server decides; the console only disables what would be refused.

function endSession() {
  const { user, over, last } = shared.session ?? {};
  setShared({ session: { ...shared.session, auth: true, user: '', over: over || !!user, last: user || last } });
}

const interrupted = new Set();

/** If a load has failed for lack of a session, calls again after the next login. */
export function repeatAfterLogin(error, again) {
  if (isSignedOut(error)) interrupted.add(again);
}

/** If a role cannot be read, the session gets no revision, so that the next poll tries again. */
async function loadSession(session) {
  const before = shared.session;
  const roles = session.auth && session.user && !session.roles.includes('root') ? session.roles : [];
  const loaded = await Promise.allSettled(roles.map(rightsOf));
  if (shared.session?.user !== before?.user) return; // a login or its end was faster
  const isComplete = loaded.every(({ reason }) => !reason?.uncertain);
  const keepsRights = !isComplete && before?.user === session.user;
  setShared({
    session: { ...session, auth_revision: isComplete ? session.auth_revision : -1 },
    rights: keepsRights ? shared.rights : loaded.flatMap(({ value }) => value ?? []),
  });
  if (session.auth && !session.user) return;
  const loads = [...interrupted];
  interrupted.clear();
  loads.forEach(again => again());
}

let reloading = null;

/** Notices that a session has ended, that permissions have changed, or that authentication was switched. */
async function followSession() {
  const known = shared.session;
  const session = await api('session');
  if (shared.session !== known) return;
  if (!known) return loadSession(session);
  if (session.auth && !session.user) {
    if (known.user || !known.auth) endSession();
  } else if (['auth', 'user', 'auth_revision'].some(name => session[name] !== known[name])) {
    // Reading roles needs a quorum, for which the poll must not wait.
    reloading ??= loadSession(session).finally(() => (reloading = null));
  }
}

/** The rights of a role: {read, write, from, to}. The bounds have one character for each byte. */
export async function rightsOf(role) {
  const { perm = [] } = await v3('auth/role/get', { role });
  return perm.map(p => ({
    read: p.permType !== 'WRITE',
    write: p.permType === 'WRITE' || p.permType === 'READWRITE',
    from: atob(p.key ?? ''),
    to: atob(p.range_end ?? ''),
  }));
}

export async function signIn(name, password) {
  await loadSession(await api('session', {}, { body: { name, password } }));
  return poll();
}

/** Ends the session. The page starts anew, so that nothing of this user is left in it. */
export async function signOut() {
  const { user } = shared.session;
  await api('session', {}, { method: 'DELETE' });
  if (user && (await api('session')).user === user)
    throw new Error(`Your client certificate signs you in as ${user}. To sign out, remove it from the browser.`);
  sessionStorage.clear();
  location.reload();
}

/** Whether a right covers a key. */
export const covers = ({ from, to }, key) => {
  const k = atob(toBase64(key));
  return to === '' ? k === from : k >= from && (to === '\0' || k < to);
};
export const isAdmin = () => !shared.session?.auth || !!shared.session.roles?.includes('root');
export const isReadOnly = () => shared.session?.console === 'readonly';
export const mayWrite = key => !isReadOnly() && (isAdmin() || shared.rights.some(r => r.write && covers(r, key)));
export const mayBackUp = () => isAdmin() || !!shared.session.roles?.includes('system:backup');

/** Whether the user may write any key with a prefix. */
export function mayWriteBelow(prefix) {
  const [start, end] = [atob(toBase64(prefix)), atob(endOf(prefix))];
  const overlaps = r => covers(r, prefix) || (r.from >= start && (end === '\0' || r.from < end));
  return !isReadOnly() && (isAdmin() || shared.rights.some(r => r.write && overlaps(r)));
}
export const mayManage = () => !isReadOnly() && isAdmin();

/** An error in words, with what it means for the change that caused it. */
export function explain(error) {
  const user = shared.session?.user;
  if (error instanceof TypeError || error instanceof ReferenceError) console.error(error); // a bug of the console
  if (error.denied) return `${user || 'This user'} does not have permission to do this. Nothing was changed.`;
  if (/space exceeded/.test(error.message))
    return 'The store is out of space: nothing was changed. Deletions still work.';
  if (/request is too large/.test(error.message))
    return 'The request is larger than the server accepts (--max-request-bytes). Nothing was changed.';
  if (isSignedOut(error)) return 'Sign in again. Nothing was changed.';
  if (error.uncertain) {
    return shared.cluster && shared.cluster.answering < shared.cluster.needed
      ? 'No quorum. Your text is still here; save it again when a member is back. It will not be written twice.'
      : error.message.replace(/^etcdserver: /, '').replace(/\.?$/, '.') +
          ' Your text is still here; save it again. It will not be written twice.';
  }
  return error.message.replace(/^etcdserver: /, '');
}

// ---- Hooks

/**
 * The result of load, which runs again when a dependency changes, but never
 * twice at the same time. The last value stays while a new one is loaded.
 */
export function useResult(load, dependencies) {
  const [result, setResult] = useState({ value: undefined, error: null });
  const job = useRef({ mounted: true }).current;
  job.load = load;
  const run = async () => {
    if (job.running) {
      job.again = true;
      return;
    }
    job.running = true;
    do {
      job.again = false;
      try {
        const value = await job.load();
        if (job.mounted) setResult({ value, error: null });
      } catch (error) {
        if (!(error instanceof RequestError)) console.error(error);
        if (job.mounted) setResult(old => ({ value: old.value, error }));
        repeatAfterLogin(error, (job.repeat ??= () => job.mounted && run()));
      }
    } while (job.again && job.mounted);
    job.running = false;
  };
  useEffect(() => {
    run();
  }, dependencies);
  useEffect(
    () => () => {
      job.mounted = false;
    },
    [],
  );
  return { ...result, reload: run };
}

/**
 * A dependency for what depends on keys: it changes when there are new revisions,
 * and once more afterwards, when the server knows their times.
 */
export const useChanges = () => useShared().changes;
