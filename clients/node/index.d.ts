/// <reference types="node" />
/// <reference lib="esnext.disposable" />

/** A value or job. Text is sent as UTF-8. */
export type Data = string | Uint8Array;

/** The parameters of a request. An array repeats its parameter, and `undefined` omits it. */
export type Query = Record<string, string | number | boolean | readonly string[] | undefined>;

/** Throws a {@link LostError} when the work under a lock or claim must stop. Call it every 2 s, or every fifth of a shorter TTL. */
export type Check = () => void;

/** The {@link Check} of a job. */
export interface Claim {
  (): void;
  /** The number of the job. */
  readonly id: number;
  /** Counts from 1. */
  readonly attempt: number;
}

/** A value, and the revision of its last change. */
export interface Entry<T = string> {
  readonly value: T;
  readonly revision: number;
}

/** The values of a folder, by their keys without the prefix. */
export interface Folder {
  keys: Record<string, string>;
  /** Those whose name or value is not UTF-8. */
  binary: Record<string, Buffer>;
}

/** Receives the failures of background work. */
export interface Logger {
  /** Receives outages, and the failures of callbacks with their stack traces. */
  warn(message: string): void;
  /** Receives the server's rejections, such as a missing grant. Default: `warn`. */
  error?(message: string): void;
}

/**
 * Puts a version of a folder into use. `keys` has the values by their keys without the prefix, and `binary` has the
 * others, whose name or value is not UTF-8.
 */
export type Apply = (keys: Record<string, string>, binary: Record<string, Buffer>) => unknown;

export interface ClientOptions {
  /** The CA certificates for an `https` URL, in PEM format. Default: those of Node, and `NODE_EXTRA_CA_CERTS`. */
  ca?: string | Buffer;
  /** A client certificate, in PEM format. It requires `key`. */
  cert?: string | Buffer;
  /** The private key of `cert`, in PEM format. */
  key?: string | Buffer;
  /** Default: `console`. */
  logger?: Logger;
}

export interface Abortable {
  /** Rejects the call with the signal's reason. A write gets no further attempt, but may have been applied. */
  signal?: AbortSignal;
}

export interface CallOptions extends Abortable {
  body?: Data;
  /** The seconds for which the request is repeated. Default: 30. */
  retryFor?: number;
}

export interface WriteOptions extends Abortable {
  /**
   * The revision that the key must have, or 0 if it must not exist. Otherwise the write is rejected with a
   * {@link ConflictError}, or with a plain {@link RejectedError} if it also has a fence. An explicit `undefined` is an error.
   */
  ifRevision?: number;
}

export interface PutOptions extends WriteOptions {
  /** The seconds after which the key expires, unless it is written again. */
  ttl?: number;
  /** The fence of a lock. If that is no longer held, the write is rejected with status 412. It excludes `ttl`. */
  fence?: string;
}

/** A job for {@link Client.enqueueAll}. */
export interface Job extends Omit<EnqueueOptions, 'signal' | 'id'> {
  body: Data;
  /** As in {@link EnqueueOptions}. null is the same as no ID. */
  id?: string | null;
}

/** The result for one job of {@link Client.enqueueAll}. */
export interface Enqueued {
  /** An uncertain job may have been added, and a refused one was not. */
  status: 'added' | 'duplicate' | 'refused' | 'uncertain';
  /** The number of the job, or of the one that it duplicates. */
  id?: number;
  /** Why it is refused or uncertain. */
  error?: string;
}

export interface EnqueueOptions extends Abortable {
  /** The seconds before a worker can take the job. */
  delay?: number;
  /** The attempts after which the job is dead. Default: 18. */
  attempts?: number;
  /** A deduplication ID. For ten minutes, the queue adds no other job with it. */
  id?: string;
}

export interface LockOptions extends Abortable {
  /** The whole seconds, from 2 to 86400, after which the lock of a lost holder expires. Default: 10. */
  ttl?: number;
  /** The seconds after which the call rejects with a {@link BusyError}. It may be 0. Default: unlimited. */
  wait?: number;
  /**
   * The least seconds for which the lock is held. After a shorter action, the call waits for them, even if that has failed. The
   * signal and `close` free the lock early. Default: 0.
   */
  minHold?: number;
}

export interface WorkOptions {
  /** The whole seconds, from 2 to 86400, after which the job of a lost worker is delivered again. Default: 10. */
  ttl?: number;
  /**
   * The seconds after which `check` throws. If the handler has not ended 3 s later, the attempt fails, and the worker continues
   * without it. Default: unlimited.
   */
  timeout?: number;
  /** The seconds for which {@link Client.close} lets a running job continue. The client remains usable meanwhile. Default: 0. */
  finishWait?: number;
}

export interface FollowOptions {
  /** The tags by which a stage of a rollout can select the machine. */
  tags?: readonly string[];
}

