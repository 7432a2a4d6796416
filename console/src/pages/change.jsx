// Dialogs that create, delete and bring back keys.

import { byteLength, fromBytes } from '../bytes.js';
import { useConfirmation } from '../confirm.jsx';
import { bytes, count, dateAndClock, kvorum, number, quote } from '../format.js';
import { execute, loadPlan, syntaxProblem, undo } from '../plan.js';
import { exists, INTERNAL, write } from '../store.js';
import { Command, Dialog, notify, Text } from '../parts.jsx';
import { useState } from '../preact.js';
import { go, isFolder, link, parentOf } from '../route.js';
import { explain, mayWrite, useResult } from '../server.js';
import { Progress, useTask } from '../task.jsx';
import { isBinary } from '../value.js';
import { useOwner } from './released.jsx';
import { Review, skippedByUndo } from './review.jsx';
import { SaveOptions, usePlanSaving, useSaving } from './saving.jsx';

let unsaved = ''; // the typed value of a key that was not created: it is there again the next time

export function NewKey({ folder, close }) {
  const [key, setKey] = useState(folder);
  const [value, setValue] = useState(unsaved);
  const [error, setError] = useState('');
  const [busy, setBusy] = useState(false);
  const there =
    useResult(async () => (key && !isFolder(key) && (await exists(key).catch(() => false)) ? key : null), [key])
      .value === key;
  const [warned, setWarned] = useState(null); // {key, value, problem} of the last syntax error
  const syntax = warned?.key === key && warned.value === value && warned.problem;
  const allowed = mayWrite(key);
  const saving = useSaving(key, value, 0);
  const disabled = busy || there || isFolder(key) || !allowed || !saving.ready;
  const leave = () => {
    unsaved = '';
    close();
    go('keys', key);
  };
  const choose = async e => {
    const [file] = e.target.files;
    if (file) setValue(fromBytes(new Uint8Array(await file.arrayBuffer())));
  };
  const save = async e => {
    e.preventDefault();
    setBusy(true);
    setError('');
    if (saving.folder) {
      await saving.release(leave);
      setBusy(false);
      return;
    }
    const problem = !syntax && (await syntaxProblem(key, value));
    if (problem) {
      setWarned({ key, value, problem });
      setBusy(false);
      return;
    }
    try {
      const result = await write(key, value, 0);
      if (result.done) {
        leave();
        notify(`Created ${key}`, {
          undo: async () =>
            notify(
              (await write(key, null, result.revision)).done ? 'Undone' : 'Not undone: the key has changed since.',
            ),
        });
        return;
      }
      setError('Another client has just created this key. Nothing was overwritten.');
    } catch (failure) {
      setError(explain(failure));
    }
    setBusy(false);
  };
  return (
    <Dialog title="New key" close={close} wide={!!saving.folder}>
      <form class="sheet-form" onSubmit={save}>
        <label>
          Key
          <input
            class="mono"
            value={key}
            onInput={e => {
              setKey(e.target.value);
              setError('');
            }}
            autofocus
            spellcheck={false}
            autocapitalize="none"
            autocomplete="off"
          />
        </label>
        <label>
          Value
          {isBinary(value) ? (
            <span>A file with {bytes(byteLength(value))}</span>
          ) : (
            <textarea
              class="mono"
              rows={saving.folder ? 4 : 7}
              value={value}
              onInput={e => setValue((unsaved = e.target.value))}
              spellcheck={false}
            />
          )}
        </label>
        <label>
          Or a file
          <input type="file" onChange={choose} />
        </label>
        {!saving.folder && (
          <Command command={kvorum(`put ${quote(key || 'KEY')} ${quote(byteLength(value) < 200 ? value : '…')}`)} />
        )}
        <SaveOptions saving={saving} />
        {syntax && (
          <p class="warn-text" role="alert">
            Syntax error: <Text text={syntax} />.
          </p>
        )}
        <p class="error" role="alert">
          {there ? (
            <>
              This key exists.{' '}
              <a href={link('keys', key)} onClick={close}>
                Open it
              </a>
            </>
          ) : !allowed && !isFolder(key) ? (
            'You may not write this key.'
          ) : (
            error
          )}
        </p>
        <div class="choices">
          <small>A folder exists as soon as it has a key</small>
          <button type="button" onClick={close}>
            Cancel
          </button>
          <button class="first" disabled={disabled}>
            {saving.folder ? 'Save' : syntax ? 'Create anyway' : 'Create'}
          </button>
        </div>
      </form>
    </Dialog>
  );
}

