// A dialog that destroys many keys requires that their number is typed.

import { useState } from './preact.js';

const UNCONFIRMED_MAX = 10; // keys

/**
 * Returns whether the deletion of a number of keys is confirmed, and the field that confirms it.
 * @param {number} keys
 * @returns {[boolean, any]}
 */
export function useConfirmation(keys) {
  const [typed, setTyped] = useState('');
  if (keys <= UNCONFIRMED_MAX) return [true, null];
  const field = (
    <label>
      To confirm, type the number of keys that are deleted: {keys}
      <input value={typed} onInput={e => setTyped(e.target.value)} inputmode="numeric" autocomplete="off" />
    </label>
  );
  return [typed.replace(/\D/g, '') === String(keys), field];
}
