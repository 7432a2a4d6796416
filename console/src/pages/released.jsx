// What the pages of keys and the overview show about folders with releases.

import { fromBase64 } from '../bytes.js';
import { useCurrent } from '../current.js';
import { count } from '../format.js';
import { Level, Text } from '../parts.jsx';
import { useEffect } from '../preact.js';
import { link } from '../route.js';
import { api, useResult } from '../server.js';

/** @typedef {{ folder: string, permitted: boolean, staged?: boolean, error?: Error }} Owner */
/**
 * @typedef {{
 *   folder: string, abandoned: boolean, current: number, rollout?: number, failed: number, staged?: boolean
 * }} Listed
 */

const RETRY_MS = 2000;

/**
 * Loads something about a subject, and tries again after an error. Unlike useResult, it never returns the result for
 * an earlier subject. Without a subject, the value is null.
 * @param {string} subject
 * @param {() => Promise<any>} load
 * @returns {{ value?: any, error?: Error, reload: () => Promise<void> }}
 */
export function useLookup(subject, load) {
  const { value: last, reload } = useResult(async () => {
    try {
      return { subject, value: subject && (await load()) };
    } catch (error) {
      return { subject, error };
    }
  }, [subject]);
  useEffect(() => {
    const timer = last?.error && setTimeout(reload, RETRY_MS);
    return () => clearTimeout(timer);
  }, [last]);
  if (!subject) return { value: null, reload };
  return last?.subject === subject ? { ...last, reload } : { reload };
}

/**
 * Who is affected by a change of a key: undefined while that is loading, and null if the key has neither releases nor
 * machines. The folder is empty if it cannot have releases, or is unknown because of an error.
 * @param {string} key
 * @returns {Owner | null | undefined}
 */
export function useOwner(key) {
  const { value, error } = useLookup(key, () =>
    api('releases/owner', { key, machines: true }).catch(failure => {
      if (failure.denied) return null; // so is the write
      throw failure;
    }),
  );
  if (error) return { folder: '', permitted: false, error };
  return value && (value.folder || value.followed ? value : null);
}

/** @param {{ folder: string }} props */
export const FolderLink = ({ folder }) => (
  <a class="mono" href={link('releases', folder)}>
    <Text text={folder} />
  </a>
);

/** @param {{ owner?: Owner | null, style?: string }} props */
export const OutsideRelease = ({ owner, style = 'warn-text' }) =>
  owner ? (
    <p class={style} role="status">
      {owner.error && 'It is not known whether machines follow these keys. '}
      This change reaches all machines at once, and is not recorded as a release
      {owner.folder && (
        <>
          {' '}
          of <FolderLink folder={owner.folder} />
        </>
      )}
      .
    </p>
  ) : null;

/**
 * The running rollouts of the folders that contain a key.
 * @param {{ name: string }} props
 */
export function KeyRollouts({ name }) {
  /** @type {Listed[]} */
  const folders = useFolders(name.slice(0, name.indexOf('/', 1) + 1) || name).value?.folders ?? [];
  const running = folders.filter(f => f.rollout && name.startsWith(f.folder));
  return (
    <>
      {running.map(listed => (
        <KeyRollout key={`${listed.folder}${listed.rollout}`} name={name} listed={listed} />
      ))}
    </>
  );
}

/** @param {{ key?: string, name: string, listed: Listed }} props */
function KeyRollout({ name, listed: { folder, current, rollout } }) {
  const { value } = useResult(() => api('releases/diff', { prefix: folder, from: current, to: rollout }), []);
  const isChanged = value?.changes.some(c => folder + fromBase64(c.name) === name);
  return (
    <p class="banner warn" role="status">
      Release {rollout} of <FolderLink folder={folder} /> is being rolled out.
      {isChanged && ' It changes this key, so the selected machines differ from this page.'}
    </p>
  );
}

/** @param {{ listed: Listed }} props */
export const FolderState = ({ listed: { abandoned, rollout, failed, staged } }) => (
  <span class="states">
    {staged && !rollout && <span class="faint">Has stages</span>}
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
