// What the pages of keys and the overview show about folders with releases.

import { toBase64 } from '../bytes.js';
import { useCurrent } from '../current.js';
import { count } from '../format.js';
import { Level, Text } from '../parts.jsx';
import { h, useState } from '../preact.js';
import { link } from '../route.js';
import { api, useResult } from '../server.js';

/** @typedef {{ folder: string, permitted: boolean }} Owner */
/** @typedef {{ stages: string, tolerate: string }} Staging */
/** @typedef {{ folder: string, abandoned: boolean, current: number, rollout?: number, failed: number }} Listed */

/**
 * The folder whose releases contain a key: undefined while it is loading, and null if there is none.
 * @param {string} key
 * @returns {Owner | null | undefined}
 */
export function useOwner(key) {
  const { value, error } = useResult(async () => (key ? api('releases/owner', { key }) : {}), [key]);
  if (error) return null; // the write will report the cause
  return value && (value.folder ? value : null);
}

/**
 * The stages for the next release of a folder, which begin as those of its last rollout. They are undefined while that
 * is loading, so that a quick Save cannot skip them.
 * @param {string | undefined} folder
 * @returns {[Staging | undefined, (staging: Staging) => void]}
 */
export function useStaging(folder) {
  const [typed, setTyped] = useState(/** @type {Staging | undefined} */ (undefined));
  const { value, error } = useResult(async () => (folder ? api('releases', { prefix: folder }) : null), [folder]);
  if (typed || (!value && !error)) return [typed, setTyped];
  const last = value?.releases.find(r => r.stages);
  return [{ stages: last?.stages ?? '', tolerate: last?.tolerate ?? '' }, setTyped];
}

/**
 * Changes a key with a release, provided that it still has the revision that was read. With stages, the release is
 * still running when this returns.
 * @param {{ folder: string, key: string, value: string, revision: number, message: string, staging: Staging }} edit
 * @returns {Promise<{ number: number, status: string }>}
 */
export async function releaseEdit({ folder, key, value, revision, message, staging }) {
  const body = { key: toBase64(key), value: toBase64(value), revision, message };
  const stages = staging.stages.trim();
  const query = stages ? { stages, tolerate: staging.tolerate.trim() || '0' } : {};
  return (await api('releases/edit', { prefix: folder, ...query }, { body })).release;
}

/** @param {{ folder: string }} props */
const FolderLink = ({ folder }) => (
  <a class="mono" href={link('releases', folder)}>
    <Text text={folder} />
  </a>
);

/** @param {{ owner?: Owner | null, style?: string }} props */
export const OutsideRelease = ({ owner, style = 'warn-text' }) =>
  owner ? (
    <p class={style} role="status">
      The folder <FolderLink folder={owner.folder} /> has releases. This change reaches all machines at once, and is not
      recorded as a release.
    </p>
  ) : null;

/**
 * @param {object} props
 * @param {Owner} props.owner
 * @param {string} props.message
 * @param {(message: string) => void} props.setMessage
 * @param {Staging} [props.staging]
 * @param {(staging: Staging) => void} props.setStaging
 */
export const ReleaseMessage = ({ owner, message, setMessage, staging, setStaging }) => (
  <div class="release-message">
    <label>
      <span>Message</span>
      <input
        value={message}
        onInput={e => setMessage(e.target.value)}
        placeholder="Why do you change this?"
        maxlength={1000}
        autocomplete="off"
        ref={focusIfEmpty}
      />
    </label>
    <label>
      <span>Stages</span>
      <input
        value={staging?.stages ?? ''}
        disabled={!staging}
        onInput={e => staging && setStaging({ ...staging, stages: e.target.value })}
        placeholder="None. To try it on one machine first: 1:manual,100%"
        spellcheck={false}
        autocomplete="off"
      />
    </label>
    {staging?.stages.trim() && (
      <label>
        <span>Tolerate</span>
        <input
          value={staging.tolerate}
          onInput={e => setStaging({ ...staging, tolerate: e.target.value })}
          placeholder="How many machines may leave meanwhile, such as 2 or 5%"
          autocomplete="off"
        />
      </label>
    )}
    <small>
      Save records a release of <FolderLink folder={owner.folder} />,{' '}
      {staging?.stages.trim()
        ? 'and rolls it out in these stages. All other machines follow after the last one.'
        : 'which reaches all machines at once.'}
    </small>
  </div>
);

/** @param {HTMLInputElement | null} input */
function focusIfEmpty(input) {
  if (input && !input.value) input.focus();
}

/** @param {{ listed: Listed }} props */
export const FolderState = ({ listed: { abandoned, rollout, failed } }) => (
  <span class="states">
    {rollout && <Level level="soon">Rolling out release {rollout}</Level>}
    {abandoned && <Level level="bad">The newest release was interrupted</Level>}
    {failed > 0 && (
      <a href="#/machines">
        <Level level="bad">{count(failed, 'machine has', 'machines have')} failed</Level>
      </a>
    )}
  </span>
);

/** @param {{ folders: Listed[] }} props */
export const FolderTable = ({ folders }) => (
  <div class="scroll" tabindex={0} role="region" aria-label="Folders">
    <table class="stack">
      <thead>
        <tr>
          <th>Folder</th>
          <th>Current release</th>
          <th class="wide">State</th>
        </tr>
      </thead>
      <tbody>
        {folders.map(listed => (
          <tr key={listed.folder}>
            <td>
              <FolderLink folder={listed.folder} />
            </td>
            <td data-label="Current release">{listed.current || '–'}</td>
            <td class="wide">
              <FolderState listed={listed} />
            </td>
          </tr>
        ))}
      </tbody>
    </table>
  </div>
);

const OVERVIEW_ROWS = 5;

/** The list of folders reads the reports of all machines. */
const FOLDERS_MS = 5000;

export const useFolders = (prefix = '') =>
  useCurrent(() => api('releases/folders', prefix ? { prefix } : {}), [prefix], FOLDERS_MS);

/** The first folders with releases, beginning with those that need attention. */
export function ReleaseSummary() {
  /** @type {Listed[]} */
  const folders = useFolders().value?.folders ?? [];
  if (!folders.length) return null;
  /** @param {Listed} f */
  const urgency = f => Number(f.failed > 0 || f.abandoned) + Number(!!f.rollout);
  return (
    <section class="release-summary">
      <h2>Releases</h2>
      <FolderTable folders={folders.toSorted((a, b) => urgency(b) - urgency(a)).slice(0, OVERVIEW_ROWS)} />
      {folders.length > OVERVIEW_ROWS && <a href="#/releases">Show all folders</a>}
    </section>
  );
}
