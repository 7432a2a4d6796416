// The differences between two releases.

import { fromBase64 } from '../bytes.js';
import { number } from '../format.js';
import { Failure, Loading } from '../parts.jsx';
import { Row as ChangeRow } from './review.jsx';

/** @typedef {{ keys: number, changes: { name: string, from?: string, to?: string }[] }} Comparison */

/** @param {{ value?: Comparison, error: unknown }} props */
export function Differences({ value, error }) {
  if (!value) return error ? <Failure error={error} /> : <Loading />;
  if (!value.keys) return <p>There are no differences.</p>;
  /** @param {string | undefined} base64 */
  const decode = base64 => (base64 === undefined ? null : fromBase64(base64));
  return (
    <ul class="review" tabindex={0} aria-label="Changes">
      {value.changes.map(c => (
        <ChangeRow
          key={c.name}
          change={{ key: decode(c.name), before: decode(c.from), value: decode(c.to) }}
          single={value.keys === 1}
        />
      ))}
      {value.keys > value.changes.length && <li>and {number(value.keys - value.changes.length)} more</li>}
    </ul>
  );
}
