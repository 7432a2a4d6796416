import { clock, count } from './format.js';
import { listFrom } from './store.js';
import { addressOf, PageBar, PageTabs } from './navigation.jsx';
import { attempt, Dialog, favicon, Icon, Item, Items, Mark, Menu, Message, Text } from './parts.jsx';
import { render, useEffect, useState } from './preact.js';
import { link, useChords, useRoute, useShortcuts } from './route.js';
import { isReadOnly, poll, signOut, useShared } from './server.js';
import { setTheme, theme, themes } from './theme.js';
import { Access } from './pages/access.jsx';
import { Backups } from './pages/backups.jsx';
import { Cluster } from './pages/cluster.jsx';
import { Keys } from './pages/keys.jsx';
import { Leases } from './pages/leases.jsx';
import { Live } from './pages/live.jsx';
import { Locks } from './pages/locks.jsx';
import { Machines } from './pages/machines.jsx';
import { Overview } from './pages/overview.jsx';
import { Queues } from './pages/queues.jsx';
import { Releases } from './pages/releases.jsx';
import { Services } from './pages/services.jsx';
import { SignIn, SignInAgain } from './pages/signin.jsx';
import { Usage } from './pages/usage.jsx';

// The pages in the order of the navigation. navigation.jsx describes the fields.
const pages = [
  { id: 'overview', name: 'Overview', group: '', letter: 'o', icon: 'home', Page: Overview },
  { id: 'keys', name: 'Keys', group: 'Data', letter: 'k', icon: 'keys', Page: Keys },
  { id: 'releases', name: 'Releases', group: 'Data', letter: 'r', Page: Releases },
  { id: 'live', name: 'Live', group: 'Data', letter: 'l', Page: Live },
  { id: 'leases', name: 'Leases', group: 'Data', letter: 'e', Page: Leases },
  { id: 'services', name: 'Services', group: 'Applications', letter: 's', icon: 'pulse', Page: Services },
  { id: 'machines', name: 'Machines', group: 'Applications', letter: 'm', Page: Machines },
  { id: 'locks', name: 'Locks', group: 'Applications', letter: 'x', Page: Locks },
  { id: 'queues', name: 'Queues', group: 'Applications', letter: 'q', Page: Queues },
  { id: 'cluster', name: 'Members', group: 'Cluster', letter: 'c', icon: 'members', Page: Cluster },
  { id: 'usage', name: 'Usage', group: 'Cluster', letter: 'u', Page: Usage },
  { id: 'access', name: 'Access', group: 'Cluster', letter: 'a', Page: Access },
  { id: 'backups', name: 'Backups', group: 'Cluster', letter: 'b', Page: Backups },
];

