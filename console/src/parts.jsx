// Parts that every page is made of.

import { reveal } from './bytes.js';
import { ago, dateAndClock, inWords, since } from './format.js';
import { highlight, layout } from './json.js';
import { useEffect, useLayoutEffect, useReducer, useRef, useState } from './preact.js';
import { kubernetes } from './protobuf.js';
import { explain, shared } from './server.js';
import { formOf, hexRows } from './value.js';

// ---- The mark: a stroke for each voter, those that work first, and a line
// after as many as are needed. Full strokes beyond the line may still fail.

/** Whether the cluster can rely on a member. The server decides. */
export const works = m => m.answers && !m.problem;

/** The problem of a member that answers, in a word or two. */
export const problemOf = m => m.problem?.replace(/^member-/, '').replaceAll('-', ' ');

/** quorum has the server's fields voters, working and needed. */
export function Mark({ quorum: { voters, working, needed }, height = 18 }) {
  const width = 5;
  const step = 8;
  const gap = 5;
  const x = i => i * step + (i >= needed ? gap : 0);
  const total = x(voters - 1) + width + (needed === voters ? gap : 0);
  return (
    <svg class="mark" width={(total * height) / 18} height={height} viewBox={`0 0 ${total} 18`} aria-hidden="true">
      {Array.from({ length: voters }, (_, i) =>
        i < working ? (
          <rect class="up" x={x(i)} y="3" width={width} height="12" rx=".6" />
        ) : (
          <rect class="out" x={x(i) + 0.6} y="3.6" width={width - 1.2} height="10.8" rx=".6" />
        ),
      )}
      <rect class={working < needed ? 'line lost' : 'line'} x={needed * step - 0.9} y="0" width="1.6" height="18" />
    </svg>
  );
}

/** The mark as an icon of the browser's tab: a problem is seen in the background. */
export function favicon({ voters, working, needed }, level) {
  const width = 32 / (voters + 0.6);
  const colour = { bad: '%23d0342c', warn: '%23c77d00' }[level] ?? '%23198a48';
  const strokes = Array.from(
    { length: voters },
    (_, i) =>
      `<rect x='${(i + (i >= needed ? 0.6 : 0)) * width + width * 0.12}' y='6' width='${width * 0.72}' height='20'` +
      ` fill='${i < working ? colour : 'none'}' stroke='${colour}' stroke-width='1.6'/>`,
  );
  const line = `<rect x='${needed * width + width * 0.12}' y='1' width='2.4' height='30' fill='${colour}'/>`;
  return (
    "data:image/svg+xml,<svg xmlns='http://www.w3.org/2000/svg' viewBox='0 0 32 32'>" +
    strokes.join('') +
    line +
    '</svg>'
  );
}

const icons = {
  copy: 'M5.5 5.5v-3h8v8h-3M2.5 5.5h8v8h-8z',
  check: 'M3 8.5l3.2 3.2L13 4.8',
  down: 'M3.5 6L8 10.5 12.5 6',
  close: 'M4 4l8 8M12 4l-8 8',
  find: 'M7 12A5 5 0 107 2a5 5 0 000 10zM10.8 10.8L14 14',
  more: 'M3.5 8h.01M8 8h.01M12.5 8h.01',
  menu: 'M2.5 4.5h11M2.5 8h11M2.5 11.5h11',
  pulse: 'M1.5 8.5h3l2-5 3 9 2-4h3',
  keys: 'M2.5 3.5h4M2.5 8h4M2.5 12.5h4M9.5 3.5h4M9.5 8h4',
  home: 'M3 13.5V6.8L8 2.5l5 4.3v6.7z',
  members: 'M5 3h6v3.5H5zM1.5 10h5v3.5h-5zM9.5 10h5v3.5h-5zM8 6.5V8M4 10V8h8v2',
};
export const Icon = ({ name }) => (
  <svg class="icon" width="16" height="16" viewBox="0 0 16 16" aria-hidden="true">
    <path d={icons[name]} />
  </svg>
);

// ---- Text

/** Text from keys and values. Characters that are invisible or change directions are shown as escapes. */
export const Text = ({ text, line = true }) =>
  reveal(text, line).map(([piece, hidden]) => (hidden ? <span class="escape">{piece}</span> : piece));

