import { byteLength, countHidden } from '../bytes.js';
import { merge } from '../diff.js';
import { Diff } from '../difference.jsx';
import { ago, bytes, count, number } from '../format.js';
import { isJson } from '../json.js';
import { isOwnChange, write } from '../store.js';
import { Empty, notify, Text } from '../parts.jsx';
import { syntaxProblem } from '../plan.js';
import { useEffect, useState } from '../preact.js';
import { go, link } from '../route.js';
import { explain } from '../server.js';
import { editable } from '../value.js';
import { KeyRollouts } from './released.jsx';
import { SaveOptions, useSaving } from './saving.jsx';

// What was typed, by key: it stays while other pages are open.
const drafts = new Map();
addEventListener('beforeunload', e => {
  if (drafts.size) e.preventDefault();
});

/**
 * Write, review the difference, save. The write succeeds only if the key still
 * has the revision that was read. If not, both changes are shown and, where
 * they touch different lines, merged.
 */
export function Edit({ name, entry, reload }) {
  const draft = drafts.get(name);
  const [base, setBase] = useState(draft?.base ?? entry);
  const stored = editable(base?.value ?? '');
  const [text, setText] = useState(draft?.text ?? stored?.text);
  // After a conflict with a binary value, the typed text replaces that value.
  const editor = stored ?? (text === undefined ? null : editable(''));
  const [step, setStep] = useState('write');
  const [error, setError] = useState('');
  const [busy, setBusy] = useState(false);
  const [syntax, setSyntax] = useState(null); // the first syntax error in the reviewed value
  const value = editor?.store(text);
  // Releases contain no keys with a lease.
  const saving = useSaving(base?.lease ? '' : name, value, base?.revision ?? 0, step === 'review');
  const { ready } = saving;
  const releases = !!saving.folder;
  const untouched = text === editor?.text;
  const same = value === (base?.value ?? null);
  const json = base && isJson(base.value);
  const broken = json && !isJson(text);
  useEffect(() => {
    if (untouched) drafts.delete(name);
    else drafts.set(name, { base, text });
  }, [base, text]);
  const leave = () => {
    drafts.delete(name);
    go('key', name);
  };
  const stale = (entry?.revision ?? 0) !== (base?.revision ?? 0) && !isOwnChange(name, entry);

  const release = async () => {
    await saving.release(leave);
    await reload();
    setBusy(false);
  };
  const save = async () => {
    if (busy || same || !ready) return;
    if (releases && stale) return setStep('conflict');
    setBusy(true);
    setError('');
    if (releases) return release();
    try {
      const result = await write(name, value, base?.revision ?? 0);
      if (!result.done) {
        await reload();
        setStep('conflict');
      } else {
        const before = base?.value ?? null;
        notify('Saved', {
          undo: async () => {
            const undone = await write(name, before, result.revision);
            notify(
              undone.done ? 'Undone' : 'Not undone: the key has changed since. Its history has the earlier value.',
              { bad: !undone.done },
            );
          },
        });
        leave();
        reload();
      }
    } catch (failure) {
      setError(explain(failure));
    }
    setBusy(false);
  };
  const showReview = async reviewed => {
    setSyntax(await syntaxProblem(name, reviewed, json && !/\.(ya?ml|toml)$/i.test(name) ? 'json' : undefined));
    setStep('review');
  };
  const review = () => (stale ? setStep('conflict') : showReview(value));
  const press = e => {
    if (e.key === 'Enter' && (e.ctrlKey || e.metaKey)) {
      e.preventDefault();
      if (!same) {
        if (step === 'write') review();
        else if (step === 'review') save();
      }
    } else if (e.key === 'Escape') {
      e.preventDefault();
      if (step === 'review') setStep('write');
      else if (untouched) leave();
    }
  };

  if (!editor)
    return (
      <section class="pane">
        <Empty title="This value cannot be edited here">
          <p>It contains bytes that an editor would change.</p>
          <a class="button" href={link('key', name)}>
            Back
          </a>
        </Empty>
      </section>
    );
  if (step === 'conflict') {
    return (
      <Conflict
        base={base}
        mine={text}
        value={value}
        theirs={entry}
        cancel={leave}
        take={merged => {
          setBase(entry);
          setText(merged);
          showReview(merged);
        }}
      />
    );
  }
  const hidden = countHidden(text);
  return (
    <section class="pane edit" onKeyDown={press}>
      <header>
        <div>
          <h2>{step === 'write' ? 'Edit' : 'Save this?'}</h2>
          <p class="mono">
            <Text text={name} />
          </p>
        </div>
        {step === 'write' ? (
          <>
            <button type="button" onClick={leave}>
              Cancel
            </button>
            <button type="button" class="first" disabled={same} onClick={review}>
              Review
            </button>
          </>
        ) : (
          <>
            <button type="button" disabled={busy} onClick={() => setStep('write')}>
              Back
            </button>
            <button
              key="save"
              type="button"
              class="first"
              disabled={busy || same || !ready}
              onClick={e => e.detail < 2 && save() /* not the second half of a double click on Review */}
              ref={ready && !releases ? focusOnce : undefined}
            >
              {busy ? 'Saving …' : 'Save'}
            </button>
          </>
        )}
      </header>
      <KeyRollouts name={name} />
      {error && (
        <p class="error banner" role="alert">
          {error}
        </p>
      )}
      {step === 'review' && <SaveOptions saving={{ ...saving, mayBypass: saving.mayBypass && !stale }} focus />}
      {step === 'review' && syntax && !saving.failure && (
        <p class="banner warn" role="alert">
          Syntax error: <Text text={syntax} />. {(!releases || saving.allowsInvalid) && 'You can still save the value.'}
        </p>
      )}
      {stale && !error && (
        <p class="banner warn" role="status">
          {entry
            ? `${entry.user || 'Another client'} changed this key while you were editing.`
            : 'This key was deleted while you were editing.'}{' '}
          Review shows both changes.
        </p>
      )}
      {step === 'write' ? (
        <textarea
          class="body"
          spellcheck={false}
          value={text}
          onInput={e => {
            setText(e.target.value);
            setError('');
          }}
          aria-label="Value"
          ref={focusOnce}
        />
      ) : (
        <div class="body flush" tabindex="0" role="region" aria-label="Difference">
          <Diff
            before={base?.value ?? null}
            after={value}
            titles={[base ? `Now, revision ${number(base.revision)}` : 'The key does not exist', 'After saving']}
          />
        </div>
      )}
      <footer>
        <span>
          {broken ? (
            <>
              <b class="warn-text">No longer valid JSON.</b> {!releases && 'You can still save it.'}
            </>
          ) : json ? (
            `Valid JSON${editor.line ? ', stored on one line as before' : ''}.`
          ) : (
            'Text.'
          )}
          {hidden > 0 && (
            <>
              {' '}
              <b class="warn-text">{count(hidden, 'invisible character')}.</b>
            </>
          )}{' '}
          {bytes(byteLength(value))}.{' '}
          {same && !untouched
            ? 'This is the value that is stored.'
            : 'Saved only if the key has not changed meanwhile.'}
        </span>
      </footer>
    </section>
  );
}

