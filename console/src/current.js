import { useEffect } from './preact.js';
import { useResult } from './server.js';

/**
 * Like useResult, and reloads periodically while the page is visible: a list can change without a new revision.
 * @param {() => Promise<any>} load
 * @param {unknown[]} dependencies
 */
export function useCurrent(load, dependencies = [], intervalMs = 2000) {
  const result = useResult(load, dependencies);
  useEffect(() => {
    const timer = setInterval(() => document.hidden || result.reload(), intervalMs);
    return () => clearInterval(timer);
  }, []);
  return result;
}
