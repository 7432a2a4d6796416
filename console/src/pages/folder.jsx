// Dialogs that export, import, copy and move keys and folders.

import { Ask } from '../ask.jsx';
import { fromBytes } from '../bytes.js';
import { count, kvorum, quote } from '../format.js';
import { Command, Dialog, download, Switch, Text } from '../parts.jsx';
import { exportFolder, loadPlan } from '../plan.js';
import { useState } from '../preact.js';
import { go, isFolder } from '../route.js';
import { mayWrite, mayWriteBelow } from '../server.js';
import { listDeep } from '../store.js';
import { Progress, useTask } from '../task.jsx';
import { Review } from './review.jsx';

const nameOf = path => path.split('/').filter(Boolean).at(-1) ?? 'keys';

const contentOf = async file => fromBytes(new Uint8Array(await file.arrayBuffer()));

/** Saves a folder, or the chosen keys in it, as a document. */
export function Export({ folder, keys, revision, close }) {
  const task = useTask();
  const [format, setFormat] = useState('yaml');
  const [nested, setNested] = useState(false);
  const [warnings, setWarnings] = useState([]);
  const nests = nested && format !== 'env';
  const file = `${nameOf(folder)}.${format}`;
  const write = () =>
    task.run(async options => {
      const total = keys?.length ?? (await listDeep(folder, 0, 1, revision)).total;
      const request = { prefix: folder, keys: keys ?? undefined, revision: revision || 0, format, nested: nests };
      const exported = await exportFolder(request, total, options);
      download(file, exported.parts);
      setWarnings(exported.warnings);
      if (!exported.warnings.length) close();
      return `Exported ${count(exported.keys, 'key')}`;
    });
  const flags = `${nests ? ' --nested' : ''}${revision ? ` --at=${revision}` : ''}`;
  const title = `Export ${keys ? count(keys.length, 'key') : folder || 'all keys'}`;
  return (
    <Ask title={title} action="Download" write={write} stays close={close}>
      <Switch
        label="Format"
        value={format}
        set={setFormat}
        options={[
          ['yaml', 'YAML'],
          ['json', 'JSON'],
          ['env', '.env'],
        ]}
      />
      <label class="check">
        <input
          type="checkbox"
          checked={nests}
          disabled={format === 'env'}
          onChange={e => setNested(e.target.checked)}
        />
        Nested mappings and lists, without a revision
      </label>
      {nests && (
        <p class="faint">
          Keys store text without types, so a nested document guesses them: the text 3.10 becomes a number. A flat
          export keeps every value unchanged.
        </p>
      )}
      {!keys && <Command command={kvorum(`export ${quote(folder)} ${quote(file)}${flags}`)} />}
      {warnings.map(warning => (
        <p class="warn-text" role="alert">
          Warning: <Text text={warning} />.
        </p>
      ))}
      <Progress task={task} />
    </Ask>
  );
}

/** Writes the keys of a document below a folder, after a review. The server receives the bytes of the file. */
export function Import({ folder, close }) {
  const [text, setText] = useState('');
  const [file, setFile] = useState(null);
  const [planned, setPlanned] = useState(null);
  const title = `Import to ${folder || '/'}`;
  const read = async fields => {
    const request = {
      operation: 'apply',
      prefix: folder,
      content: file ? await contentOf(file) : text,
      name: file?.name,
      format: fields.format.value,
      encoding: file ? fields.encoding.value.trim() : '',
      document: Number(fields.document.value),
      strip_prefix: fields.strip.value || undefined,
      prune: fields.prune.checked,
    };
    setPlanned({ request, first: await loadPlan(request) });
  };
  // The form stays below the review, so that it keeps its fields.
  return (
    <>
      <Ask title={title} action="Review" disabled={!file && !text.trim()} write={read} stays close={close}>
        <label>
          A YAML, JSON, TOML, INI, .properties or .env file
          <input type="file" onChange={e => setFile(e.target.files[0])} />
        </label>
        {!file && (
          <label>
            Document
            <textarea
              class="mono"
              rows="8"
              value={text}
              placeholder={'colour: blue\ndb:\n  port: 5432'}
              onInput={e => setText(e.target.value)}
              spellcheck={false}
            />
          </label>
        )}
        <label class="check">
          <input type="checkbox" name="prune" disabled={!folder} />
          Delete keys that are not in the document
        </label>
        <details>
          <summary>Options</summary>
          <div class="sheet-form">
            <label>
              Format (--format)
              <select name="format">
                <option value="">Automatic</option>
                {['yaml', 'json', 'toml', 'ini', 'properties', 'env'].map(format => (
                  <option>{format}</option>
                ))}
              </select>
            </label>
            <label>
              Encoding of the file (--encoding)
              <input name="encoding" placeholder="UTF-8 or UTF-16" autocomplete="off" />
            </label>
            <label>
              Number of the YAML document (--document)
              <input name="document" type="number" min="1" />
            </label>
            <label>
              Prefix to remove from the names (--strip-prefix)
              <input name="strip" class="mono" autocomplete="off" />
            </label>
          </div>
        </details>
      </Ask>
      {planned && <Review title={title} {...planned} action="Import" close={close} back={() => setPlanned(null)} />}
    </>
  );
}