function App() {
  const { cluster, session, lostAt, problem } = useShared();
  const route = useRoute();
  const [open, setOpen] = useState(null);
  const page = pages.find(p => p.id === route.page) ?? pages[0];
  const { status } = cluster ?? {};
  useEffect(() => {
    // a problem is seen in the tab, too
    const problem = cluster && status.level !== 'good' && status.short;
    document.title = [problem, page.name, cluster?.name ?? 'kvorum'].filter(Boolean).join(' · ');
    if (cluster) document.querySelector('link[rel=icon]').href = favicon(cluster, status.level);
  }, [page, cluster?.name, status?.short, status?.level]);
  useShortcuts({ '/': () => setOpen('find'), '?': () => setOpen('help') });
  const turnTo = letter => {
    location.hash = addressOf(pages.find(p => p.letter === letter));
  };
  useChords(
    pages.map(p => p.letter),
    turnTo,
    () => setOpen(open ? null : 'find'),
  );

  if (session?.auth && !session.user && !session.over) return <SignIn />;
  const navigation = <PageBar pages={pages} current={page} />;
  if (!cluster) {
    return (
      <>
        <header class="top">
          <span class="brand">kvorum</span>
          {navigation}
        </header>
        <main class="signin">
          <p role="status">{lostAt ? 'The member is not responding. Retrying …' : problem}</p>
        </main>
      </>
    );
  }
  const close = () => setOpen(null);
  const member = cluster.members.find(m => m.id === cluster.member);
  const name = session.user || member?.name;
  const folder = route.page === 'keys' && route.key.slice(0, route.key.lastIndexOf('/') + 1);
  return (
    <>
      <a
        class="skip"
        href="#main"
        onClick={e => {
          e.preventDefault();
          document.querySelector('main').focus();
        }}
      >
        Skip to content
      </a>
      <header class="top">
        <a class="brand" href="#/overview" aria-label={`${cluster.name}: ${status.short}`}>
          <Mark quorum={cluster} />
          <span>{cluster.name}</span>
        </a>
        {navigation}
        <button type="button" class="find" aria-label="Find a key or a page" onClick={() => setOpen('find')}>
          <Icon name="find" />
          <span>Find a key or a page</span>
          <kbd>/</kbd>
        </button>
        <Menu
          plain
          name={`${name}, settings`}
          label={
            <>
              <span class="user">{name}</span>
              <Icon name="down" />
            </>
          }
        >
          <p>
            {session.user && (
              <>
                Signed in as <b>{session.user}</b>.{' '}
              </>
            )}
            Connected to {member?.name}. {isReadOnly() && 'The console is read-only.'}
          </p>
          <Items label="Settings">
            {Object.entries(themes).map(([id, title]) => (
              <Item hint={theme() === id ? 'current' : ''} onClick={() => setTheme(id)}>
                {title}
              </Item>
            ))}
            <Item onClick={() => setOpen('help')} hint="?">
              Keyboard shortcuts
            </Item>
            <Item href="licences.txt">Licences</Item>
            {session.user && <Item onClick={() => attempt(signOut)}>Sign out</Item>}
          </Items>
        </Menu>
      </header>
      {lostAt ? (
        <Lost cluster={cluster} member={member} since={lostAt} />
      ) : (
        status.level !== 'good' &&
        page.id !== 'overview' && (
          <a class={`strip ${status.level}`} href="#/overview">
            <b>{status.title}</b>
            <span>Show the remedy</span>
          </a>
        )
      )}
      {!lostAt && status.id === 'no-quorum' && <CutOff cluster={cluster} member={member} />}
      <main id="main" tabindex="-1" class={page.id}>
        <page.Page key={page.id} route={route} cluster={cluster} />
      </main>
      <PageTabs pages={pages} current={page} />
      <Message />
      {session.over && <SignInAgain />}
      {open === 'find' && <Find from={folder || '/'} close={close} />}
      {open === 'help' && <Help close={close} />}
    </>
  );
}

/** The member that serves the page has stopped: the others have the same page. */
function Lost({ cluster, member, since }) {
  const others = cluster.members.filter(m => m !== member && m.answers && m.client_urls[0]);
  return (
    <div class="strip bad" role="alert">
      <b>{member?.name ?? 'The member'} is no longer responding.</b> The page shows the state at {clock(since)}.
      {others.map(m => (
        <a href={`${m.client_urls[0]}/ui/${location.hash}`}>Continue at {m.name}</a>
      ))}
    </div>
  );
}

/**
 * A member without a quorum cannot tell whether the others are down, or continue without it.
 * @param {{ cluster: { members: { name: string, answers: boolean, client_urls: string[] }[] }, member?: object }} props
 */
function CutOff({ cluster, member }) {
  const others = cluster.members.filter(m => m !== member && !m.answers && m.client_urls[0]);
  return (
    <div class="strip warn" role="status">
      <b>This page may be outdated.</b> If this member is only cut off, the others still work.
      {others.map(m => (
        <a href={`${m.client_urls[0]}/ui/${location.hash}`}>Try {m.name}</a>
      ))}
    </div>
  );
}

const actions = [
  { name: 'New key', to: link('keys', '', { new: 1 }) },
  { name: 'Add a member', to: link('cluster', '', { add: 1 }) },
  { name: 'Check permissions', to: '#/access' },
  { name: 'Deleted keys', to: link('live', '', { show: 'deleted' }) },
  { name: 'Back up now', to: '#/backups' },
];

