// Findings are the problems that "kvorum doctor" prints. The server decides what is a problem, and how urgent it is.

import { count, kvorum } from './format.js';
import { Command, Since, Text } from './parts.jsx';
import { useState } from './preact.js';

/**
 * @typedef {object} Finding
 * @property {string} id
 * @property {'bad' | 'warn' | 'soon' | 'hint'} level
 * @property {boolean} [attention] marks a hint about something that affects applications
 * @property {string} title
 * @property {string | null} since
 * @property {string} text
 * @property {string[]} commands
 * @property {string} page
 * @property {string} page_title
 */

const ROWS_SHOWN = 8;
const levels = ['bad', 'warn', 'soon', 'hint'];

/** @param {Finding} finding */
export const needsAttention = finding => finding.level !== 'hint' || !!finding.attention;

/** @param {Finding} finding */
const appearanceOf = finding => (finding.level === 'bad' ? 'bad' : needsAttention(finding) ? 'warn' : 'advice');

/** A plain command of kvorum that connects to the cluster, and names no member. */
const clientCommand = new RegExp(
  '^kvorum (?!.*--endpoints)(?=(?:alarm|auth|backup now|cert list|compaction|defrag|doctor|events|follow promote|' +
    'lease|machines|member|queues|quota|release|role|services|status|top|user)\\b)([^#|;&\\n]*)$',
);

/** @param {string} command */
const withEndpoint = command => command.replace(clientCommand, (_, rest) => kvorum(rest));

/** @param {{ list: Finding[], label: string }} props */
export function Findings({ list, label }) {
  const [all, setAll] = useState(false);
  if (!list.length) return null;
  const sorted = list.toSorted((a, b) => levels.indexOf(a.level) - levels.indexOf(b.level));
  const shown = all ? sorted : sorted.slice(0, ROWS_SHOWN);
  return (
    <section class="todo" aria-label={label}>
      <ul>
        {shown.map(finding => (
          <Row finding={finding} />
        ))}
      </ul>
      {shown.length < list.length && (
        <button type="button" onClick={() => setAll(true)}>
          Show all {count(list.length, 'finding')}
        </button>
      )}
    </section>
  );
}

/** @param {{ finding: Finding }} props */
function Row({ finding }) {
  return (
    <li class={appearanceOf(finding)}>
      <div>
        <h2>
          <Text text={finding.title} />
          {finding.since && (
            <>
              {' '}
              <Since time={finding.since} />
            </>
          )}
        </h2>
        <p>
          <Text text={finding.text} line={false} />
        </p>
        {finding.page && <a href={`#/${finding.page}`}>{finding.page_title}</a>}
      </div>
      <div class="remedy">
        {finding.commands.map(command => (
          <Command command={withEndpoint(command)} />
        ))}
      </div>
    </li>
  );
}