const focusOnce = element => {
  if (!element || element.dataset.focused) return;
  element.dataset.focused = 'yes';
  element.focus();
  element.setSelectionRange?.(0, 0);
};

function Conflict({ base, mine, value, theirs, cancel, take }) {
  const textOf = entry => (entry ? (editable(entry.value)?.text ?? entry.value) : null);
  const [was, now] = [textOf(base), textOf(theirs)];
  const merged = merge(was, mine, now);
  const impossible = merged.clash || !theirs || !base || !editable(theirs.value);
  return (
    <section class="pane edit conflict" aria-labelledby="conflict">
      <header>
        <div>
          <h2 id="conflict" tabindex="-1" ref={focusOnce}>
            {theirs
              ? `${theirs.user || 'Another client'} ${base ? 'changed' : 'created'} this key while you were editing`
              : 'This key was deleted while you were editing'}
          </h2>
          <p>
            Nothing was overwritten.{' '}
            {impossible
              ? theirs
                ? 'Both changes touch the same lines.'
                : 'Your text can still be saved.'
              : 'The changes touch different lines: they can be merged.'}
          </p>
        </div>
      </header>
      <div class="body flush" tabindex="0" role="region" aria-label="Both changes">
        <h3>{theirs?.time ? `Their change, ${ago(theirs.time)}` : 'Their change'}</h3>
        <Diff before={base?.value ?? null} after={theirs?.value ?? null} context={1} />
        <h3>Your change</h3>
        <Diff before={base?.value ?? null} after={value} context={1} />
      </div>
      <footer class="choices">
        <button type="button" onClick={cancel}>
          Keep theirs
        </button>
        <button type="button" onClick={() => take(mine)}>
          Use mine instead
        </button>
        <button type="button" class="first" disabled={impossible} onClick={() => take(merged.text)}>
          Merge both
        </button>
      </footer>
    </section>
  );
}
