import { countChanges } from '../diff.js';
import { Diff } from '../difference.jsx';
import { ago, clock, dateAndClock, day, number } from '../format.js';
import { history, isGone, read } from '../store.js';
import { Ago, Empty, Failure, Loading, Switch, Text, Value } from '../parts.jsx';
import { useEffect, useMemo, useRef, useState } from '../preact.js';
import { link, replace, useShortcuts } from '../route.js';
import { mayWrite, useChanges, useResult, useShared } from '../server.js';
import { comparable } from '../value.js';
import { Review } from './review.jsx';

const PAGE = 50;
const SOUGHT_MAX = 1000; // versions that are loaded to find the one that the address names

/** The versions of a key on the left, the selected one beside another on the right. */
export function History({ name, route }) {
  const newest = useChanges();
  const [limit, setLimit] = useState(PAGE);
  const { cluster } = useShared();
  const { value: past, error, reload } = useResult(() => history(name, limit), [newest, limit]);
  const at = +route.query.get('at');
  const versions = past?.versions ?? [];
  const i = Math.max(
    0,
    versions.findIndex(v => v.revision === at),
  );
  const selected = versions[i];
  const latest = versions[0];
  useEffect(() => {
    // The address may name a version beyond the loaded ones, or the last of them, whose predecessor is shown too.
    if (!at || !past?.more || versions.length < limit) return;
    const oldest = versions.at(-1).revision;
    if (oldest === at) setLimit(limit + PAGE);
    else if (oldest > at && limit < SOUGHT_MAX) setLimit(limit * 4);
  }, [at, past]);
  const [other, setOther] = useState('before');
  const [asking, setAsking] = useState(null); // the versions for which the dialog was opened
  const compared = other === 'before' ? versions[i + 1] : latest;
  const left = useWhole(name, other === 'before' ? compared : selected);
  const right = useWhole(name, other === 'before' ? selected : compared);

  const select = n => versions[n] && replace('key', name, { view: 'history', at: versions[n].revision });
  // With the latest version selected, the one before is restored: that undoes the last change.
  const isLatest = selected === latest;
  const wanted = isLatest ? versions[1] : selected;
  const restorable = wanted && (isLatest || !isGone(wanted)) && mayWrite(name);
  const ask = () => setAsking({ wanted, isLatest });
  useShortcuts({ j: () => select(i + 1), k: () => select(i - 1), r: () => restorable && ask() });

  if (!past) return <section class="pane">{error ? <Failure error={error} /> : <Loading />}</section>;
  if (!selected)
    return (
      <section class="pane">
        <Empty title="No history">
          <p>
            This key has not existed
            {cluster.history_since ? (
              <>
                {' '}
                since <Ago time={cluster.history_since} />
              </>
            ) : (
              ` since revision ${number(past.compacted)}`
            )}
            .
          </p>
        </Empty>
      </section>
    );

  // Why the version before the selected one cannot be shown.
  const missing =
    !compared &&
    selected.type !== 'created' &&
    (past.more ? 'Loading the previous version …' : 'The previous version was removed by a compaction.');
  const title = v =>
    !v ? 'Before it existed' : `Revision ${number(v.revision)}${v.time ? `, ${dateAndClock(v.time)}` : ''}`;
  return (
    <section class="pane history" aria-label={`History of ${name}`}>
      <div class="timeline">
        <Versions name={name} versions={versions} selected={i} select={select} />
        {past.more ? (
          <p>
            <button type="button" onClick={() => setLimit(limit * 2)}>
              Show older versions
            </button>
          </p>
        ) : (
          past.compacted > 1 && (
            <p>Older changes are no longer kept. Revisions before {number(past.compacted)} were removed.</p>
          )
        )}
      </div>
      <div class="compare">
        <header>
          <div>
            <h2>
              {isGone(selected) ? (
                selected.type === 'expired' ? (
                  'Expired with its lease'
                ) : (
                  'Deleted'
                )
              ) : selected === latest ? (
                'Current version'
              ) : selected.time ? (
                <>
                  Version from <Ago time={selected.time} />
                </>
              ) : (
                'Earlier version'
              )}
            </h2>
            <p>{title(selected)}</p>
          </div>
          <Switch
            label="Compare"
            value={other}
            set={setOther}
            options={[
              ['before', 'With previous'],
              ['now', 'With current'],
            ]}
          />
          <button type="button" class="first" disabled={!restorable} onClick={ask}>
            {isLatest ? 'Undo this change' : 'Restore'}
          </button>
          <a class="button" href={link('key', name)}>
            Back to the key
          </a>
        </header>
        <div class="body flush" tabindex="0" role="region" aria-label="Difference">
          {at > 0 && selected.revision !== at && (
            <p class="banner warn" role="status">
              Revision {number(at)} is not among the {past.more ? 'loaded' : 'kept'} versions of this key.
            </p>
          )}
          {missing && <p class="banner warn">{missing}</p>}
          {missing
            ? typeof right === 'string' && <Value value={right} />
            : left !== undefined &&
              right !== undefined && (
                <Diff
                  before={left}
                  after={right}
                  context={99}
                  titles={other === 'now' ? [title(selected), 'Now'] : [title(compared), title(selected)]}
                />
              )}
        </div>
      </div>
      {asking && (
        <Review
          title={asking.isLatest ? 'Undo this change?' : 'Restore this version?'}
          request={{ operation: 'restore', keys: [name], at: Math.max(asking.wanted.revision, past.compacted) }}
          action={asking.isLatest ? 'Undo it' : 'Restore it'}
          said={
            asking.wanted.time
              ? `Restored as it was ${ago(asking.wanted.time)}`
              : `Restored revision ${number(asking.wanted.revision)}`
          }
          close={() => setAsking(null)}
          done={() => {
            reload();
            replace('key', name, { view: 'history' });
          }}
        />
      )}
    </section>
  );
}

