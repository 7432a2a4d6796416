import { Ask } from '../ask.jsx';
import { useCurrent } from '../current.js';
import { count, inWords, kvorum, number } from '../format.js';
import { useMore } from '../more.jsx';
import { attempt, Command, Failure, Level, notify, Since, Text } from '../parts.jsx';
import { useState } from '../preact.js';
import { link, setParameters, useParameter } from '../route.js';
import { api, isAdmin, mayWrite, send } from '../server.js';
import { Title, Unavailable } from '../title.jsx';

/** @typedef {'passing' | 'failing' | 'silent' | 'drained' | 'standby'} Status */
/** @typedef {{ name: string, instances: Record<Status, number>, down: boolean, tags: string[] }} Summary */
/**
 * @typedef {object} Instance
 * @property {string} id
 * @property {Status} status
 * @property {string | null} since
 * @property {string} addr
 * @property {number} weight
 * @property {string[]} tags
 * @property {Record<string, string>} meta
 * @property {string} [reason]
 * @property {string} [failing]
 * @property {keyof typeof heartbeats} [heartbeats]
 * @property {string} [note]
 * @property {boolean} [foreign]
 */
/** @typedef {ReturnType<typeof useFilter>} Filter */

/** The levels of the statuses, in the order of the rows: what needs attention comes first. */
const levels = { failing: 'bad', silent: 'warn', drained: 'soon', passing: 'good', standby: 'good' };
const statuses = /** @type {Status[]} */ (Object.keys(levels));
const heartbeats = { arrive: '', stopped: 'its heartbeats have stopped', unchecked: 'its heartbeats were not checked' };
const ROWS_MAX = 200;
const TAGS_SHOWN = 12;

/** The instances of this service are the reports of "kvorum sync", which the page Machines shows. */
const REPORTS = 'kvorum-sync';

/** @param {{ route: { key: string, query: URLSearchParams } }} props */
export function Services({ route }) {
  // Both #/services:web and #/services/web name a service. Names contain no slashes.
  const name = route.key.replace(/^\/|\/$/g, '');
  const tag = route.query.get('tag') ?? '';
  return name ? <Service key={name} name={name} tag={tag} /> : <AllServices tag={tag} />;
}

/**
 * A search text and a selected tag. Both are part of the address.
 * @param {string} tag
 */
function useFilter(tag) {
  const [text, setText] = useParameter('find');
  const words = text.toLowerCase().split(/\s+/);
  return {
    text,
    setText,
    tag,
    /** @param {string} chosen */
    toggle: chosen => setParameters({ tag: chosen === tag ? '' : chosen }),
    /** @type {(tags: string[], texts: string[]) => boolean} */
    matches: (tags, texts) => {
      const searched = [...tags, ...texts].join(' ').toLowerCase();
      return (!tag || tags.includes(tag)) && words.every(word => searched.includes(word));
    },
  };
}

/** @param {{ filter: Filter, label: string, placeholder: string }} props */
function Search({ filter, label, placeholder }) {
  return (
    <div class="filter">
      <input
        type="search"
        aria-label={label}
        placeholder={placeholder}
        value={filter.text}
        onInput={e => filter.setText(e.target.value)}
      />
      {filter.tag && (
        <button type="button" onClick={() => filter.toggle('')}>
          Clear the tag <Text text={filter.tag} />
        </button>
      )}
    </div>
  );
}

/** @param {{ tags: string[], filter: Filter }} props */
function Tags({ tags, filter }) {
  if (!tags.length) return null;
  return (
    <div class="tags">
      {tags.slice(0, TAGS_SHOWN).map(tag => (
        <button type="button" aria-pressed={tag === filter.tag} onClick={() => filter.toggle(tag)}>
          <Text text={tag} />
        </button>
      ))}
      {tags.length > TAGS_SHOWN && <small>and {number(tags.length - TAGS_SHOWN)} more</small>}
    </div>
  );
}

