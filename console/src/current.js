import { useEffect } from './preact.js';
import { useResult } from './server.js';

/** A list that is slow to load, such as that of a large fleet, is loaded less often. */
const PAUSE_FACTOR = 9;
const PAUSE_MAX_MS = 10e3;

/**
 * Like useResult, and reloads periodically while the page is visible: a list can change without a new revision.
 * @param {() => Promise<any>} load
 * @param {unknown[]} dependencies
 */
export function useCurrent(load, dependencies = [], intervalMs = 2000) {
  const result = useResult(load, dependencies);
  useEffect(() => {
    let isMounted = true;
    const pauseAfter = (/** @type {number} */ tookMs) =>
      Math.max(intervalMs, Math.min(PAUSE_FACTOR * tookMs, PAUSE_MAX_MS));
    const reload = async () => {
      const began = performance.now();
      if (!document.hidden) await result.reload();
      if (isMounted) timer = setTimeout(reload, pauseAfter(performance.now() - began));
    };
    let timer = setTimeout(reload, intervalMs);
    return () => {
      isMounted = false;
      clearTimeout(timer);
    };
  }, []);
  return result;
}
