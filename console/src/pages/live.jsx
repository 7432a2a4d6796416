import { endOf, fromBase64 } from '../bytes.js';
import { clock, count, kvorum, number, quote, rounded } from '../format.js';
import { deleted, isHidden, rare, watch } from '../store.js';
import { Pager } from '../more.jsx';
import { Ago, Changes, Command, Empty, Failure, Icon, Switch, Text } from '../parts.jsx';
import { useEffect, useReducer, useRef, useState } from '../preact.js';
import { go, link, setParameters, useParameter, useShortcuts, useTyped } from '../route.js';
import { mayWrite, now, shared, useChanges, useResult } from '../server.js';
import { preview, summary } from '../value.js';
import { Review } from './review.jsx';

const ROWS = 200;
const BUSY = 8; // changes a second that can still be read

/**
 * The changes below a prefix as they happen. The changes of a folder with too many are counted, and neither decoded
 * nor shown: one row, whose field omitted has their number, stands for them.
 */
class Feed {
  rows = [];
  waiting = [];
  waited = 0; // how many there were, also those beyond ROWS
  rates = Array(60).fill(0);
  folders = new Map(); // {count, rate, row} by prefix
  isCut = false; // older rows were dropped
  constructor(prefix) {
    this.prefix = prefix;
  }

  receive(events, matches) {
    for (const event of events) {
      if (isHidden(event.key, this.prefix)) continue;
      this.rates[59]++;
      if (matches ? !matches(event) : this.isFolded(event)) continue;
      event.time = now();
      this.waited++;
      this.waiting.push(event);
    }
    this.isCut ||= this.waiting.length > ROWS;
    this.waiting = this.waiting.slice(-ROWS);
  }

  /** Counts a key in its folders, from the deepest up to the first that is too busy. */
  isFolded({ key, revision }) {
    for (let end = key.lastIndexOf('/'); end >= this.prefix.length; end = key.lastIndexOf('/', end - 1)) {
      const name = key.slice(0, end + 1);
      const folder = this.folders.get(name) ?? { count: 0, rate: 0 };
      this.folders.set(name, folder);
      folder.count++;
      if (folder.rate > BUSY || folder.count > 2 * BUSY) {
        if (!folder.row) this.waiting.push((folder.row = { key: name, revision, time: now(), omitted: 0 }));
        folder.row.omitted++;
        return true;
      }
      if (end === 0) break;
    }
    return false;
  }

  /** Once a second, whatever the traffic, the list moves, unless it is being read. */
  tick(still) {
    this.rates.shift();
    this.rates.push(0);
    for (const [name, folder] of this.folders) {
      folder.rate = folder.rate * 0.6 + folder.count * 0.4;
      if (folder.rate <= BUSY && folder.count <= 2 * BUSY) folder.row = null;
      folder.count = 0;
      if (folder.rate < 0.05) this.folders.delete(name);
    }
    if (still || !this.waiting.length) return;
    this.isCut ||= this.waiting.length + this.rows.length > ROWS;
    this.rows = [...this.waiting.reverse(), ...this.rows].slice(0, ROWS);
    this.waiting = [];
    this.waited = 0;
  }

  get busy() {
    return [...this.folders].filter(([, f]) => f.rate > BUSY).sort((a, b) => (a[0] < b[0] ? -1 : 1));
  }
}

const shows = { all: () => true, new: e => e.type === 'created', changed: e => e.type === 'changed' };

