// The releases of a folder: their list, their differences, and the rollback.

import { Ask } from '../ask.jsx';
import { useCurrent } from '../current.js';
import { count, kvorum, quote } from '../format.js';
import { Ago, Command, Dialog, Failure, Level, Text } from '../parts.jsx';
import { useState } from '../preact.js';
import { link } from '../route.js';
import { api, mayWrite, useResult } from '../server.js';
import { Title, Unavailable } from '../title.jsx';
import { Differences } from './comparison.jsx';
import { Course } from './course.jsx';
import { FolderStages } from './folderstages.jsx';
import { FolderTable, useFolders } from './released.jsx';
import { Rollout } from './rollout.jsx';

/**
 * @typedef {object} Release
 * @property {number} number
 * @property {keyof typeof levels} status
 * @property {string} [reason]
 * @property {string} time
 * @property {string} author
 * @property {string} message
 * @property {number} previous
 * @property {number} changes
 * @property {number} [repeats]
 * @property {string} [stages]
 * @property {import('./course.jsx').StageCourse[]} [course]
 * @property {{ stage: number, user: string }[]} [approvals]
 */

const levels = { released: 'good', drift: 'soon', running: 'soon', failed: 'bad', aborted: 'warn', interrupted: 'bad' };

/** Looking for drift reads the whole folder, so it is less frequent than the other requests. */
const DRIFT_MS = 15000;

/** @param {{ route: { key: string } }} props */
export const Releases = ({ route: { key } }) => (key ? <OfFolder key={key} folder={key} /> : <Folders />);

function Folders() {
  const { value, error } = useFolders();
  if (!value) return <Unavailable name="Releases" subject="releases" error={error} />;
  if (!value.folders.length) return <None text="There are no releases that you may view." folder="/config/" />;
  return (
    <>
      <Title name="Releases" text="A release is a numbered version of a folder. It outlasts compactions." />
      {error && <Failure error={error} />}
      <FolderTable folders={value.folders} />
      {!value.complete && <p class="faint">Only the first {count(value.folders.length, 'folder')} are shown.</p>}
    </>
  );
}

/** @param {{ name?: string, text: string, folder: string }} props */
const None = ({ name = 'Releases', text, folder }) => (
  <>
    <Title name={<Text text={name} />} text={text} />
    <section class="begin">
      <h2>A change with a message becomes a release:</h2>
      <Command command={kvorum(`apply config.yaml ${quote(folder)} --message 'Raise the limit'`)} />
    </section>
  </>
);