/** Replaces a value by the content of a file, after a review. */
export function Upload({ name, close }) {
  const [value, setValue] = useState(null);
  const choose = async e => {
    const [file] = e.target.files;
    if (file) setValue(await contentOf(file));
  };
  const request = { operation: 'put', keys: [name], content: value };
  if (value !== null) return <Review title={`Replace ${name}`} request={request} action="Save" close={close} />;
  return (
    <Dialog title="Upload a file as the value" close={close}>
      <div class="sheet-form">
        <label>
          File
          <input type="file" onChange={choose} />
        </label>
        <small>You review the difference before saving.</small>
      </div>
    </Dialog>
  );
}

/** Copies or moves a key, a folder, or the chosen keys in a folder. */
export function Transfer({ path, keys, move: moving, close }) {
  const [target, setTarget] = useState(path);
  const [move, setMove] = useState(!!moving);
  const [ready, setReady] = useState(false);
  const folder = !!keys || isFolder(path);
  const verb = move ? 'Move' : 'Copy';
  const denial = () => {
    if (move && !(keys ?? [path]).every(mayWrite)) return 'You may copy this, but not move it.';
    const targets = keys?.map(key => target + key.slice(path.length)) ?? [target];
    return targets.every(folder && !keys ? mayWriteBelow : mayWrite) ? '' : 'You may not write there.';
  };
  const problem =
    target === path
      ? 'Type another name.'
      : folder && !isFolder(target)
        ? 'The name of a folder ends with a slash.'
        : !folder && isFolder(target)
          ? 'Type a name after the slash.'
          : folder && !keys && (target.startsWith(path) || path.startsWith(target))
            ? 'One folder contains the other.'
            : denial();
  const selected = folder ? (keys ?? undefined) : [path];
  const request = { operation: move ? 'move' : 'copy', prefix: path, keys: selected, to: target };
  const what = keys ? count(keys.length, 'key') : path || 'all keys';
  if (ready) {
    const title = `${verb} ${what} to ${target}`;
    const command = !keys && kvorum(`${move ? 'mv' : 'cp'} ${quote(path)} ${quote(target)}`);
    const page = folder ? 'keys' : 'key';
    const note = move ? 'The old keys are deleted as soon as the new ones exist.' : '';
    return (
      <Review
        title={title}
        request={request}
        action={verb}
        note={note}
        command={command}
        close={close}
        back={() => setReady(false)}
        done={() => go(page, target)}
        undone={() => go(page, path)}
      />
    );
  }
  return (
    <Dialog title={`${verb} ${what}`} close={close}>
      <form
        class="sheet-form"
        onSubmit={e => {
          e.preventDefault();
          setReady(true);
        }}
      >
        <Switch
          label="Copy or move"
          value={move}
          set={setMove}
          options={[
            [false, 'Copy'],
            [true, 'Move or rename'],
          ]}
        />
        <label>
          New name
          <input
            class="mono"
            value={target}
            onInput={e => setTarget(e.target.value)}
            autofocus
            spellcheck={false}
            autocapitalize="none"
            autocomplete="off"
          />
        </label>
        <div class="choices">
          <small>{problem}</small>
          <button type="button" onClick={close}>
            Cancel
          </button>
          <button class="first" disabled={!!problem}>
            Review
          </button>
        </div>
      </form>
    </Dialog>
  );
}