export function Live({ route }) {
  const prefix = route.key;
  const show = route.query.get('show') ?? 'all';
  const [typedPrefix, setTypedPrefix] = useTyped(prefix);
  const [text, setText] = useParameter('filter');
  const [held, setHeld] = useState(false);
  const [reading, setReading] = useState(false);
  const [error, setError] = useState(null);
  const [, render] = useReducer(n => n + 1, 0);
  const feed = useRef(null);
  const filter = useRef();
  const list = useRef();
  const still = held || reading;
  const latest = useRef();
  if (feed.current?.prefix !== prefix) feed.current = new Feed(prefix);
  const has = e =>
    !text || [e.key, e.value?.() ?? '', e.user ?? ''].some(part => part.toLowerCase().includes(text.toLowerCase()));
  const wanted = e => (shows[show] ?? shows.all)(e) && has(e);
  latest.current = { still, matches: text || show !== 'all' ? wanted : null };

  useEffect(() => {
    const current = feed.current;
    setError(null);
    const from = shared.cluster.revision + 1;
    let users = new Map();
    let asked = 0;
    const name = async () => {
      // the names of users are not in events
      asked = Date.now();
      const changes = await rare(50).catch(() => []);
      users = new Map(changes.map(c => [c.revision, c.user]));
      return changes;
    };
    // What people changed last gives a first impression until something happens.
    name().then(changes => {
      const earlier = changes.filter(c => c.revision < from && c.key.startsWith(prefix));
      current.rows.push(
        ...earlier.map(c => ({ ...c, value: () => c.value, previous: () => c.previous?.value ?? null, earlier: true })),
      );
      render();
    });
    const stop = watch(prefix, from, events => current.receive(events, latest.current.matches), setError);
    const timer = setInterval(() => {
      const fresh = current.waiting.some(e => !e.lease);
      current.tick(latest.current.still || list.current?.scrollTop > 0);
      if (fresh && Date.now() - asked > 3000) name();
      for (const row of current.rows) row.user ??= users.get(row.revision);
      render();
    }, 1000);
    return () => {
      stop();
      clearInterval(timer);
    };
  }, [prefix]);
  useShortcuts({ ' ': () => setHeld(h => !h), f: () => filter.current?.focus() });

  const { rates, busy, waited } = feed.current;
  const rows = feed.current.rows.filter(e => e.omitted || wanted(e));
  const top = Math.max(10, ...rates);
  const rate = rates.slice(49, 59).reduce((a, b) => a + b, 0) / 10;
  const folded = show === 'all' && !text ? busy : [];
  const scrolled = list.current?.scrollTop > 0;
  const state = error?.denied ? (
    'Select a prefix.'
  ) : error ? (
    <b class="warn-text">The connection was lost. Retrying …</b>
  ) : show === 'deleted' ? (
    'Deleted keys that were not written again, as far back as history goes.'
  ) : still || scrolled ? (
    <>
      <b>{held ? 'Paused.' : 'Paused while you read.'}</b>{' '}
      {waited ? `${count(waited, 'new change')}.` : 'Nothing new yet.'}
    </>
  ) : (
    <>
      <Icon name="pulse" />
      Live
    </>
  );

  return (
    <>
      <h1 class="unseen">Live</h1>
      <div class="place">
        <label class="field">
          <span>Prefix</span>
          <input
            class="mono"
            value={typedPrefix}
            placeholder="all keys"
            spellcheck={false}
            autocapitalize="none"
            onInput={e => setTypedPrefix(e.target.value)}
            onChange={e => go('live', e.target.value, { show: route.query.get('show'), filter: text })}
          />
        </label>
        <label class="field">
          <span>Filter</span>
          <input
            ref={filter}
            placeholder="any text"
            value={text}
            onInput={e => setText(e.target.value, { offset: '' })}
          />
        </label>
        <Switch
          label="Show"
          value={show}
          set={v => setParameters({ show: v === 'all' ? '' : v, offset: '' })}
          options={[
            ['all', 'All'],
            ['new', 'New'],
            ['changed', 'Changed'],
            ['deleted', 'Deleted'],
          ]}
        />
        <span class="grow" />
        <svg
          class="beats"
          viewBox="0 0 120 24"
          width="120"
          height="24"
          role="img"
          aria-label="Changes per second in the last minute"
        >
          {rates.slice(0, 59).map((n, i) => (
            <rect x={i * 2} y={24 - (n / top) * 24} width="1.4" height={(n / top) * 24} />
          ))}
        </svg>
        <b class="rate">{rounded(rate)}/s</b>
        <button type="button" class="hold" aria-pressed={held} onClick={() => setHeld(!held)}>
          {held ? 'Resume' : 'Pause'}
        </button>
      </div>
      <div class="state">
        <span role="status">{state}</span>
        <span class="busy">
          {folded.slice(0, 3).map(([name, f]) => (
            <a href={link('live', name)}>
              <Text text={name} /> changes {rounded(f.rate)} times a second
            </a>
          ))}
          {folded.length > 3 && `and ${folded.length - 3} more`}
        </span>
      </div>
      {show === 'deleted' ? (
        <Deleted prefix={prefix} text={text} offset={+route.query.get('offset') || 0} />
      ) : error?.denied ? (
        <ReadablePrefixes />
      ) : (
        <div
          ref={list}
          class="events"
          tabindex="0"
          role="region"
          aria-label="Changes"
          onPointerEnter={e => e.pointerType === 'mouse' && setReading(true)}
          onPointerLeave={() => setReading(false)}
          onFocusIn={() => setReading(true)}
          onFocusOut={() => setReading(false)}
        >
          {rows.map((e, i) =>
            e.omitted ? (
              <Omitted key={`${e.revision} ${e.key} omitted`} row={e} />
            ) : (
              <Event key={`${e.revision} ${e.key}`} event={e} above={rows[i - 1]} below={rows[i + 1]} />
            ),
          )}
          {feed.current.isCut && <p class="more">Only the last {ROWS} rows are kept. Each key has its history.</p>}
          {!rows.length && (
            <Empty title={folded.length ? 'Too many changes to show individually' : 'No changes yet'}>
              <p>
                {folded.length ? (
                  'Select a folder above.'
                ) : (
                  <>
                    Changes
                    {prefix && (
                      <>
                        {' '}
                        below <Text text={prefix} />
                      </>
                    )}{' '}
                    appear here as they happen. Try one:
                  </>
                )}
              </p>
              {!folded.length && <Command command={kvorum(`put ${quote(`${prefix || '/'}hello`)} world`)} />}
            </Empty>
          )}
        </div>
      )}
    </>
  );
}