export interface RegisterOptions {
  /** The tags of the instance. */
  tags?: readonly string[];
  /** The instance's share of the traffic, from 1 to 65535. Default: 100. */
  weight?: number;
  /** Texts for the service's clients. */
  meta?: Readonly<Record<string, string>>;
  /**
   * Runs every second, and may be asynchronous. It fails if it throws, returns `false`, or takes 1.5 s. The instance gets traffic
   * once it passes. Afterwards, two consecutive results change that.
   */
  health?: () => unknown;
}

/** A registered instance. */
export interface Registration extends AsyncDisposable {
  /**
   * Withdraws the instance, unless another process has registered it too. Await it before the program stops serving. A failure is
   * logged, and the instance then expires.
   */
  close(): Promise<void>;
}

export interface ResolveOptions extends Abortable {
  /** Only the instances that have all these tags. */
  tags?: readonly string[];
}

/** A successful response. */
export interface Response {
  readonly body: Buffer;
  /** The body as UTF-8. It throws a `TypeError` for other bytes. */
  readonly text: string;
  readonly headers: Headers;
}

/**
 * A client of kvorum's HTTP API. One is enough for a process.
 *
 * Requests are repeated for 30 s while the cluster is unavailable, and then reject with an {@link UnavailableError}.
 * Other failures are a {@link RejectedError}. The event loop sends all renewals, so the application must not block it.
 *
 * An unknown option or a surplus argument is a `TypeError`. So is a value that is not UTF-8, and such a job fails, unless the call has
 * the option `binary`.
 *
 * The promise of a callback is awaited, and a generator is refused. Invalid arguments of `follow`, `register`, `lock` and `work`
 * are a `TypeError` or `RangeError` of the call. Background work repeats a request that the server rejects, and logs an error.
 */
export class Client implements AsyncDisposable {
  /**
   * @param url The address of a local proxy, which fails over between the members.
   * @param user `NAME:PASSWORD`, if authentication is enabled.
   */
  constructor(url: string | URL, user?: string, options?: ClientOptions);

  /**
   * Sends any request to a path below `/api/v1/`. All attempts have the same idempotency key, so a put, delete, enqueue
   * or take has one effect.
   */
  call(method: string, path: string, query?: Query, options?: CallOptions): Promise<Response>;

  /** Returns the value of a key as text, or `undefined` if it does not exist. */
  get(key: string, options?: Abortable & { binary?: false }): Promise<string | undefined>;
  /** Returns the bytes of a key, or `undefined` if it does not exist. */
  get(key: string, options: Abortable & { binary: true }): Promise<Buffer | undefined>;

  /** Returns the text of a key with its revision, for a compare-and-swap, or `undefined` if it does not exist. */
  entry(key: string, options?: Abortable & { binary?: false }): Promise<Entry | undefined>;
  /** Returns the bytes of a key with its revision, or `undefined` if it does not exist. */
  entry(key: string, options: Abortable & { binary: true }): Promise<Entry<Buffer> | undefined>;

  /** Returns the keys below a prefix, which ends with a slash, at one revision. */
  getFolder(prefix: string, options?: Abortable): Promise<Folder>;

  /**
   * Passes a folder to `apply`, now and after its changes, until {@link close}. It needs only the permission to read the folder.
   *
   * It resolves or rejects with the first call of `apply`. During an outage it waits for that, unless the signal aborts. Later calls
   * are repeated every 5 s while they fail. Several changes may arrive in one call. Unlike {@link follow}, it has no cache, and
   * receives a release only after its rollout.
   */
  subscribe(prefix: string, apply: Apply, options?: Abortable): Promise<void>;

  /** Writes a key, and returns the revision. */
  put(key: string, value: Data, options?: PutOptions): Promise<number>;

  /** Deletes a key, and returns whether it existed. */
  delete(key: string, options?: WriteOptions): Promise<boolean>;

  /** Adds a job, and returns its number. */
  enqueue(queue: string, job: Data, options?: EnqueueOptions): Promise<number>;

  /**
   * Adds any number of jobs in their order, many in each request, and returns a result for each. The call is not atomic. If any
   * job is refused or uncertain, it rejects with an {@link EnqueueError}, whose results say which.
   */
  enqueueAll(queue: string, jobs: Iterable<Data | Job>): Promise<Enqueued[]>;

  /**
   * Deletes a waiting or delayed job by the number from {@link enqueue}. Returns false if there is no such job, as after it has
   * finished. If a worker has claimed the job, or if it is dead, it rejects with a {@link RejectedError} with status 409. After an
   * {@link UnavailableError}, the job may have been canceled.
   */
  cancelJob(queue: string, number: number, options?: Abortable): Promise<boolean>;