const everySecond = new Set();
setInterval(() => {
  if (!document.hidden) everySecond.forEach(render => render());
}, 1000);

/** Renders again every second, for what depends on the time. */
export function useClock() {
  const [, render] = useReducer(n => n + 1, 0);
  useEffect(() => {
    everySecond.add(render);
    return () => everySecond.delete(render);
  }, []);
}

/** "4 min ago"; a time that the server does not know is a dash. */
export function Ago({ time }) {
  useClock();
  return time ? (
    <time datetime={new Date(time).toISOString()} title={dateAndClock(time)}>
      {ago(time)}
    </time>
  ) : (
    '–'
  );
}
/** "4 minutes", since a time. */
export function Since({ time }) {
  useClock();
  return <time title={dateAndClock(time)}>{inWords(since(time))}</time>;
}

// ---- Commands

export function Copy({ text, label = 'Copy' }) {
  const [done, setDone] = useState(false);
  useEffect(() => {
    if (!done) return;
    const timer = setTimeout(setDone, 1500, false);
    return () => clearTimeout(timer);
  }, [done]);
  const copy = async e => {
    const source = e.currentTarget.closest('[data-copy]');
    if (await copyText(text)) setDone(true);
    else if (source) getSelection().selectAllChildren(source);
  };
  return (
    <button type="button" class="copy" onClick={copy} aria-label={done ? 'Copied' : label} title={label}>
      <Icon name={done ? 'check' : 'copy'} />
    </button>
  );
}

/** Browsers permit this only on localhost and with TLS. */
export async function copyText(text) {
  try {
    await navigator.clipboard.writeText(text);
    return true;
  } catch {
    return false;
  }
}

/** A line for the shell. A flag never breaks after its dashes. */
export const Command = ({ command }) => (
  <div class="command" data-copy>
    <code>
      {command.split(/(?<=\s)(?=-)/).map(part => {
        const [flag, ...rest] = part.split(/(?=\s)/);
        return flag[0] === '-' ? (
          <>
            <span class="flag">{flag}</span>
            {rest.join('')}
          </>
        ) : (
          part
        );
      })}
    </code>
    <Copy text={command} label="Copy command" />
  </div>
);

// ---- Messages

let message = null;
const listeners = new Set();
/** Shows a message below the page, with a button that calls undo. */
export function notify(text, { undo, bad } = {}) {
  message = { text, undo, bad, id: (message?.id ?? 0) + 1 };
  listeners.forEach(update => update(message));
}

/** Runs an undo and reports what it could not do. */
export async function attempt(action) {
  try {
    await action();
  } catch (error) {
    notify(explain(error), { bad: true });
  }
}

export function Message() {
  const [shown, setShown] = useState(message);
  const [held, setHeld] = useState(false);
  useEffect(() => {
    listeners.add(setShown);
    return () => listeners.delete(setShown);
  }, []);
  useEffect(() => {
    if (!shown || held) return;
    const timer = setTimeout(setShown, shown.undo ? 12e3 : 5e3, null);
    return () => clearTimeout(timer);
  }, [shown, held]);
  return (
    <div class="message-place" role="status" aria-live="polite">
      {shown && (
        <div
          key={shown.id}
          class={`message ${shown.bad ? 'bad' : ''}`}
          onPointerEnter={() => setHeld(true)}
          onPointerLeave={() => setHeld(false)}
          onFocusIn={() => setHeld(true)}
          onFocusOut={() => setHeld(false)}
        >
          <span>{shown.text}</span>
          {shown.undo && (
            <button
              type="button"
              onClick={() => {
                setShown(null);
                attempt(shown.undo);
              }}
            >
              Undo
            </button>
          )}
          <button type="button" class="quiet icon-only" aria-label="Dismiss" onClick={() => setShown(null)}>
            <Icon name="close" />
          </button>
        </div>
      )}
    </div>
  );
}

// ---- Dialogs and menus are the browser's own: they bring focus, Escape and the backdrop

let dialogs = 0;

