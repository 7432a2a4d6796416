// Replaces the timers of a page, and records its requests. A test can then refresh the page at will, and wait until it
// is idle, however slow the machine is.
//
// A timer of a second or more is a periodic refresh, and runs only in refresh(). A shorter one runs at once.

/** @typedef {{ request: string, status: number, writes: boolean }} Exchange */

globalThis.clock = (() => {
  const REFRESH_MS = 1000;

  /** @type {Map<number, { run: () => void, repeats: boolean }>} */
  const timers = new Map();
  let lastTimer = 0;

  /** @type {Set<Promise<unknown>>} */
  const running = new Set();
  let started = 0;

  /** @type {Exchange[]} */
  const exchanges = [];

  /**
   * Counts the page as busy until a promise is settled.
   * @template T
   * @param {Promise<T>} promise
   */
  function track(promise) {
    started++;
    running.add(promise);
    return promise.finally(() => running.delete(promise));
  }

  /** @param {number} id */
  function schedule(id) {
    const fire = () => {
      const timer = timers.get(id);
      if (!timer?.repeats) timers.delete(id);
      timer?.run();
    };
    track(scheduler.postTask(fire));
  }

  /** @param {boolean} repeats */
  function timerFunction(repeats) {
    return (/** @type {Function} */ callback, ms = 0, /** @type {unknown[]} */ ...values) => {
      timers.set(++lastTimer, { run: () => callback(...values), repeats });
      if (ms < REFRESH_MS) schedule(lastTimer);
      return lastTimer;
    };
  }
  globalThis.setTimeout = timerFunction(false);
  globalThis.setInterval = timerFunction(true);
  globalThis.clearTimeout = globalThis.clearInterval = (/** @type {number} */ id) => timers.delete(id);
  AbortSignal.timeout = () => new AbortController().signal;

  /** Requests that only read, although their method is POST. */
  const READS = /\/(kv\/range|get|list|plan|export|syntax|forecast)$/;
  const STREAMS = /\/(watch|snapshot)$/;

  /**
   * The responses since the last write or refresh. Most reads repeat an earlier one, and a request costs the browser
   * more than rendering its result.
   * @type {Map<string, Promise<[body: ArrayBuffer, status: number]>>}
   */
  const responses = new Map();
  const send = fetch;

  /** @type {(url: string, options?: RequestInit) => Promise<Response>} */
  async function exchange(url, options) {
    const [method, path] = [options?.method ?? 'GET', url.split('?')[0]];
    if (STREAMS.test(path)) return send(url, options);
    const writes = method !== 'GET' && !READS.test(path);
    const key = [url, options?.body].join();
    if (writes || !responses.has(key)) {
      const read = async (/** @type {Response} */ response) => [await response.arrayBuffer(), response.status];
      responses.set(key, send(url, options).then(read));
    }
    const [body, status] = await responses.get(key);
    if (writes) responses.clear();
    exchanges.push({ request: `${method} ${path}`, status, writes });
    return new Response(body.byteLength ? body : null, { status });
  }
  globalThis.fetch = (url, options) => track(exchange(url, options));

  for (const [{ prototype }, name] of [
    [Response, 'json'],
    [Response, 'text'],
    [Response, 'arrayBuffer'],
    [Blob, 'arrayBuffer'],
    [Clipboard, 'writeText'],
  ]) {
    const method = prototype[name];
    prototype[name] = function (/** @type {unknown[]} */ ...values) {
      return track(method.apply(this, values));
    };
  }

  const nextTask = () => scheduler.postTask(() => {});

  let announced = location.hash;
  addEventListener('hashchange', () => (announced = location.hash));

  /** Waits until the page starts nothing further, and returns the requests since the last call. */
  async function idle() {
    for (let before = -1; before !== started || announced !== location.hash; ) {
      before = started;
      await Promise.allSettled(running);
      await nextTask();
      await nextTask();
    }
    return exchanges.splice(0);
  }

  /** Runs each waiting timer once. It first writes a key, since many pages reload only after a new revision. */
  async function refresh() {
    await send('/api/v1/kv?key=clock', { method: 'PUT', headers: { 'Kvorum-Console': '1' } });
    responses.clear();
    for (const id of [...timers.keys()]) schedule(id);
    await idle();
  }

  // The test minimizes the window, so that the browser draws no frames. The page must still work as a visible one.
  Object.defineProperty(document, 'hidden', { value: false });
  globalThis.ResizeObserver = class {
    /** @param {(entries: { contentRect: DOMRect }[]) => void} callback */
    constructor(callback) {
      let timer = 0;
      this.observe = (/** @type {Element} */ target) => {
        timer = setTimeout(() => callback([{ contentRect: target.getBoundingClientRect() }]));
      };
      this.disconnect = () => clearTimeout(timer);
    }
  };

  return { idle, refresh };
})();