/** The complete value of a version; null if the key did not exist, undefined while it is loaded. */
function useWhole(name, version) {
  const cut = version?.truncated;
  const { value } = useResult(
    async () => (cut ? { revision: version.revision, value: (await read(name, version.revision)).value } : null),
    [cut, version?.revision],
  );
  if (!version || isGone(version)) return null;
  if (!cut) return version.value;
  return value?.revision === version.revision ? value.value : undefined;
}

function Versions({ name, versions, selected, select }) {
  const latest = versions[0]?.revision;
  const list = useRef();
  const counts = useMemo(
    () =>
      versions.map((v, i) => {
        const before = versions[i + 1];
        const unknown = v.truncated || before?.truncated || (!before && v.type !== 'created');
        return unknown ? null : countChanges(...comparable(before?.value ?? null, v.value));
      }),
    [latest, versions.length],
  );
  const press = e => {
    const move = { ArrowDown: 1, ArrowUp: -1 }[e.key];
    if (!move) return;
    e.preventDefault();
    select(selected + move);
    list.current.querySelectorAll('a')[selected + move]?.focus();
  };
  const words = { created: 'Created', changed: 'Changed', deleted: 'Deleted', expired: 'Expired with its lease' };
  let last = '';
  return (
    <ol ref={list} onKeyDown={press}>
      {versions.map((v, i) => {
        const date = v.time ? day(v.time) : 'Earlier';
        const heading = date !== last && (last = date);
        const { added, removed } = counts[i] ?? {};
        return (
          <>
            {heading && <li class="day">{heading}</li>}
            <li key={v.revision}>
              <a
                class={isGone(v) ? 'gone' : ''}
                href={link('key', name, { view: 'history', at: v.revision })}
                aria-current={i === selected ? 'true' : null}
                onClick={e => {
                  e.preventDefault();
                  select(i);
                }}
              >
                <time title={`Revision ${number(v.revision)}`}>{v.time ? clock(v.time) : ''}</time>
                <span>
                  {words[v.type]}
                  {v.user && (
                    <>
                      {' '}
                      by <Text text={v.user} />
                    </>
                  )}
                </span>
                <em>
                  {added ? <ins>+{added}</ins> : ''}
                  {removed ? <del>−{removed}</del> : ''}
                </em>
              </a>
            </li>
          </>
        );
      })}
    </ol>
  );
}
