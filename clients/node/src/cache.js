import { existsSync, readFileSync } from 'node:fs';
import { rename, writeFile } from 'node:fs/promises';
import { resolve } from 'node:path';

/**
 * A file with the last configuration that worked. Asynchronous file operations use libuv's thread pool, which the
 * application may occupy, so no poll waits for one.
 */
export class Cache {
  #path;
  #saving = Promise.resolve();

  /** @param {string} path */
  constructor(path) {
    this.#path = resolve(path);
  }

  /** @returns {unknown} undefined if there is no file */
  load() {
    return existsSync(this.#path) ? JSON.parse(readFileSync(this.#path, 'utf8')) : undefined;
  }

  /**
   * Replaces the file atomically, after the earlier calls. Only its owner can read it, because it may contain secrets.
   * @param {unknown} content
   */
  save(content) {
    const saved = this.#saving.then(async () => {
      await writeFile(`${this.#path}.new`, JSON.stringify(content), { mode: 0o600, flush: true });
      await rename(`${this.#path}.new`, this.#path);
    });
    this.#saving = saved.catch(() => {});
    return saved;
  }

  /** Waits for all calls of save. */
  flush() {
    return this.#saving;
  }
}
