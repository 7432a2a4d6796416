/// <reference types="node" />
/// <reference lib="esnext.disposable" />

/** A value or job. Text is sent as UTF-8. */
export type Data = string | Uint8Array;

/** The parameters of a request. An array repeats its parameter, and `undefined` omits it. */
export type Query = Record<string, string | number | boolean | readonly string[] | undefined>;

/** Throws a {@link LostError} when the work under a lock or claim must stop. Call it at least every 2 s. */
export type Check = () => void;

/**
 * Puts a version of a folder into use. `keys` has the values by their keys without the prefix, and `binary` has the
 * others, whose name or value is not UTF-8.
 */
export type Apply = (keys: Record<string, string>, binary: Record<string, Buffer>) => unknown;

export interface ClientOptions {
  /** The CA certificates for an `https` URL, in PEM format. Default: those of Node, and `NODE_EXTRA_CA_CERTS`. */
  ca?: string | Buffer;
  /** Receives the failures of background work. Default: `console`. */
  logger?: { warn(message: string): void };
}

export interface Abortable {
  /** Rejects the call with the signal's reason. A write may have been applied. */
  signal?: AbortSignal;
}

export interface CallOptions extends Abortable {
  body?: Data;
  /** The seconds for which the request is repeated. Default: 30. */
  retryFor?: number;
}

export interface PutOptions extends Abortable {
  /** The seconds after which the key expires, unless it is written again. */
  ttl?: number;
  /** The fence of a lock. If that is no longer held, the write is rejected with status 412. It excludes `ttl`. */
  fence?: string;
}

export interface EnqueueOptions extends Abortable {
  /** The seconds before a worker can take the job. */
  delay?: number;
  /** The attempts after which the job is dead. Default: 5. */
  attempts?: number;
  /** A deduplication ID. For ten minutes, the queue adds no other job with it. */
  id?: string;
}

/** A successful response. */
export interface Response {
  readonly body: Buffer;
  /** The body as UTF-8. */
  readonly text: string;
  readonly headers: Headers;
}

/**
 * A client of kvorum's HTTP API. One is enough for a process.
 *
 * Requests are repeated for 30 s while the cluster is unavailable, and then reject with an {@link UnavailableError}.
 * Other failures are a {@link RejectedError}. The event loop sends all renewals, so the application must not block it.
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

  /** Writes a key, and returns the revision. */
  put(key: string, value: Data, options?: PutOptions): Promise<number>;

  /** Deletes a key, and returns whether it existed. */
  delete(key: string, options?: Abortable): Promise<boolean>;

  /** Adds a job, and returns its number. */
  enqueue(queue: string, job: Data, options?: EnqueueOptions): Promise<number>;

  /**
   * Passes each version of a folder to `apply` until {@link close}, and takes part in its rollouts. Resolves once a
   * version is in use.
   *
   * Both functions may be asynchronous, and together must take less than 5 s. An error from either reports a failure,
   * which ends a rollout.
   *
   * @param prefix The folder, which ends with a slash.
   * @param machine The name of this process in reports. No other process may use it.
   * @param cache A file of this process, from which it starts during an outage.
   * @param health Runs after each change, which may be before `follow` resolves. It then runs every second while the
   *   change is a candidate, or until it passes.
   */
  follow(prefix: string, machine: string, cache: string, apply: Apply, health?: () => unknown): Promise<void>;

  /** Keeps an instance with the address `HOST:PORT` registered until {@link close}. */
  register(service: string, instance: string, addr: string): void;

  /**
   * Returns the addresses of a service's healthy instances, or the last known ones during an outage.
   *
   * Only the first call for a service waits or fails. The client then keeps the list current until {@link close}, which
   * does not keep the process running.
   */
  resolve(service: string, options?: Abortable): Promise<string[]>;

  /**
   * Waits for a lock, holds it while `action` runs, and returns the result of that. Pass the fence to {@link put}.
   *
   * The signal and {@link close} end the wait. Afterwards they make `check` throw.
   */
  lock<T>(name: string, action: (fence: string, check: Check) => T | Promise<T>, options?: Abortable): Promise<T>;

  /**
   * Passes one job at a time to `handle` until {@link close}. The job is acknowledged when `handle` resolves. After an
   * error, the job is retried and the worker continues.
   */
  work(queue: string, handle: (job: string, check: Check) => unknown, options?: { binary?: false }): void;
  /** Passes the bytes of each job. */
  work(queue: string, handle: (job: Buffer, check: Check) => unknown, options: { binary: true }): void;

  /**
   * Interrupts jobs, and withdraws registrations and reports. It waits up to 10 s for that.
   *
   * Call it before an orderly exit, but not after a failure: a rollout treats any other exit as a crash. Afterwards,
   * requests are no longer repeated, and new locks and background work fail with a {@link ClosedError}.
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

/** The cluster did not serve a request within the time for retries. A write may have been applied. */
export class UnavailableError extends KvorumError {
  readonly name: 'UnavailableError';
}

/** The server rejected a request, for example for a missing permission. The client does not repeat it. */
export class RejectedError extends KvorumError {
  readonly name: 'RejectedError';
}

/** The work under a lock or claim must stop, because it may expire, has ended, or the client is closing. */
export class LostError extends Error {
  readonly name: 'LostError';
}

/** The client is closed. */
export class ClosedError extends Error {
  readonly name: 'ClosedError';
}
