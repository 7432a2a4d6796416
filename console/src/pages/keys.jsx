import { ago, bytes, count, date, clock, dateAndClock, kvorum, number, rounded, since } from '../format.js';
import { INTERNAL, isHidden, list, listDeep, positionOf, revisionAt, search, timeOf } from '../store.js';
import { List, usePages } from '../list.jsx';
import {
  Ago,
  attempt,
  Command,
  Copy,
  copyText,
  Empty,
  Failure,
  Icon,
  Item,
  Items,
  Loading,
  Menu,
  notify,
  Text,
} from '../parts.jsx';
import { useEffect, useRef, useState } from '../preact.js';
import { go, isFolder, link, parentOf, replace, useParameter, useShortcuts } from '../route.js';
import { mayWrite, mayWriteBelow, useChanges, useResult, useShared } from '../server.js';
import { preview } from '../value.js';
import { BringBack, Delete, NewKey } from './change.jsx';
import { History } from './history.jsx';
import { Export, Import, Transfer } from './folder.jsx';
import { Key } from './key.jsx';

/** All folders from the top to a folder: '', '/', '/config/'. */
const levelsOf = folder => ['', ...Array.from(folder.matchAll(/\//g), m => folder.slice(0, m.index + 1))];

/**
 * Folders stand side by side, and to their right what is selected. Keys that do
 * not begin with a slash are at the top, which is shown only if there are any.
 */
export function Keys({ route, cluster }) {
  const revision = +route.query.get('rev') || null;
  const view = route.query.get('view');
  const top = useResult(() => list('', 0, 2, revision), [revision, route.key === '']).value;
  const slashOnly = !top || (top.total === 1 && top.entries[0].key === '/');
  const key = route.key === '' && slashOnly ? '/' : route.key;
  const page = route.isFolder ? 'keys' : 'key';
  const folder = isFolder(key) ? key : parentOf(key);
  const [dialog, setDialog] = useState(null);
  const close = () => {
    setDialog(null);
    if (route.query.get('new')) replace(page, key);
  };
  // The first visit opens the folder / if it has keys, because the top may hold little but the keys of locks.
  useEffect(() => {
    const atTop = () => location.hash === link('keys');
    if (!atTop() || sessionStorage.getItem('folder') !== null) return;
    list('/', 0, 1, null, true).then(
      ({ total }) => total > 0 && atTop() && replace('keys', '/'),
      () => {}, // the column reports the error
    );
  }, []);
  useEffect(() => {
    sessionStorage.setItem('folder', folder);
  }, [folder]);
  useEffect(() => {
    if (route.query.get('new')) setDialog('new');
  }, [route.query.get('new')]);
  useShortcuts({
    n: () => !revision && mayWriteBelow('') && setDialog('new'),
    w: () => go('live', key),
    c: async () => notify((await copyText(key)) ? `Copied ${key}` : 'The browser permits copying only with TLS.'),
    e: () => !route.isFolder && !revision && mayWrite(key) && go('key', key, { view: 'edit' }),
    h: () => !route.isFolder && go('key', key, { view: 'history' }),
  });

  if (revision && revision < cluster.compacted) {
    return (
      <>
        <h1 class="unseen">Keys</h1>
        <Empty title={`Revision ${number(revision)} is no longer kept`}>
          <p>
            The history begins at revision {number(cluster.compacted)}. Earlier states are only in{' '}
            <a href="#/backups">backups</a>.
          </p>
          <a class="button" href={link(page, key)}>
            Back to now
          </a>
        </Empty>
      </>
    );
  }
  const levels = levelsOf(folder).slice(slashOnly ? 1 : 0);
  const columns = levels.slice(-3);
  return (
    <>
      <h1 class="unseen">Keys</h1>
      <div class="place">
        <Path path={key} page={page} slashOnly={slashOnly} revision={revision} />
        {view !== 'history' && (
          <>
            {route.isFolder && <InternalKeys folder={key} revision={revision} />}
            <AsOf revision={revision} path={key} page={page} />
            <button type="button" onClick={() => setDialog('new')} disabled={!mayWriteBelow('') || !!revision}>
              New key
            </button>
          </>
        )}
      </div>
      {revision && <Past revision={revision} path={key} page={page} />}
      <div class={`panes ${route.isFolder ? 'at-folder' : 'at-key'} ${view === 'history' ? 'only' : ''}`}>
        {view !== 'history' && (
          <div class="columns">
            {columns.map((prefix, i) => (
              <Column
                key={prefix}
                prefix={prefix}
                selected={columns[i + 1] ?? (route.isFolder ? null : key)}
                revision={revision}
                hide={!key.startsWith(INTERNAL)}
              />
            ))}
          </div>
        )}
        {route.isFolder ? (
          <Folder key={key} folder={key} revision={revision} />
        ) : view === 'history' ? (
          <History key={key} name={key} route={route} />
        ) : (
          <Key key={key} name={key} revision={revision} editing={view === 'edit'} />
        )}
      </div>
      {dialog === 'new' && <NewKey folder={folder} close={close} />}
    </>
  );
}

function Path({ path, page, slashOnly, revision }) {
  const steps = levelsOf(path).slice(slashOnly ? 1 : 0);
  if (page === 'key') steps.push(path);
  return (
    <nav class="path" aria-label="Path">
      {steps.map((step, i) => {
        const last = i === steps.length - 1;
        const name =
          step === '' ? 'top' : step === '/' ? '/' : step.slice(parentOf(step).length).replace(/\/$/, '') || '""';
        return (
          <>
            <a
              href={link(last ? page : 'keys', step, { rev: revision })}
              aria-current={last ? 'page' : null}
              aria-label={step === '/' ? 'Top' : null}
            >
              <Text text={name} />
            </a>
            {step.length > 1 && isFolder(step) && !(last && page === 'key') && <i>/</i>}
          </>
        );
      })}
      <Copy text={path} label="Copy path" />
    </nav>
  );
}

/**
 * The link to the internal keys that a folder hides, if the user may read any.
 * @param {{ folder: string, revision: number | null }} props
 */
function InternalKeys({ folder, revision }) {
  const hides = INTERNAL.startsWith(folder) && isHidden(INTERNAL, folder);
  const newest = useChanges();
  const { value } = useResult(() => hides && list(INTERNAL, 0, 1, revision), [hides, revision, revision ?? newest]);
  if (!hides || !value?.keys) return null;
  return (
    <a class="internal" href={link('keys', INTERNAL, { rev: revision })}>
      Show {count(value.keys, 'internal key')}
    </a>
  );
}

const times = [
  ['10 minutes ago', '10m'],
  ['1 hour ago', '1h'],
  ['3 hours ago', '3h'],
  ['Yesterday at this time', '24h'],
  ['3 days ago', '72h'],
];

/** The whole store at another time. */
function AsOf({ revision, path, page }) {
  const open = time => attempt(async () => go(page, path, { rev: await revisionAt(time) }));
  const { cluster } = useShared();
  const time = useResult(() => (revision ? timeOf(revision) : null), [revision]).value;
  const [opened] = useState(() => `${date(Date.now())}T${clock(Date.now())}`);
  const choose = e => {
    e.preventDefault();
    const { value } = e.target.elements.time;
    if (value) open(new Date(value).toISOString());
  };
  return (
    <Menu
      align="left"
      label={
        <>
          {revision ? (time ? dateAndClock(time) : `Revision ${number(revision)}`) : 'As of now'}
          <Icon name="down" />
        </>
      }
    >
      <p>
        View the store at an earlier time.
        {cluster.history_since && (
          <>
            {' '}
            History begins <Ago time={cluster.history_since} />.
          </>
        )}
      </p>
      <Items label="Time">
        {revision && <Item onClick={() => go(page, path)}>Now</Item>}
        {times.map(([name, back]) => (
          <Item onClick={() => open(back)}>{name}</Item>
        ))}
      </Items>
      <form onSubmit={choose}>
        <label>
          At
          <input type="datetime-local" name="time" step="1" defaultValue={opened} />
        </label>
        <button>Show</button>
      </form>
    </Menu>
  );
}

function Past({ revision, path, page }) {
  const [open, setOpen] = useState(false);
  const time = useResult(() => timeOf(revision), [revision]).value;
  return (
    <div class="past">
      <span>
        The store as it was{' '}
        {time && (
          <>
            <b>
              <Ago time={time} />
            </b>
            ,
          </>
        )}{' '}
        at revision {number(revision)}.
      </span>
      {mayWrite(path) && (
        <button type="button" onClick={() => setOpen(true)}>
          Restore this {page === 'keys' ? 'folder' : 'key'} …
        </button>
      )}
      <a href={link(page, path)}>Back to now</a>
      {open && <BringBack revision={revision} time={time} path={path} page={page} close={() => setOpen(false)} />}
    </div>
  );
}

const columnId = prefix =>
  'column' + Array.from(prefix, c => (/\w/.test(c) ? c : `-${c.codePointAt(0).toString(16)}-`)).join('');
const focusOn = prefix => setTimeout(() => document.getElementById(columnId(prefix))?.focus(), 60);

const pageOf = entry => (entry.folder ? 'keys' : 'key');

/** How far keys move in a list. */
const steps = { ArrowDown: 1, ArrowUp: -1, PageDown: 20, PageUp: -20, Home: -Infinity, End: Infinity };

/** One folder. The arrow keys move along it, into folders and out of them. */
function Column({ prefix, selected, revision, hide }) {
  const newest = useChanges();
  const query = { rev: revision };
  const pages = usePages(
    (offset, limit) => list(prefix, offset, limit, revision, hide),
    [revision, revision ?? newest, hide],
  );
  const position =
    useResult(() => (selected ? positionOf(prefix, selected, revision, hide) : -1), [selected, revision, pages.total])
      .value ?? -1;
  const id = columnId(prefix);
  const open = i =>
    attempt(async () => {
      const entry = pages.at(i) ?? (await list(prefix, i, 1, revision, hide)).entries[0];
      if (entry) go(pageOf(entry), entry.key, query);
    });
  const enter = folder =>
    attempt(async () => {
      const [first] = (await list(folder, 0, 1, revision, hide)).entries;
      if (first) {
        go(pageOf(first), first.key, query);
        focusOn(folder);
      }
    });
  const press = e => {
    const move = steps[e.key];
    if (move) open(Math.max(0, Math.min(pages.total - 1, position + move)));
    else if (e.key === 'ArrowRight' || e.key === 'Enter') {
      if (!selected) open(0);
      else if (isFolder(selected)) enter(selected);
    } else if (e.key === 'ArrowLeft' && prefix !== '') {
      go('keys', prefix, query);
      focusOn(parentOf(prefix));
    } else return;
    e.preventDefault();
  };
  const { total, answer } = pages;
  return (
    <section class="column" aria-label={`Folder ${prefix || 'top'}`}>
      <List
        id={id}
        label={prefix || 'Top'}
        total={total}
        active={position}
        onKeyDown={press}
        row={i => {
          const entry = pages.at(i);
          if (!entry)
            return (
              <div key={i} role="option" aria-selected="false" class="entry">
                <span>…</span>
              </div>
            );
          return (
            <a
              key={i}
              id={`${id}-${i}`}
              role="option"
              tabindex="-1"
              aria-selected={i === position}
              class={`entry ${entry.time && !revision && since(entry.time) < 3000 ? 'fresh' : ''}`}
              href={link(pageOf(entry), entry.key, query)}
            >
              <span title={entry.name}>
                <Text text={entry.name === '' ? '(the folder itself)' : entry.name} />
              </span>
              {entry.folder && <small>{rounded(entry.keys)}</small>}
            </a>
          );
        }}
      />
      <footer>
        {pages.error ? (
          'Could not be loaded'
        ) : !pages.loaded ? (
          <Loading />
        ) : !total ? (
          'Empty'
        ) : answer.keys === total ? (
          count(total, 'key')
        ) : (
          `${count(total, 'entry', 'entries')}, ${count(answer.keys, 'key')}`
        )}
      </footer>
    </section>
  );
}

/** The v2 API marks directories with empty keys, whose names end with a slash. */
const isMarker = entry => isFolder(entry.key) && entry.value === '';

/** All keys below a folder with the beginnings of their values, or those that contain a text. */
function Folder({ folder, revision }) {
  const [text, setText] = useParameter('find');
  const [dialog, setDialog] = useState(null);
  const [chosen, setChosen] = useState(null); // the names of selected keys; null while a click opens a key
  const [values, setValues] = useState(false); // on a small screen: the keys below the folder, not its list
  const [active, setActive] = useState(-1);
  const keys = chosen?.size ? [...chosen] : undefined;
  const close = () => setDialog(null);
  const choose = key => setChosen(new Set(chosen.has(key) ? [...chosen].filter(k => k !== key) : [...chosen, key]));
  const newest = useChanges();
  const pages = usePages(
    (offset, limit) => listDeep(folder, offset, limit, revision, true),
    [revision, revision ?? newest],
  );
  const found = useSearch(folder, text, newest);
  const deleted = () => {
    setChosen(new Set());
    found.refresh();
  };
  const { total } = pages;
  const { cluster } = useShared();
  if (pages.error && !pages.loaded)
    return (
      <section class="pane">
        <Failure error={pages.error} />
      </section>
    );
  if (pages.loaded && !total && cluster.keys === 0) {
    return (
      <section class="pane">
        <Empty title="The store is empty">
          <p>Add a key:</p>
          <Command command={kvorum('put /config/colour blue')} />
        </Empty>
      </section>
    );
  }
  const row = (entry, i) => (
    <a
      class={chosen && i === active ? 'below active' : 'below'}
      id={`below-${i}`}
      role="option"
      aria-selected={chosen ? chosen.has(entry.key) : i === active}
      tabindex="-1"
      href={link('key', entry.key, { rev: revision })}
      onClick={
        chosen &&
        (e => {
          e.preventDefault();
          choose(entry.key);
        })
      }
    >
      {chosen && <i class="box">{chosen.has(entry.key) && <Icon name="check" />}</i>}
      <span class="name">
        <Text text={entry.key.slice(folder.length) || '(the folder itself)'} />
      </span>
      <span class="value">{isMarker(entry) ? 'v2 directory marker' : <Text text={preview(entry.value ?? '')} />}</span>
      <small>{entry.time ? ago(entry.time) : bytes(entry.size)}</small>
    </a>
  );
  const at = text ? i => found.entries[i] : pages.at;
  const rows = text ? found.entries.length : total;
  const press = e => {
    const move = steps[e.key];
    if (move) setActive(Math.max(0, Math.min(rows - 1, active + move)));
    else if (chosen && e.key === ' ' && at(active)) choose(at(active).key);
    else if (e.key === 'Enter' && at(active)) go('key', at(active).key, { rev: revision });
    else return;
    e.preventDefault();
  };
  return (
    <section class={`pane folder ${text || values || chosen ? 'open' : ''}`} aria-label={`Keys below ${folder}`}>
      <header>
        <div>
          <h2>
            <Text text={folder === '/' || folder === '' ? 'All keys' : folder.slice(parentOf(folder).length)} />
          </h2>
          {pages.loaded ? <p>{count(total, 'key')}</p> : <Loading />}
        </div>
        {!revision && (
          <input
            type="search"
            aria-label="Search in keys and values"
            placeholder="Search in keys and values"
            value={text}
            onInput={e => setText(e.target.value)}
          />
        )}
        <button type="button" class="narrow" aria-pressed={values} onClick={() => setValues(!values)}>
          Values
        </button>
        <Menu
          label={
            <>
              Folder
              <Icon name="down" />
            </>
          }
        >
          <Items label="Folder">
            <Item href={link('live', folder)} hint="w">
              Watch live
            </Item>
            <Item disabled={!total} onClick={() => setDialog('export')}>
              Export …
            </Item>
            {revision === null && (
              <>
                <Item disabled={!mayWriteBelow(folder)} onClick={() => setDialog('import')}>
                  Import …
                </Item>
                <Item disabled={!total} onClick={() => setChosen(chosen ? null : new Set())}>
                  {chosen ? 'Cancel selection' : 'Select keys'}
                </Item>
                <Item disabled={!total || !mayWriteBelow('')} onClick={() => setDialog('copy')}>
                  Copy …
                </Item>
                <Item disabled={!total || !mayWrite(folder)} onClick={() => setDialog('move')}>
                  Move or rename …
                </Item>
                <Item danger disabled={!total || !mayWrite(folder)} onClick={() => setDialog('delete')}>
                  Delete …
                </Item>
              </>
            )}
          </Items>
        </Menu>
      </header>
      <List
        id="below"
        label={`Keys below ${folder}`}
        total={rows}
        active={active}
        onKeyDown={press}
        row={i => {
          const entry = at(i);
          return entry ? (
            <div role="presentation" key={i}>
              {row(entry, i)}
            </div>
          ) : (
            <div key={i} role="option" aria-selected="false" class="below">
              …
            </div>
          );
        }}
      />
      <footer>
        <span role="status">
          {!text ? (
            pages.loaded ? (
              `${count(total, 'key')}${folder && ` below ${folder}`}`
            ) : (
              ' '
            )
          ) : found.running && !found.entries.length ? (
            'Searching …'
          ) : found.error && !found.searched ? (
            found.error.message
          ) : (
            <>
              {count(found.entries.length, 'match', 'matches')} in{' '}
              {found.next ? `the first ${number(found.searched)} of ` : ''}
              {count(found.keys, 'key')}
              {found.error
                ? `. ${found.error.message}`
                : found.next &&
                  !found.running && (
                    <>
                      {' '}
                      <button type="button" class="quiet" onClick={found.more}>
                        Continue searching
                      </button>
                    </>
                  )}
            </>
          )}
        </span>
      </footer>
      {chosen && (
        <div class="chosen" role="group" aria-label="Selected keys">
          <b role="status">{chosen.size ? `${count(chosen.size, 'key')} selected` : 'Select keys'}</b>
          <button type="button" disabled={!chosen.size} onClick={() => setDialog('export')}>
            Export
          </button>
          <button type="button" disabled={!keys || !mayWriteBelow('')} onClick={() => setDialog('copy')}>
            Copy or move …
          </button>
          <button type="button" class="danger" disabled={!keys?.every(mayWrite)} onClick={() => setDialog('delete')}>
            Delete …
          </button>
          <button type="button" onClick={() => setChosen(null)}>
            Done
          </button>
        </div>
      )}
      {dialog === 'delete' && <Delete path={folder} keys={keys} close={close} done={keys && deleted} />}
      {dialog === 'export' && <Export folder={folder} keys={keys} revision={revision} close={close} />}
      {dialog === 'import' && <Import folder={folder} close={close} />}
      {(dialog === 'copy' || dialog === 'move') && (
        <Transfer path={folder} keys={keys} move={dialog === 'move'} close={close} />
      )}
    </section>
  );
}

const MATCHES = 200;
const QUICK_MS = 500;

/**
 * Searches in parts until there are enough matches, and says how far it is. A search that was quick is repeated when
 * newest changes; its matches stay until the new ones are complete.
 */
function useSearch(prefix, text, newest) {
  const start = { entries: [], searched: 0, keys: 0, next: null, running: true, error: null };
  const [state, setState] = useState(start);
  const job = useRef({ id: 0, tookMs: Infinity }).current;
  const run = async (from, most, showsParts) => {
    const id = ++job.id;
    const began = performance.now();
    let current = { ...from, error: null };
    job.tookMs = Infinity;
    try {
      do {
        const page = await search(prefix, text, current.next);
        if (id !== job.id) return;
        current = {
          ...current,
          entries: [...current.entries, ...page.entries],
          searched: current.searched + page.searched,
          keys: page.keys,
          next: page.next,
          running: !!page.next,
        };
        if (showsParts) setState(current);
      } while (current.next && current.entries.length < most);
    } catch (error) {
      current = { ...current, error };
    }
    if (id !== job.id) return;
    job.tookMs = performance.now() - began;
    setState({ ...current, running: false });
  };
  const refresh = () => text && run(start, Math.max(MATCHES, state.entries.length), false);
  useEffect(() => {
    setState(start);
    const timer = text && setTimeout(run, 200, start, MATCHES, true);
    return () => {
      job.id++;
      job.tookMs = Infinity;
      clearTimeout(timer);
    };
  }, [prefix, text]);
  useEffect(() => {
    if (job.tookMs < QUICK_MS) refresh();
  }, [newest]);
  return { ...state, refresh, more: () => run(state, state.entries.length + MATCHES, true) };
}