/** Without close, the dialog stays until its component is removed. */
export function Dialog({ title, close, wide, children }) {
  const [titleId] = useState(() => `dialog-${++dialogs}`);
  const dialog = useRef();
  const mounted = useRef(true);
  useLayoutEffect(() => {
    const d = dialog.current;
    d.showModal();
    if (!d.querySelector('[autofocus]')) d.querySelector('h2').focus();
    return () => {
      mounted.current = false;
      d.close();
    };
  }, []);
  const closed = () => {
    if (mounted.current) {
      if (close) close();
      else dialog.current.showModal();
    }
  };
  return (
    <dialog
      ref={dialog}
      class={wide ? 'wide' : ''}
      aria-labelledby={titleId}
      onClose={closed}
      onPointerDown={e => e.target === dialog.current && close?.()}
    >
      <div class="sheet">
        <header>
          <h2 id={titleId} tabindex="-1">
            {title}
          </h2>
          {close && (
            <button type="button" class="quiet icon-only" onClick={close} aria-label="Close">
              <Icon name="close" />
            </button>
          )}
        </header>
        {children}
      </div>
    </dialog>
  );
}

let menus = 0;
export function Menu({ label, name, children, plain, align = 'right' }) {
  const id = useRef(`menu-${++menus}`).current;
  const button = useRef();
  const menu = useRef();
  const [open, setOpen] = useState(false);
  const toggle = e => {
    setOpen(e.newState === 'open');
    if (e.newState !== 'open') return;
    const at = button.current.getBoundingClientRect();
    const box = menu.current;
    const below = at.bottom + 4;
    const left = align === 'right' ? at.right - box.offsetWidth : at.left;
    const fits = below + box.offsetHeight <= innerHeight - 8;
    box.style.left = `${Math.max(8, Math.min(innerWidth - box.offsetWidth - 8, left))}px`;
    box.style.top = `${fits ? below : Math.max(8, at.top - 4 - box.offsetHeight)}px`;
    box.querySelector('button, a')?.focus();
  };
  const press = e => {
    const items = [...menu.current.querySelectorAll('button, a')];
    const i = items.indexOf(document.activeElement);
    const next = { ArrowDown: i + 1, ArrowUp: i - 1, Home: 0, End: -1 }[e.key];
    if (next === undefined) return;
    e.preventDefault();
    items.at(next % items.length)?.focus();
  };
  return (
    <>
      <button
        type="button"
        ref={button}
        class={plain ? 'quiet' : ''}
        popovertarget={id}
        aria-haspopup="menu"
        aria-expanded={open}
        aria-label={name}
      >
        {label}
      </button>
      <div
        id={id}
        ref={menu}
        class="menu"
        popover="auto"
        onToggle={toggle}
        onKeyDown={press}
        onClick={e => e.target.closest('button, a') && menu.current.hidePopover()}
      >
        {children}
      </div>
    </>
  );
}

/** Items stand in a list with the role menu; explanations stand above it. */
export const Items = ({ label, children }) => (
  <div role="menu" aria-label={label}>
    {children}
  </div>
);
export const Item = ({ onClick, href, hint, danger, disabled, children }) =>
  href ? (
    <a role="menuitem" href={href}>
      {children}
      <small>{hint}</small>
    </a>
  ) : (
    <button type="button" role="menuitem" class={danger ? 'danger' : ''} disabled={disabled} onClick={onClick}>
      {children}
      <small>{hint}</small>
    </button>
  );

// ---- Values

const ROWS_MAX = 2000;
const LINE_MAX = 4000;

/** A value in one of its forms. Long values are shown in parts. */
export function Value({ value, as }) {
  const [most, setMost] = useState(ROWS_MAX);
  const form = as ?? formOf(value);
  const more = n =>
    n > most && (
      <p class="more">
        <button type="button" onClick={() => setMost(most * 4)}>
          Show more
        </button>{' '}
        {most.toLocaleString('en')} of {n.toLocaleString('en')} lines
      </p>
    );
  if (form === 'hex') {
    return (
      <>
        <pre class="code hex">
          {hexRows(value, most).map(([at, bytes, text]) => (
            <div>
              <i>{at}</i>
              {bytes}
              <b>{text}</b>
            </div>
          ))}
        </pre>
        {more(Math.ceil(value.length / 16))}
      </>
    );
  }
  const text = form === 'json' ? layout(value) : form === 'outline' ? kubernetes(value).text : value;
  const lines = text.replace(/\n$/, '').split('\n');
  return (
    <>
      <pre class="code numbered">
        {lines.slice(0, most).map(line => (
          <div>
            <Line text={line} json={form === 'json'} />
          </div>
        ))}
      </pre>
      {more(lines.length)}
    </>
  );
}

