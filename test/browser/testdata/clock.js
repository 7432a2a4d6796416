// Replaces the timers of a page, and records its requests. A test can then refresh the page at will, and wait until it
// is idle, however slow the machine is.
//
// A timer of a second or more is a periodic refresh, and runs only in refresh(). A shorter one runs at once.

/** @typedef {{ method: string, path: string, status: number }} Exchange */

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

  const send = fetch;
  /** @type {(url: string, options?: RequestInit) => Promise<Response>} */
  const exchange = async (url, options) => {
    const response = await send(url, options);
    exchanges.push({ method: options?.method ?? 'GET', path: new URL(response.url).pathname, status: response.status });
    return response;
  };
  globalThis.fetch = (url, options) => track(exchange(url, options));

  for (const [{ prototype }, name] of [
    [Response, 'json'],
    [Response, 'text'],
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
    for (const id of [...timers.keys()]) schedule(id);
    await idle();
  }

  // Painting would take most of the processor time. The layout stays the same.
  const unpainted = new CSSStyleSheet();
  unpainted.replaceSync('body, dialog, [popover], ::backdrop { opacity: 0 !important; animation: none !important }');
  document.adoptedStyleSheets = [unpainted];

  return { idle, refresh };
})();