/** @param {{ key?: string, folder: string }} props */
function OfFolder({ folder }) {
  const { value, error, reload } = useCurrent(() => api('releases', { prefix: folder }));
  const failed = useFolders(folder).value?.folders.find(f => f.folder === folder)?.failed;
  const [dialog, setDialog] = useState(null);
  const drift = useDrift(folder, value?.unfinished ? 0 : (value?.current ?? 0));
  if (!value) return <Unavailable name="Releases" subject="the releases of this folder" error={error} />;
  /** @type {{ releases: Release[], current: number }} */
  const { releases, current } = value;
  const editable = mayWrite(folder) && mayWrite(`/kvorum/releases/${folder}`);
  const stages = (
    <FolderStages {...{ folder, editable, reload }} own={value.stages} outer={value.covered_by} exempt={value.exempt} />
  );
  if (!releases.length)
    return (
      <>
        <None name={`Releases of ${folder}`} text="This folder has no releases." folder={folder} />
        {stages}
      </>
    );
  const close = () => {
    setDialog(null);
    reload();
  };
  const running = releases.find(r => r.status === 'running');
  /** @type {(title: string, from: number, to?: number) => void} */
  const compare = (title, from, to) => setDialog(<Compare {...{ title, folder, from, to, close }} />);
  /** @type {(to: number) => void} */
  const restore = to => setDialog(<Restore {...{ folder, to, current, close }} />);
  return (
    <>
      <Title
        name={<Text text={`Releases of ${folder}`} />}
        text={
          <>
            {current ? `Release ${current} is current.` : 'No release has been promoted.'}{' '}
            <a href={link('keys', folder)}>Show the keys</a>
          </>
        }
      />
      {error && <Failure error={error} />}
      {failed > 0 && (
        <p class="notice warn" role="status">
          {count(failed, 'machine has', 'machines have')} failed to apply this folder.{' '}
          <a href="#/machines">Show the machines</a>
        </p>
      )}
      {value.unfinished && (
        <p class="notice warn" role="status">
          The folder contains only a part of release {current}. If nobody is publishing it, restore it or an earlier
          one.
        </p>
      )}
      <Drift {...drift} show={() => compare(`Edits since release ${current}`, current)} />
      {['failed', 'interrupted'].includes(releases[0].status) && (
        <p class="notice warn" role="status">
          Release {releases[0].number} was rolled back, and has not changed the folder:{' '}
          {releases[0].status === 'failed' ? (
            <Text text={releases[0].reason ?? ''} />
          ) : (
            <>
              the command or member that ran its rollout has stopped, or has lost its access.{' '}
              <button
                type="button"
                disabled={!editable}
                onClick={() => setDialog(<Repeat {...{ folder, close }} release={releases[0]} />)}
              >
                Repeat …
              </button>
            </>
          )}
        </p>
      )}
      {['failed', 'interrupted'].includes(releases[0].status) && releases[0].course && <Course release={releases[0]} />}
      {running && <Rollout {...{ folder, current, running, editable, reload }} progress={value.rollout} />}
      {stages}
      <header class="title second">
        <h2>History</h2>
      </header>
      <div class="scroll" tabindex={0} role="region" aria-label="Releases">
        <table class="stack">
          <thead>
            <tr>
              <th>Release</th>
              <th>Status</th>
              <th>Time</th>
              <th>Author</th>
              <th class="wide">Message</th>
              <th>
                <span class="unseen">Actions</span>
              </th>
            </tr>
          </thead>
          <tbody>
            {releases.map(r => (
              <Row
                key={r.number}
                release={r}
                isCurrent={r.number === current}
                failing={r.number === current ? failed : 0}
                showStages={() => setDialog(<PastRollout release={r} close={close} />)}
                compare={() => compare(`Changes of release ${r.number}`, r.previous, r.number)}
                restore={
                  editable && !running && (r.number !== current || value.unfinished || drift.keys > 0)
                    ? () => restore(r.number)
                    : undefined
                }
              />
            ))}
          </tbody>
        </table>
      </div>
      {dialog}
    </>
  );
}

/**
 * failing is the number of machines that report a failure with the release.
 * @param {{ key?: number, release: Release, isCurrent: boolean, failing?: number, compare: () => void,
 *   showStages: () => void, restore?: () => void }} props
 */
const Row = ({ release: r, isCurrent, failing = 0, compare, showStages, restore }) => (
  <tr>
    <td class="mono" data-label="Release">
      {r.number}
    </td>
    <td>
      <Level level={failing ? 'bad' : r.repeats ? 'warn' : levels[r.status]}>{isCurrent ? 'current' : r.status}</Level>
    </td>
    <td data-label="Time">
      <Ago time={r.time} />
    </td>
    <td data-label="Author">
      <Text text={r.author || '–'} />
    </td>
    <td class="wide">
      <Text text={r.message} />
      {r.approvals?.map(({ stage, user }) => (
        <div key={stage} class="faint">
          <Text text={`Stage ${stage} was approved${user && ` by ${user}`}.`} />
        </div>
      ))}
      {failing > 0 && <div class="bad-text">Failing on {count(failing, 'machine')}.</div>}
      {r.repeats && (
        <div class="warn-text">It repeats the changes of the failed release {r.repeats}, without stages.</div>
      )}
      {r.reason && (
        <div class="bad-text">
          <Text text={r.reason} />
        </div>
      )}
    </td>
    <td class="do">
      {r.course && r.status !== 'running' && (
        <button type="button" aria-label={`Stages of release ${r.number}`} onClick={showStages}>
          Stages
        </button>
      )}{' '}
      <button type="button" aria-label={`${count(r.changes, 'change')} of release ${r.number}`} onClick={compare}>
        {count(r.changes, 'change')}
      </button>{' '}
      <button
        type="button"
        aria-label={`Restore release ${r.number}`}
        disabled={!restore || !['released', 'drift'].includes(r.status)}
        onClick={restore}
      >
        Restore …
      </button>
    </td>
  </tr>
);

