// A client of kvorum's HTTP API, to copy into your program. Connect it to a local proxy, which fails over for it.
import { randomUUID } from 'node:crypto';
import { readFile, rename, writeFile } from 'node:fs/promises';
import { setTimeout as sleep } from 'node:timers/promises';

const ttl = 10; // seconds until a registration, lock or claim expires
const wait = 5; // seconds that a long poll waits, and therefore delays close()
const now = () => performance.now() / 1000;

/** @typedef {Record<string, string | number | boolean>} Query */
/** @typedef {{version: string, candidate: boolean, keys: Record<string, string>}} Content */

export class Client {
  #url;
  #closing = false;
  /** @type {Record<string, string>} */ #login;
  /** @type {Promise<void>[]} */ #loops = [];
  /** @type {Map<string, string[]>} */ #addresses = new Map();

  /** @param {string} url @param {string} [user] NAME:PASSWORD */
  constructor(url, user) {
    this.#url = url;
    this.#login = user ? { Authorization: `Basic ${Buffer.from(user).toString('base64')}` } : {};
  }

  /**
   * Sends a request. All attempts have the same idempotency key, so a put, delete or enqueue takes effect once.
   * An error has the property status if there was a response.
   * @param {string} method @param {string} path @param {Query} query @param {{body?: string, retryFor?: number}} options
   * @returns {Promise<{text: string, headers: Headers}>}
   */
  async call(method, path, query = {}, { body, retryFor = 30 } = {}) {
    const url = new URL(`${this.#url}/api/v1/${path}`);
    for (const [name, value] of Object.entries(query)) url.searchParams.set(name, String(value));
    const headers = { ...this.#login, 'Idempotency-Key': randomUUID() };
    for (const deadline = now() + retryFor; ; await sleep(500)) {
      try {
        const signal = AbortSignal.timeout((Number(query.wait ?? 0) + 5) * 1000);
        const response = await fetch(url, { method, headers, body, signal });
        const text = await response.text();
        if (response.ok) return { text, headers: response.headers };
        throw Object.assign(new Error(`${path}: ${text.trim()}`), { status: response.status });
      } catch (error) {
        if (![undefined, 502, 503, 504].includes(error.status) || now() >= deadline || this.#closing) throw error;
      }
    }
  }

  /**
   * Passes each version of a folder to apply, and returns once one is in use.
   * health runs every second while a candidate is in use. An exception from either function ends the rollout.
   * @param {string} prefix @param {string} machine @param {string} cache
   * @param {(keys: Record<string, string>) => unknown} apply @param {() => unknown} health
   */
  async follow(prefix, machine, cache, apply, health) {
    const identity = { prefix, machine, process: randomUUID() };
    let configured = false;
    /** @type {Content | undefined} */ let good; // the last content that worked and was not a candidate
    /** @type {Content | undefined} */ let seen; // the content that the next poll reports on
    /** @type {Query | undefined} */ let failure; // why that content is not in use

    /** @type {(query: Query) => Promise<Content>} */
    const poll = async query => {
      const report = { ...identity, ...failure, ...query, version: seen?.version ?? '' };
      return JSON.parse((await this.call('POST', 'folder', report, { retryFor: 0 })).text);
    };

    /** @type {(action: () => unknown, verdict: string) => Promise<void>} */
    const attempt = async (action, verdict) => {
      failure = undefined;
      try {
        await action();
        configured = true;
      } catch (error) {
        failure = { [verdict]: true, error: String(error?.message ?? '').slice(0, 200) }; // the message may be empty
        console.error(`rejected the configuration: ${error}`);
        if (good) await apply(good.keys);
      }
    };

    const step = async () => {
      if (seen?.candidate && !failure) await attempt(health, 'broken');
      const content = await poll({ wait: seen?.candidate ? 1 : wait }).catch(error => {
        if (error.status !== 409 || !good) throw error;
        console.error(`keeping the configuration: ${error}`); // the store has lost the folder
        return good;
      });
      if (good && !seen) {
        seen = good; // the first poll only announces the process; the cached version reveals a lost store
      } else if (content.version !== seen?.version || (failure && !content.candidate)) {
        seen = content;
        await attempt(() => apply(content.keys), 'failed');
        if (failure || content.candidate) return;
        good = content;
        await writeFile(`${cache}.new`, JSON.stringify(content), { mode: 0o600, flush: true });
        await rename(`${cache}.new`, cache);
      }
    };

    try {
      const cached = JSON.parse(await readFile(cache, 'utf8'));
      await apply(cached.keys);
      good = cached;
      configured = true;
    } catch (error) {
      console.error(`starting without a cached configuration: ${error}`);
    }
    this.#repeat(step, 0, () => poll({ stopping: true }));
    while (!configured) await sleep(50);
  }

  /**
   * Keeps an instance registered until close().
   * @param {string} service @param {string} instance @param {string} addr
   */
  register(service, instance, addr) {
    const path = `services/${service}/${instance}`;
    this.#repeat(() => this.call('PUT', path, { addr, ttl }), ttl / 3, () => this.call('DELETE', path));
  }

  /**
   * Returns the addresses of the healthy instances, or the last known ones during an outage.
   * @param {string} service @returns {Promise<string[]>}
   */
  async resolve(service) {
    try {
      const { text } = await this.call('GET', `services/${service}`, { format: 'text' }, { retryFor: 0 });
      this.#addresses.set(service, text.split('\n').filter(Boolean));
    } catch (error) {
      if (!this.#addresses.has(service)) throw error;
      console.error(`keeping the instances: ${error}`);
    }
    return this.#addresses.get(service) ?? [];
  }

  /**
   * Waits for a lock, and passes its fence and its check to action; see #hold.
   * @param {string} name @param {(fence: string, check: () => void) => Promise<void>} action
   */
  async lock(name, action) {
    const path = `locks/${encodeURIComponent(name)}`;
    const ticket = randomUUID(); // keeps our place in line
    let grant;
    while (!grant) {
      try {
        grant = await this.call('POST', path, { ticket, ttl, wait });
      } catch (error) {
        if (error.status !== 409 || this.#closing) throw error;
        await sleep(500);
      }
    }
    const { id, fence } = JSON.parse(grant.text);
    try {
      await this.#hold(`${path}/${id}`, check => action(fence, check));
    } finally {
      await this.call('DELETE', `${path}/${id}`).catch(() => {}); // the lock then expires
    }
  }

  /**
   * Passes each job and the check of its claim to handle; see #hold. After an exception, the job is retried.
   * @param {string} queue @param {(job: string, check: () => void) => Promise<void>} handle
   */
  work(queue, handle) {
    this.#repeat(async () => {
      const { text, headers } = await this.call('POST', `queues/${queue}/take`, { ttl, wait });
      if (!headers.has('Kvorum-Receipt')) return;
      const claim = `queues/${queue}/claims/${headers.get('Kvorum-Receipt')}`;
      try {
        await this.#hold(claim, check => handle(text, check));
      } catch (error) {
        console.error(`the job failed: ${error}`);
        await this.call('POST', `${claim}/release`, { error: String(error).slice(0, 200), interrupted: this.#closing });
        return;
      }
      await this.call('DELETE', claim);
    });
  }

  /** Interrupts jobs, and withdraws registrations and reports. A rollout treats any other exit as a crash. */
  async close() {
    this.#closing = true;
    await Promise.all(this.#loops);
  }

  /**
   * Renews a lock or claim while action runs, and gives it a check that throws when the work must stop.
   *
   * A holder that is cut off never learns of the expiry, so the check uses the local clock. It fails 3 s before the
   * TTL can end, counted from when the last successful renewal was sent. Call it at least every 2 s.
   * @param {string} path @param {(check: () => void) => Promise<void>} action
   */
  async #hold(path, action) {
    let renewed = now();
    let gone = false;
    await this.call('PUT', path);
    const timer = setInterval(async () => {
      const sent = now();
      try {
        await this.call('PUT', path, {}, { retryFor: 0 });
        renewed = Math.max(renewed, sent);
      } catch (error) {
        gone ||= error.status === 410;
      }
    }, (ttl / 10) * 1000);
    try {
      await action(() => {
        if (gone || this.#closing || now() - renewed > ttl - 3) throw new Error(`no longer holding ${path}`);
      });
    } finally {
      clearInterval(timer);
    }
  }

  /**
   * Repeats step in the background until close(). It calls last afterwards, so that no step can undo it.
   * @param {() => Promise<unknown>} step @param {number} pause in seconds @param {() => Promise<unknown>} [last]
   */
  #repeat(step, pause = 0, last) {
    const run = async () => {
      while (!this.#closing) {
        try {
          await step();
          await sleep(pause * 1000);
        } catch (error) {
          console.error(String(error.cause ?? error));
          await sleep(1000);
        }
      }
      await last?.().catch(() => {}); // the registration or report then expires
    };
    this.#loops.push(run());
  }
}
