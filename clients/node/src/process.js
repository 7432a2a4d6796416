'use strict';

/** @import { Response } from '../index.js' */
const { crypto, os, paths } = require('./builtins.js');

const NAME_BYTES = 200;

/** Describes this process to operators. */
function processName() {
  const name = `${paths.basename(process.argv[1] ?? 'node')} on ${os.hostname()} (PID ${process.pid})`;
  const bytes = Buffer.alloc(NAME_BYTES);
  return bytes.toString('utf8', 0, bytes.write(name)); // write never splits a character
}

/** Identifies one call of follow or register, so that the server can merge the processes of a machine that use one name. */
class Participant {
  #fields = new URLSearchParams({ host: os.hostname(), id: crypto.randomUUID(), name: processName() });

  /** Returns the headers of the next request. */
  headers() {
    return { 'Kvorum-Process': this.#fields.toString() };
  }

  /**
   * Keeps the group that a response names, for later requests.
   * @param {Response} response
   */
  remember({ headers }) {
    const group = headers.get('Kvorum-Group');
    if (group) this.#fields.set('group', group);
  }
}

module.exports = { Participant, processName };