const UNDO_MAX = 10_000; // keys

/**
 * Deletes keys that have not changed since they are listed here, or all keys below a folder. Afterwards it calls done,
 * which by default opens the folder above.
 */
export function Delete({ path, keys, close, done = () => go('keys', parentOf(path)) }) {
  const [error, setError] = useState('');
  const task = useTask();
  const request = { operation: 'delete', ...(keys ? { keys } : { prefix: path }) };
  const below = useResult(() => loadPlan(request), []);
  const plan = below.value;
  const saving = usePlanSaving(request, plan);
  const { changes: entries = [], keys: total = 0, owned: leased = 0 } = plan ?? {};
  const [confirmed, confirmation] = useConfirmation(total);
  const one = keys?.length === 1;
  const name = one ? keys[0] : path;
  const owner = useOwner(name);
  const containsInternal = !keys && path !== INTERNAL && INTERNAL.startsWith(path); // the command del would delete them
  const run = async () => {
    setError('');
    if (saving.folder)
      return task.run(() =>
        saving.release(() => {
          close();
          if (keys && isFolder(path)) done();
        }),
      );
    try {
      const outcome = await task.run(options => execute(plan, options));
      const { error: ended } = outcome;
      close();
      if (!ended) done();
      const back = async () => {
        const restored = await undo(plan, outcome);
        notify(`Restored ${count(restored.keys, 'key')}${skippedByUndo(restored.skipped)}`);
        go(one ? 'key' : 'keys', name);
      };
      const more = !ended ? '' : `. ${ended.name === 'AbortError' ? 'Stopped.' : explain(ended)}`;
      notify(`Deleted ${one ? name : count(outcome.keys, 'key')}${more}`, {
        undo: outcome.keys <= UNDO_MAX && back,
        bad: !!ended,
      });
      return;
    } catch (failure) {
      setError(explain(failure));
    }
    below.reload();
  };
  return (
    <Dialog title={`Delete ${one ? 'this key' : count(total, 'key')}?`} close={close} wide={!!saving.folder}>
      <ul class="doomed">
        {entries.slice(0, 8).map(e => (
          <li class="mono">
            <Text text={e.key} />
          </li>
        ))}
        {total > 8 && <li>and {number(total - 8)} more</li>}
      </ul>
      <p>
        {leased > 0 &&
          `${count(leased, 'key has', 'keys have')} a lease or TTL: programs use ${leased > 1 ? 'them' : 'it'}. `}
        {!saving.folder && 'Watchers receive the change immediately. '}As long as history is kept, keys without a lease
        can be restored.
      </p>
      {containsInternal && <p>The keys of services, locks, queues and releases below {INTERNAL} are not deleted.</p>}
      <SaveOptions saving={saving} owner={owner} />
      {confirmation}
      {(one || !keys) && !containsInternal && !saving.folder && (
        <Command command={kvorum(`del ${one ? '' : '--prefix '}${quote(name)}`)} />
      )}
      <p class="error" role="alert">
        {error || below.error?.message}
      </p>
      <Progress task={task} />
      <div class="choices">
        <button type="button" onClick={close} autofocus>
          Cancel
        </button>
        <button
          type="button"
          class="danger first"
          disabled={task.busy || owner === undefined || !saving.ready || !total || !confirmed}
          onClick={run}
        >
          Delete
        </button>
      </div>
    </Dialog>
  );
}

/** Undoes what happened below a path since a revision, for example a deployment. */
export function BringBack({ revision, time, path, page, close }) {
  const then = time ? dateAndClock(time) : `revision ${number(revision)}`;
  const prefix = path ? quote(path) : '"" --all-keys';
  return (
    <Review
      title={`Restore ${path} as of ${then}`}
      request={{ operation: 'restore', at: revision, ...(page === 'keys' ? { prefix: path } : { keys: [path] }) }}
      action="Restore"
      said={`Restored ${path} as of ${then}`}
      command={page === 'keys' && kvorum(`restore-prefix ${prefix} --at=${revision}`)}
      close={close}
      done={() => go(page, path)}
    />
  );
}
