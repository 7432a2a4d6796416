// Two values side by side, with everything that differs between them.

import { diff, diffWords } from './diff.js';
import { count, number } from './format.js';
import { Text } from './parts.jsx';
import { useMemo, useState } from './preact.js';
import { comparable } from './value.js';

const ROWS_MAX = 2000;
const PIECES_MAX = 400; // of a line
const LONG = 20_000; // characters of a piece that are shown at once
const QUIET = 400; // unchanged characters of a changed line

/** Rows in the order in which they are shown; a number stands for that many unchanged lines. */
function fold(rows, context) {
  const out = [];
  const near = new Uint8Array(rows.length);
  for (let i = 0, last = -Infinity; i < rows.length; i++) {
    if (!rows[i].same) last = i;
    if (i - last <= context) near[i] = 1;
  }
  for (let i = rows.length - 1, next = Infinity; i >= 0; i--) {
    if (!rows[i].same) next = i;
    if (next - i <= context) near[i] = 1;
  }
  rows.forEach((row, i) => {
    if (near[i]) out.push(row);
    else if (typeof out.at(-1) === 'number') out[out.length - 1]++;
    else out.push(1);
  });
  return out;
}

/** The values are compared as they are stored. null is a value that does not exist. */
export function Diff({ before, after, titles, context = 4 }) {
  const [most, setMost] = useState(ROWS_MAX);
  const rows = useMemo(() => diff(...comparable(before, after)), [before, after]);
  const shown = useMemo(() => fold(rows, context), [rows, context]);
  const rest = shown.slice(most).filter(row => row.same === false).length;
  return (
    <div class="diff">
      {titles && (
        <div class="pair titles">
          <div>{titles[0]}</div>
          <div>{titles[1]}</div>
        </div>
      )}
      {before === after ? (
        <p class="fold">No difference.</p>
      ) : (
        shown
          .slice(0, most)
          .map(row =>
            typeof row === 'number' ? (
              <div class="fold">{count(row, 'line')} unchanged</div>
            ) : (
              <Pair row={row} only={rows.length === 1} />
            ),
          )
      )}
      {shown.length > most && (
        <p class="more">
          <button type="button" onClick={() => setMost(most * 4)}>
            Show more
          </button>{' '}
          {rest > 0 ? `${number(rest)} more lines differ.` : 'All differences are above.'}
        </p>
      )}
    </div>
  );
}

function Pair({ row, only }) {
  const { left, right, at, same } = row;
  const words = !same && left !== null && right !== null ? diffWords(left, right) : [];
  const cell = (side, text, n, pieces) => (
    <div class={`${side} ${same ? '' : text === null ? 'none' : 'hit'}`}>
      <i>{n === null ? '' : n + 1}</i>
      <span>
        {text === null ? null : row.ending ? (
          <span class="escape">line break at the end</span>
        ) : only && text === '' ? (
          <span class="escape">empty</span>
        ) : same || text === '' ? (
          <Text text={text || ' '} line={false} />
        ) : pieces && pieces.length <= PIECES_MAX ? (
          pieces.map(([piece, changed]) => (changed ? <Marked text={piece} /> : <Unchanged text={piece} />))
        ) : (
          <Marked text={text} line />
        )}
      </span>
    </div>
  );
  return (
    <div class={`pair ${same ? 'same' : ''}`}>
      {cell('left', left, at[0], words[0])}
      {cell('right', right, at[1], words[1])}
    </div>
  );
}

/** An unchanged part of a changed line. Its middle is left out if it is long. */
const Unchanged = ({ text }) =>
  text.length <= QUIET ? (
    <Text text={text} line={false} />
  ) : (
    [
      <Text text={text.slice(0, QUIET / 4)} line={false} />,
      <span class="escape">… {number(text.length - QUIET / 2)} characters …</span>,
      <Text text={text.slice(-QUIET / 4)} line={false} />,
    ]
  );

/** A part that differs. A whole line has no mark, since its background says so. */
function Marked({ text, line }) {
  const [whole, setWhole] = useState(false);
  const shown = whole ? text : text.slice(0, LONG);
  const end = shown.trimEnd().length;
  const content = [
    <Spaces text={shown.slice(0, end)} pattern={/([^\S ])/} />,
    <Spaces text={shown.slice(end)} pattern={/(\s)/} />,
    shown.length < text.length && (
      <button type="button" class="quiet" onClick={() => setWhole(true)}>
        … {number(text.length - shown.length)} more characters
      </button>
    ),
  ];
  return line ? content : <mark>{content}</mark>;
}

const shapes = { ' ': '·', '\t': '→', '\r': '\\r' };
const shapeOf = space => shapes[space] ?? `\\u{${space.codePointAt(0).toString(16).padStart(4, '0')}}`;

/** Text in which the white space that pattern finds is visible. */
const Spaces = ({ text, pattern }) =>
  text
    .split(pattern)
    .map((piece, i) =>
      i % 2 ? <span class="escape">{shapeOf(piece)}</span> : piece && <Text text={piece} line={false} />,
    );