/**
 * The number of keys that were edited since a release.
 * @param {string} folder
 * @param {number} from 0 if there is no release to compare with
 */
function useDrift(folder, from) {
  const load = async () => ({ from, keys: from && (await api('releases/diff', { prefix: folder, from })).keys });
  const { value, error } = useCurrent(load, [from], DRIFT_MS);
  return { keys: value?.from === from ? value.keys : 0, error };
}

/** @param {{ keys: number, error: Error | null, show: () => void }} props */
function Drift({ keys, error, show }) {
  if (error) return <Failure error={error} />;
  if (!keys) return null;
  return (
    <p class="notice warn" role="status">
      {count(keys, 'key was', 'keys were')} edited outside a release.{' '}
      <button type="button" onClick={show}>
        Show the edits
      </button>
    </p>
  );
}

/** @param {{ title: string, folder: string, from: number, to?: number, close: () => void }} props */
function Compare({ title, folder, from, to, close }) {
  const { value, error } = useResult(() => api('releases/diff', { prefix: folder, from, to }), []);
  return (
    <Dialog title={title} close={close} wide>
      <Differences value={value} error={error} />
      <div class="choices">
        <button type="button" onClick={close} autofocus>
          Close
        </button>
      </div>
    </Dialog>
  );
}

/** @param {{ release: Release, close: () => void }} props */
const PastRollout = ({ release, close }) => (
  <Dialog title={`Stages of release ${release.number}`} close={close} wide>
    <Course release={release} />
    {release.reason && (
      <p class="bad-text">
        <Text text={release.reason} />
      </p>
    )}
    <div class="choices">
      <button type="button" onClick={close} autofocus>
        Close
      </button>
    </div>
  </Dialog>
);

/** @param {{ folder: string, to: number, current: number, close: () => void }} props */
function Restore({ folder, to, current, close }) {
  const { value, error } = useResult(() => api('releases/diff', { prefix: folder, to }), []);
  const write = async () => {
    const { release } = await api('releases/rollback', { prefix: folder, to, current }, { method: 'POST' });
    return `Release ${release.number} has the content of release ${to}.`;
  };
  return (
    <Ask title={`Roll back to release ${to}?`} action="Roll back" disabled={!value} write={write} close={close} wide>
      <p>All machines receive these changes at once. The present content remains available as a release.</p>
      <Differences value={value} error={error} />
      <Command command={kvorum(`release rollback ${quote(folder)} ${to}`)} />
    </Ask>
  );
}

/** @param {{ folder: string, release: Release, close: () => void }} props */
function Repeat({ folder, release, close }) {
  const { value, error } = useResult(
    () => api('releases/diff', { prefix: folder, from: release.previous, to: release.number }),
    [],
  );
  const write = async () => {
    const started = await api('releases/edit', { prefix: folder, repeat: release.number }, { method: 'POST' });
    return `Release ${started.release.number} repeats release ${release.number}.`;
  };
  return (
    <Ask
      title={`Repeat release ${release.number}?`}
      action="Repeat rollout"
      disabled={!value}
      write={write}
      close={close}
      wide
    >
      <p>
        These changes become a new release, which passes all stages again:{' '}
        <code>
          <Text text={release.stages ?? ''} />
        </code>
      </p>
      <Differences value={value} error={error} />
    </Ask>
  );
}