  /**
   * Passes each version of a folder to `apply` until {@link close}, and takes part in its rollouts. Resolves once a
   * version is in use.
   *
   * Both functions may be asynchronous, and together must take less than 5 s. An error from either, or `false` from
   * `health`, reports a failure, which ends a rollout.
   *
   * @param prefix The folder, which ends with a slash.
   * @param machine The name in reports. The processes of one host may share it, and then appear as one machine.
   * @param cache A file from which the process starts if the cluster is unavailable for 2 s. Those processes may share it too.
   * @param health Runs after each change, which may be before `follow` resolves. It then runs every second while the
   *   change is a candidate, or until it passes.
   */
  follow(prefix: string, machine: string, cache: string, apply: Apply, health?: () => unknown, options?: FollowOptions): Promise<void>;

  /**
   * Keeps an instance with the address `HOST:PORT` registered until the result or the client is closed. If several processes of one
   * host register it, the last one withdraws it.
   */
  register(service: string, instance: string, addr: string, options?: RegisterOptions): Registration;

  /**
   * Returns the addresses of a service's healthy instances, or the last known ones during an outage.
   *
   * Only the first call for a service and its tags waits or fails. The client then keeps the list current until {@link close},
   * which does not keep the process running.
   */
  resolve(service: string, options?: ResolveOptions): Promise<string[]>;

  /**
   * Waits for a lock, holds it while `action` runs, and returns the result of that. Pass the fence to {@link put}.
   *
   * The signal and {@link close} end the wait. Afterwards they make `check` throw, as the end of `action` does.
   *
   * If the lock was lost, the call rejects with a {@link LostError} even if `action` succeeds. A lock is not reentrant: a nested
   * call waits for the outer one.
   */
  lock<T>(name: string, action: (fence: string, check: Check) => T | Promise<T>, options?: LockOptions): Promise<T>;

  /**
   * Waits for the leadership of an election, and resigns after `action`. It is a {@link lock} with a value that {@link leader} returns
   * to others, such as an address. It also waits for a cluster that is unavailable from the start.
   */
  campaign<T>(name: string, value: string, action: (fence: string, check: Check) => T | Promise<T>, options?: LockOptions): Promise<T>;

  /** Returns the value of the leader of an election, or `undefined` if it has none. */
  leader(name: string, options?: Abortable): Promise<string | undefined>;

  /**
   * Passes one job at a time to `handle` until {@link close}. The job is acknowledged when `handle` resolves. After an
   * error, the job is retried and the worker continues. It pauses between jobs while they keep failing and other workers succeed.
   *
   * A {@link PermanentError} makes the job dead at once, and a {@link RetryError} sets the delay of the retry.
   */
  work(queue: string, handle: (job: string, check: Claim) => unknown, options?: WorkOptions & { binary?: false }): void;
  /** Passes the bytes of each job. */
  work(queue: string, handle: (job: Buffer, check: Claim) => unknown, options: WorkOptions & { binary: true }): void;

  /**
   * Interrupts jobs, and withdraws registrations and reports. It waits up to 10 s for that, after the `finishWait` of running jobs.
   *
   * Afterwards, requests are no longer repeated, and new locks and background work fail with a {@link ClosedError}.
   * An exit with the code 0 also withdraws the reports. A rollout treats any other exit as a crash, so do not call this
   * method after a failure.
   */
  close(): Promise<void>;

  /** Calls {@link close}. */
  [Symbol.asyncDispose](): Promise<void>;
}

/** A failed request. */
export class KvorumError extends Error {
  /** The HTTP status, if there was a response. */
  readonly status: number | undefined;
  /** The fields of the server's error, such as `code` and `field`. */
  readonly details: Record<string, unknown>;
}

/** The retries of a request have ended without its outcome. A write may have been applied. */
export class UnavailableError extends KvorumError {
  readonly name: 'UnavailableError';
}

/** The server rejected a request, for example for a missing permission. A write was not applied. */
export class RejectedError extends KvorumError {
  readonly name: 'RejectedError';
}

/** Others have held a lock for the whole wait. */
export class BusyError extends RejectedError {
  readonly status: 409;
}

/** A key does not have the revision of `ifRevision`. */
export class ConflictError extends RejectedError {
  readonly status: 412;
}

/** Some jobs of {@link Client.enqueueAll} are refused or uncertain. */
export class EnqueueError extends KvorumError {
  readonly name: 'EnqueueError';
  /** One for each job. */
  readonly results: Enqueued[];
}

/** The work under a lock or claim must stop, because it may expire, has ended, or the client is closing. */
export class LostError extends Error {
  readonly name: 'LostError';
}

/** A handler throws it if no further attempt can succeed. The job is dead at once. */
export class PermanentError extends Error {
  readonly name: 'PermanentError';
}

/** A handler throws it to replace the backoff before the next attempt. The attempt counts. */
export class RetryError extends Error {
  constructor(message: string, options: { delay: number; cause?: unknown });
  readonly name: 'RetryError';
  /** The seconds before the next attempt. More than 30 days count as 30 days. */
  readonly delay: number;
}

/** The client is closed. */
export class ClosedError extends Error {
  readonly name: 'ClosedError';
}