/** One field for everything. A path is completed like in a shell; other text finds pages and actions. */
function Find({ from, close }) {
  const [text, setText] = useState(from);
  const [found, setFound] = useState([]);
  const [selected, setSelected] = useState(0);
  const [note, setNote] = useState(''); // why the list of keys is empty or incomplete
  const path = text.includes('/');
  useEffect(() => {
    let current = true;
    setSelected(0);
    setNote('');
    const named = [...pages.map(p => ({ ...p, hint: `g ${p.letter}`, to: addressOf(p) })), ...actions];
    const matches = ({ name, group = '' }) => `${name} ${group}`.toLowerCase().includes(text.toLowerCase());
    const first = path ? [] : named.filter(matches);
    const search = { name: `Search for “${text}” in keys and values`, to: link('keys', '', { find: text }) };
    const last = text.trim() && text !== from ? [search] : [];
    setFound(path ? [] : [...first, ...last]);
    const completed = path || !text ? complete(text) : Promise.all([complete(`/${text}`), complete(text)]);
    completed.then(
      levels => {
        if (!current) return;
        const keys = text ? levels.flat() : [];
        setFound([...first, ...keys.slice(0, COMPLETIONS), ...last]);
        if (keys.length > COMPLETIONS) setNote('There are more keys. Type more of the name.');
        else if (!first.length && !keys.length && !last.length) setNote('The folder is empty.');
      },
      error => current && setNote(`The keys could not be listed: ${error.message}`),
    );
    return () => {
      current = false;
    };
  }, [text]);
  const run = item => {
    if (item) {
      close();
      location.hash = item.to;
    }
  };
  const press = e => {
    const move = { ArrowDown: 1, ArrowUp: -1 }[e.key];
    if (move) {
      e.preventDefault();
      setSelected((selected + move + found.length) % Math.max(1, found.length));
    } else if (e.key === 'Tab' && !e.shiftKey && found[selected]?.path) {
      e.preventDefault();
      setText(found[selected].name);
    } else if (e.key === 'Enter') {
      e.preventDefault(); // the key would otherwise press the button that regains the focus
      run(found[selected] ?? (path && { to: link('keys', text) }));
    }
  };
  return (
    <Dialog title="Find" close={close}>
      <div class="finder">
        <input
          autofocus
          value={text}
          onInput={e => setText(e.target.value)}
          onFocus={e => e.target.select()}
          onKeyDown={press}
          role="combobox"
          aria-expanded="true"
          aria-controls="found"
          aria-activedescendant={found.length ? `found-${selected}` : null}
          aria-label="A path, a page or an action"
          spellcheck={false}
          autocapitalize="none"
          autocomplete="off"
        />
        <ul id="found" role="listbox" aria-label="Matches">
          {found.map((a, i) => (
            <li
              id={`found-${i}`}
              role="option"
              aria-selected={i === selected}
              onPointerMove={() => i !== selected && setSelected(i)}
              onClick={() => run(a)}
            >
              <span class={a.path ? 'mono' : ''}>
                <Text text={a.name} />
              </span>
              <small>{a.hint}</small>
            </li>
          ))}
        </ul>
        <p class="none" role="status">
          {note}
        </p>
        <footer>
          <span>
            <kbd>Tab</kbd> completes
          </span>
          <span>
            <kbd>Enter</kbd> opens
          </span>
          <span>Type a path, a page or any text</span>
        </footer>
      </div>
    </Dialog>
  );
}

const COMPLETIONS = 8;

/** Keys and folders that begin with a text, in the folder of its last slash. Any beyond COMPLETIONS are not shown. */
async function complete(text) {
  const folder = text.slice(0, text.lastIndexOf('/') + 1);
  return (await listFrom(folder, text, COMPLETIONS + 2))
    .filter(e => e.key !== folder)
    .map(e => ({
      name: e.key,
      path: true,
      hint: e.folder ? count(e.keys, 'key') : '',
      to: link(e.folder ? 'keys' : 'key', e.key),
    }));
}

const shortcuts = [
  [
    'Everywhere',
    [
      ['/', 'Find a key, complete its path'],
      ['Ctrl K', 'The same, also while typing'],
      ['?', 'This list'],
      ['Esc', 'Close, cancel'],
    ],
  ],
  ['Pages', pages.map(p => [`g then ${p.letter}`, p.name])],
  [
    'Keys',
    [
      ['↑ ↓', 'Previous, next key'],
      ['→ ←', 'Enter, leave a folder'],
      ['e', 'Edit the value'],
      ['h', 'History of the key'],
      ['w', 'Watch the key or folder live'],
      ['c', 'Copy the key'],
      ['n', 'Create a key in this folder'],
      ['Ctrl Enter', 'Review, then save'],
    ],
  ],
  [
    'History',
    [
      ['j k', 'Older, newer version'],
      ['r', 'Restore the version'],
    ],
  ],
  [
    'Live',
    [
      ['Space', 'Pause, resume'],
      ['f', 'Filter'],
    ],
  ],
  ['Overview', [['← →', 'In the charts: move in time']]],
];
const Help = ({ close }) => (
  <Dialog title="Keyboard shortcuts" close={close} wide>
    <div class="help">
      {shortcuts.map(([name, keys]) => (
        <section>
          <h3>{name}</h3>
          <dl>
            {keys.map(([key, what]) => (
              <>
                <dt>{key.split(' ').map(part => (part === 'then' ? ' then ' : <kbd>{part}</kbd>))}</dt>
                <dd>{what}</dd>
              </>
            ))}
          </dl>
        </section>
      ))}
    </div>
  </Dialog>
);

addEventListener('DOMContentLoaded', () => {
  render(<App />, document.getElementById('app'));
  poll();
});