/** Offers what the user may watch: a watch is rejected unless the user may read all keys with its prefix. */
function ReadablePrefixes() {
  const prefixes = shared.rights
    .filter(r => r.read)
    .map(r => ({ prefix: fromBase64(btoa(r.from)), end: r.to }))
    .filter(({ prefix, end }) => end === '\0' || end >= atob(endOf(prefix)))
    .map(({ prefix }) => prefix)
    .filter(prefix => !isHidden(prefix, ''));
  return (
    <Empty title="You may not read all keys here.">
      <p>{prefixes.length ? 'Watch one of your prefixes:' : 'Your roles do not permit reading any prefix.'}</p>
      {[...new Set(prefixes)].map(prefix => (
        <a class="mono" href={link('live', prefix)}>
          <Text text={prefix} />
        </a>
      ))}
    </Empty>
  );
}

const types = { created: 'new', deleted: 'deleted', expired: 'expired' }; // changes, which are frequent, need no word

const Omitted = ({ row }) => (
  <a class="event" href={link('keys', row.key)}>
    <time>{clock(row.time)}</time>
    <span class="type" />
    <span class="name">
      <Text text={row.key} />
    </span>
    <span class="what">{count(row.omitted, 'more change')} in this folder</span>
    <small />
  </a>
);

/** Changes of one revision were made together: a line joins them. */
function Event({ event, above, below }) {
  const { key, type, revision } = event;
  const end = key.lastIndexOf('/') + 1;
  const joined = [above?.revision === revision && 'joined-above', below?.revision === revision && 'joined-below']
    .filter(Boolean)
    .join(' ');
  event.text ??=
    type === 'changed'
      ? (summary(event.previous(), event.value()) ?? preview(event.value() ?? ''))
      : preview((type === 'created' ? event.value() : event.previous()) ?? '');
  const text = event.text;
  return (
    <a class={`event ${type} ${joined}`} href={link('key', key, { view: 'history', at: revision })}>
      {event.earlier ? (
        <Ago time={event.time} />
      ) : (
        <time title={`Revision ${number(revision)}`}>{clock(event.time)}</time>
      )}
      <span class="type">{types[type]}</span>
      <span class="name">
        <i>
          <Text text={key.slice(0, end)} />
        </i>
        <Text text={key.slice(end)} />
      </span>
      <span class="what">
        {Array.isArray(text) ? (
          <Changes changes={text} />
        ) : type === 'deleted' || type === 'expired' ? (
          <del>
            <Text text={text} />
          </del>
        ) : (
          <Text text={text} />
        )}
      </span>
      <small>{event.user}</small>
    </a>
  );
}

const DELETED_MAX = 10_000; // that the server lists

/** Deleted keys, which can be restored unless they had a lease. */
function Deleted({ prefix, text, offset }) {
  const newest = useChanges();
  const [restoring, setRestoring] = useState(null);
  const limit = Math.min(ROWS, DELETED_MAX - offset);
  const { value, error, reload } = useResult(
    async () => ({ prefix, text, offset, ...(await deleted(prefix, text, offset, limit)) }),
    [prefix, text, offset, newest],
  );
  const list = value?.changes ?? [];
  const isLast = value?.offset + list.length >= DELETED_MAX;
  if (error && !restoring) return <Failure error={error} />;
  return (
    <div class="events deleted-keys" tabindex="0" role="region" aria-label="Deleted keys">
      {list.map(e => (
        <div class="event deleted" key={e.key}>
          <Ago time={e.time} />
          <span class="type">{types[e.type]}</span>
          <a class="name" href={link('key', e.key, { view: 'history' })}>
            <Text text={e.key} />
          </a>
          <span class="what">
            <Text text={preview(e.previous?.value ?? '')} />
          </span>
          <small>{e.user}</small>
          <button
            type="button"
            disabled={!mayWrite(e.key) || !!e.previous?.lease}
            title={e.previous?.lease ? 'The key had a lease, so its program must write it again.' : null}
            onClick={() => setRestoring(e)}
          >
            Restore …
          </button>
        </div>
      ))}
      {value && (
        <Pager
          offset={value.offset}
          size={ROWS}
          shown={list.length}
          next={value.more && !isLast}
          turn={to => setParameters({ offset: to })}
        />
      )}
      {value?.more && isLast && <p class="more">To find keys that were deleted earlier, enter a prefix or a filter.</p>}
      {restoring && (
        <Review
          title={`Restore ${restoring.key}?`}
          request={{ operation: 'restore', keys: [restoring.key], at: restoring.revision - 1 }}
          action="Restore"
          said={`Restored ${restoring.key}`}
          close={() => setRestoring(null)}
          done={reload}
        />
      )}
      {value?.text === text && value.prefix === prefix && !value.offset && !list.length && (
        <Empty title={text ? 'No deleted key matches' : 'Nothing was deleted'}>
          <p>
            Keys
            {prefix && (
              <>
                {' '}
                below <Text text={prefix} />
              </>
            )}{' '}
            that are deleted appear here and can be restored, as long as history is kept.
          </p>
        </Empty>
      )}
    </div>
  );
}