/** @param {{ list: { stale: boolean, age_seconds?: number } }} props */
const Stale = ({ list }) =>
  list.stale && (
    <p class="notice warn" role="status">
      This list is {inWords((list.age_seconds ?? 0) * 1000)} old: the server cannot reach a quorum.
    </p>
  );

/** @param {{ tag: string }} props */
function AllServices({ tag }) {
  const { value, error } = useCurrent(() => api('services'));
  const filter = useFilter(tag);
  if (!value) return <Unavailable name="Services" subject="services" error={error} />;
  /** @type {Summary[]} */
  const all = value.services.filter(s => s.name !== REPORTS);
  if (!all.length) {
    const text = isAdmin() ? 'No service is registered.' : 'No service that you may view is registered.';
    return (
      <>
        <Title name="Services" text={text} />
        <section class="begin">
          <h2>Run a server, and register it while it is healthy:</h2>
          <Command command={`${kvorum('register web :8000')} -- python3 -m http.server`} />
        </section>
      </>
    );
  }
  const down = all.filter(s => s.down);
  const rows = [...down, ...all.filter(s => !s.down)].filter(s => filter.matches(s.tags, [s.name]));
  return (
    <>
      <Title name={count(all.length, 'service')} text={!isAdmin() && 'Only services that you may view are listed.'} />
      {down.length > 0 && (
        <p class="notice bad">{count(down.length, 'service has', 'services have')} no passing instance.</p>
      )}
      <Stale list={value} />
      {error && <Failure error={error} />}
      <Search filter={filter} label="Search services" placeholder="Name or tag" />
      <div class="scroll" tabindex="0" role="region" aria-label="Services">
        <table class="stack">
          <thead>
            <tr>
              <th>Service</th>
              <th>Status</th>
              <th>Instances</th>
              <th class="wide">Tags</th>
            </tr>
          </thead>
          <tbody>
            {rows.map(s => (
              <SummaryRow key={s.name} summary={s} filter={filter} />
            ))}
          </tbody>
        </table>
      </div>
      {!rows.length && <p class="faint">No service matches.</p>}
    </>
  );
}

/** @param {Summary} summary */
function statusOf({ instances, down }) {
  if (down) return { level: 'bad', text: 'no passing instance' };
  if (instances.failing + instances.silent > 0) return { level: 'warn', text: 'degraded' };
  return instances.passing > 0 ? { level: 'good', text: 'passing' } : { level: 'soon', text: 'drained' };
}

/** @param {{ key?: string, summary: Summary, filter: Filter }} props */
function SummaryRow({ summary, filter }) {
  const { name, instances, tags } = summary;
  const { level, text } = statusOf(summary);
  const counts = statuses.filter(status => instances[status] > 0).map(s => `${number(instances[s])} ${s}`);
  return (
    <tr>
      <td>
        <a class="mono" href={link('services', name, { tag: filter.tag })}>
          {name}
        </a>
      </td>
      <td>
        <Level level={level}>{text}</Level>
      </td>
      <td>{counts.join(', ')}</td>
      <td class="wide">
        <Tags tags={tags} filter={filter} />
      </td>
    </tr>
  );
}

/** @param {Instance} instance */
const pairsOf = instance => Object.entries(instance.meta).map(([key, value]) => `${key}=${value}`);