function Line({ text, json }) {
  const [whole, setWhole] = useState(false);
  const shown = whole ? text : text.slice(0, LINE_MAX);
  return (
    <>
      {json && shown.length <= LINE_MAX ? (
        highlight(shown).map(([c, piece]) => (
          <span class={c && `json-${c}`}>
            <Text text={piece} line={false} />
          </span>
        ))
      ) : (
        <Text text={shown || ' '} line={false} />
      )}
      {shown.length < text.length && (
        <>
          {' '}
          <button type="button" class="quiet" onClick={() => setWhole(true)}>
            … {(text.length - shown.length).toLocaleString('en')} more characters
          </button>
        </>
      )}
    </>
  );
}

/** What changed, in few words: percent 25 50. */
export const Changes = ({ changes, most = 3 }) => (
  <>
    {changes.slice(0, most).map(([path, before, after]) => (
      <span class="change">
        <Text text={path} />{' '}
        {before !== null && (
          <>
            <del>
              <Text text={before.slice(0, 80)} />
            </del>{' '}
          </>
        )}
        {after === null ? (
          'removed'
        ) : (
          <b>
            <Text text={after.slice(0, 80)} />
          </b>
        )}
      </span>
    ))}
    {changes.length > most && <span class="rest">and {changes.length - most} more</span>}
  </>
);

// ---- Small parts

export const Bar = ({ part, free = 0, level = '' }) => (
  <div class={`bar ${level}`}>
    <i style={{ width: `${Math.min(1, part) * 100}%` }} />
    <i class="free" style={{ width: `${free * 100}%` }} />
  </div>
);

export const Level = ({ level, children }) => <span class={`level ${level}`}>{children}</span>;

/** A choice of one of a few options, for the arrow keys too. */
export function Switch({ value, options, set, label }) {
  const press = e => {
    const move = { ArrowRight: 1, ArrowDown: 1, ArrowLeft: -1, ArrowUp: -1 }[e.key];
    if (!move) return;
    e.preventDefault();
    const i = (options.findIndex(o => o[0] === value) + move + options.length) % options.length;
    set(options[i][0]);
    e.currentTarget.children[i].focus();
  };
  return (
    <div class="switch" role="radiogroup" aria-label={label} onKeyDown={press}>
      {options.map(([v, text]) => (
        <button
          type="button"
          role="radio"
          aria-checked={v === value}
          tabindex={v === value ? 0 : -1}
          onClick={() => set(v)}
        >
          {text}
        </button>
      ))}
    </div>
  );
}

/** A page or pane without content. */
export const Empty = ({ title, children }) => (
  <div class="nothing">
    <h2>{title}</h2>
    {children}
  </div>
);

/** For what is not there yet. It is seen only after a moment, so that quick answers do not flicker. */
export const Loading = () => (
  <p class="loading" role="status">
    Loading …
  </p>
);

/** Saves parts, which are text or bytes, as a file. */
export function download(name, parts) {
  const a = document.createElement('a');
  a.href = URL.createObjectURL(new Blob(parts));
  a.download = name;
  a.click();
  setTimeout(URL.revokeObjectURL, 10_000, a.href);
}

/** An error that a page shows in place of its data. */
export const Failure = ({ error }) =>
  error.denied ? (
    <Empty title={`${shared.session.user} does not have permission to view this`}>
      <a href="#/access">Show your permissions</a>
    </Empty>
  ) : (
    <div class="nothing" role="alert">
      <h2>This could not be loaded</h2>
      <p>{error.message.replace(/^etcdserver: /, '')}</p>
    </div>
  );
