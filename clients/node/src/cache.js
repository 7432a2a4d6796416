'use strict';

/** @import { Content } from './follower.js' */
const { crypto, fs, paths } = require('./builtins.js');

/**
 * A file with the last configuration that worked. Asynchronous file operations use libuv's thread pool, which the
 * application may occupy, so no poll waits for one.
 */
class Cache {
  #path;
  #temporary; // unique, because several processes may share the file
  #saving = Promise.resolve();

  /** @param {string} path */
  constructor(path) {
    this.#path = paths.resolve(path);
    const name = paths.basename(this.#path).slice(0, 50); // the whole name must fit into 255 bytes
    this.#temporary = paths.join(paths.dirname(this.#path), `${name}.${crypto.randomUUID()}.new`);
  }

  /**
   * Throws if the file is damaged, or belongs to another folder.
   * @param {string} prefix
   * @returns {Content | undefined} undefined if there is no file
   */
  load(prefix) {
    if (!fs.existsSync(this.#path)) return undefined;
    const content = JSON.parse(fs.readFileSync(this.#path, 'utf8'));
    if (typeof content?.version !== 'string' || !content.keys) throw new Error(`${this.#path} is damaged`);
    if ((content.prefix ?? prefix) !== prefix) throw new Error(`${this.#path} belongs to the folder ${content.prefix}`);
    return content;
  }

  /**
   * Replaces the file atomically, after the earlier calls. Only its owner can read it, because it may contain secrets.
   * @param {unknown} content
   */
  save(content) {
    const saved = this.#saving.then(async () => {
      try {
        await fs.promises.writeFile(this.#temporary, JSON.stringify(content), { mode: 0o600, flush: true });
        await fs.promises.rename(this.#temporary, this.#path);
      } catch (error) {
        await fs.promises.unlink(this.#temporary).catch(() => {}); // it may not exist
        throw error;
      }
    });
    this.#saving = saved.catch(() => {});
    return saved;
  }

  /** Waits for all calls of save. */
  flush() {
    return this.#saving;
  }
}

module.exports = { Cache };