/** @param {{ key?: string, name: string, tag: string }} props */
function Service({ name, tag }) {
  const path = `services/${encodeURIComponent(name)}`;
  const { value, error, reload } = useCurrent(() => api(path, { all: true }));
  const [draining, setDraining] = useState(null);
  const filter = useFilter(tag);
  /** @type {Instance[]} */
  const all = statuses.flatMap(status => value?.instances.filter(i => i.status === status) ?? []);
  const rows = all.filter(i => filter.matches(i.tags, [i.id, i.addr, i.status, ...pairsOf(i)]));
  const [shown, more] = useMore(rows, ROWS_MAX);
  if (!value) return <Unavailable name={name} subject="this service" error={error} />;
  const passing = all.filter(i => i.status === 'passing').length;
  const change = async (id, options) => {
    await send(`/api/v1/${path}/${id}/drain`, options);
    reload();
  };
  const undrain = id =>
    attempt(async () => {
      await change(id, { method: 'DELETE' });
      notify(`${name}/${id} is no longer drained. It receives traffic after its next passing check.`);
    });
  const drain = async fields => {
    await change(draining.id, { method: 'PUT', body: { reason: fields.reason.value } });
    return `Drained ${name}/${draining.id}.`;
  };
  return (
    <>
      <Title
        name={name}
        text={
          all.length
            ? `${number(passing)} of ${count(all.length, 'instance')} passing.`
            : 'No service with this name is registered.'
        }
      >
        <a class="button" href={link('services')}>
          All services
        </a>
      </Title>
      {all.length > 0 && !passing && (
        <p class="notice bad">
          No instance is passing.{' '}
          {all.some(i => i.status === 'silent') && 'Silent instances receive traffic as a last resort.'}
        </p>
      )}
      <Stale list={value} />
      {error && <Failure error={error} />}
      <Search filter={filter} label="Search instances" placeholder="ID, address, status, tag or metadata" />
      <div class="scroll" tabindex="0" role="region" aria-label="Instances">
        <table class="stack instances">
          <thead>
            <tr>
              <th>Instance</th>
              <th>Status</th>
              <th>Address</th>
              <th>Duration</th>
              <th class="n">Weight</th>
              <th class="wide">Details</th>
              <th class="wide">Tags</th>
              <th class="wide">Metadata</th>
              <th>
                <span class="unseen">Actions</span>
              </th>
            </tr>
          </thead>
          <tbody>
            {shown.map(i => (
              <InstanceRow
                key={i.id}
                instance={i}
                filter={filter}
                allowed={!i.foreign && mayWrite(`/kvorum/services/${name}.drained/${i.id}`)}
                toggle={() => (i.status === 'drained' ? undrain(i.id) : setDraining(i))}
              />
            ))}
          </tbody>
        </table>
      </div>
      {all.length > 0 && !rows.length && <p class="faint">No instance matches.</p>}
      {more}
      {draining && (
        <Ask title={`Drain ${name}/${draining.id}?`} action="Drain" write={drain} close={() => setDraining(null)}>
          <p>
            The instance keeps running, but receives no traffic until you undrain it, even if it restarts.{' '}
            {passing === 1 && draining.status === 'passing' && <b>It is the last passing instance.</b>}
          </p>
          <label>
            Reason, for other operators
            <input name="reason" maxlength="200" autofocus autocomplete="off" />
          </label>
        </Ask>
      )}
    </>
  );
}

/** @param {{ key?: string, instance: Instance, filter: Filter, allowed: boolean, toggle: () => void }} props */
function InstanceRow({ instance: i, filter, allowed, toggle }) {
  const details = [i.reason, i.note, i.foreign && 'registered by another program'].filter(Boolean);
  const problems = [i.heartbeats && heartbeats[i.heartbeats], i.failing && `its check fails: ${i.failing}`];
  return (
    <tr>
      <td class="mono">
        <Text text={i.id} />
      </td>
      <td>
        <Level level={levels[i.status]}>{i.status}</Level>
      </td>
      <td class="mono">{i.addr || '–'}</td>
      <td data-label="For">{i.since ? <Since time={i.since} /> : '–'}</td>
      <td class="n" data-label="Weight">
        {number(i.weight)}
      </td>
      <td class="wide details">
        {details.length > 0 && <Text text={details.join(' · ')} />}
        {problems.filter(Boolean).map(problem => (
          <div class="warn-text">
            <Text text={problem} />
          </div>
        ))}
      </td>
      <td class="wide">
        <Tags tags={i.tags} filter={filter} />
      </td>
      <td class="wide mono">
        {pairsOf(i).map(pair => (
          <div>
            <Text text={pair} />
          </div>
        ))}
      </td>
      <td class="do">
        <button type="button" disabled={!allowed} onClick={toggle}>
          {i.status === 'drained' ? 'Undrain' : 'Drain …'}
        </button>
      </td>
    </tr>
  );
}
