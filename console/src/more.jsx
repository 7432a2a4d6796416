// The controls of lists that show only a part of their rows.

import { number } from './format.js';
import { useState } from './preact.js';

/**
 * Returns the first rows of a list that is loaded completely, and the control that shows more of them.
 * @template T
 * @param {T[]} rows
 * @param {number} first the number of rows that are shown at first
 * @returns {[T[], any]}
 */
export function useMore(rows, first) {
  const [most, setMost] = useState(first);
  const control = rows.length > most && (
    <p class="more">
      <button type="button" onClick={() => setMost(most * 2)}>
        Show more
      </button>{' '}
      {number(most)} of {number(rows.length)} are shown.
    </p>
  );
  return [rows.slice(0, most), control];
}

/**
 * Turns the pages of a list that the server pages. Without next, there is no further page.
 * @param {{ offset: number, size: number, shown: number, total?: number, next: boolean,
 *   turn: (offset: number) => void }} props
 */
export function Pager({ offset, size, shown, total, next, turn }) {
  if (!offset && !next) return null;
  return (
    <p class="more">
      <button type="button" disabled={!offset} onClick={() => turn(Math.max(0, offset - size))}>
        Previous page
      </button>{' '}
      <button type="button" disabled={!next} onClick={() => turn(offset + shown)}>
        Next page
      </button>{' '}
      {shown ? `${number(offset + 1)} to ${number(offset + shown)}` : 'This page is empty'}
      {shown > 0 && total !== undefined && ` of ${number(total)}`}
    </p>
  );
}
