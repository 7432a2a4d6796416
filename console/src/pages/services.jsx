import { Ask } from '../ask.jsx';
import { count, inWords, kvorum, number } from '../format.js';
import { attempt, Command, Failure, Level, Loading, notify, Since, Text } from '../parts.jsx';
import { Fragment, h, useEffect, useState } from '../preact.js';
import { link } from '../route.js';
import { api, mayWrite, send, useResult } from '../server.js';

/** @typedef {'passing' | 'failing' | 'silent' | 'drained' | 'standby'} Status */
/** @typedef {{ name: string, instances: Record<Status, number>, down: boolean }} Summary */
/**
 * @typedef {object} Instance
 * @property {string} id
 * @property {Status} status
 * @property {string | null} since
 * @property {string} addr
 * @property {number} weight
 * @property {string[]} tags
 * @property {string} [reason]
 * @property {string} [note]
 * @property {boolean} [foreign]
 */

/** The levels of the statuses, in the order of the rows: what needs attention comes first. */
const levels = { failing: 'bad', silent: 'warn', drained: 'soon', passing: 'good', standby: 'good' };
const statuses = /** @type {Status[]} */ (Object.keys(levels));
const ROWS_MAX = 200;
const REFRESH_MS = 2000;

/** Like useResult, and reloads periodically: a list can become stale without a new revision. */
export function useCurrent(load) {
  const result = useResult(load, []);
  useEffect(() => {
    const timer = setInterval(() => document.hidden || result.reload(), REFRESH_MS);
    return () => clearInterval(timer);
  }, []);
  return result;
}

export function Services({ route }) {
  // Both #/services:web and #/services/web name a service. Names contain no slashes.
  const name = route.key.replace(/^\/|\/$/g, '');
  return name ? <Service key={name} name={name} /> : <AllServices />;
}

/** @param {{ list: { stale: boolean, age_seconds?: number } }} props */
const Stale = ({ list }) =>
  list.stale && (
    <p role="status">
      <Level level="warn">
        This list is {inWords((list.age_seconds ?? 0) * 1000)} old: the member cannot reach a quorum.
      </Level>
    </p>
  );

function AllServices() {
  const { value, error } = useCurrent(() => api('services'));
  if (!value) return error ? <Failure error={error} /> : <Loading />;
  /** @type {Summary[]} */
  const all = value.services;
  const down = all.filter(s => s.down);
  if (!all.length) {
    return (
      <>
        <header class="title">
          <div>
            <h1>Services</h1>
            <p>No service is registered.</p>
          </div>
        </header>
        <section class="begin">
          <h2>Run a server, and register it while it is healthy:</h2>
          <Command command={`${kvorum('register web :8000')} -- python3 -m http.server`} />
        </section>
      </>
    );
  }
  return (
    <>
      <header class="title">
        <div>
          <h1>{count(all.length, 'service')}</h1>
          <p>{down.length > 0 && `${count(down.length, 'service has', 'services have')} no passing instance.`}</p>
        </div>
      </header>
      <Stale list={value} />
      {error && <Failure error={error} />}
      <div class="scroll" tabindex="0" role="region" aria-label="Services">
        <table class="stack">
          <thead>
            <tr>
              <th>Service</th>
              <th>Passing</th>
              <th class="wide">Out of traffic</th>
            </tr>
          </thead>
          <tbody>
            {[...down, ...all.filter(s => !s.down)].map(s => (
              <SummaryRow key={s.name} summary={s} />
            ))}
          </tbody>
        </table>
      </div>
    </>
  );
}

/** @param {{ key?: string, summary: Summary }} props */
function SummaryRow({ summary: { name, instances, down } }) {
  const total = statuses.reduce((sum, status) => sum + instances[status], 0);
  const out = statuses.filter(status => status !== 'passing' && instances[status] > 0);
  return (
    <tr>
      <td>
        <a class="mono" href={link('services', name)}>
          {name}
        </a>
      </td>
      <td>
        <Level level={down ? 'bad' : levels[out[0] ?? 'passing'].replace('bad', 'warn')}>
          {number(instances.passing)} of {number(total)}
        </Level>
      </td>
      <td class="wide faint">{out.map(status => `${number(instances[status])} ${status}`).join(', ')}</td>
    </tr>
  );
}

/** @param {{ key?: string, name: string }} props */
function Service({ name }) {
  const path = `services/${encodeURIComponent(name)}`;
  const { value, error, reload } = useCurrent(() => api(path, { all: true }));
  const [draining, setDraining] = useState(null);
  if (!value) return error ? <Failure error={error} /> : <Loading />;
  /** @type {Instance[]} */
  const all = statuses.flatMap(status => value.instances.filter(i => i.status === status));
  const passing = all.filter(i => i.status === 'passing').length;
  const change = async (id, options) => {
    await send(`/api/v1/${path}/${id}/drain`, options);
    reload();
  };
  const undrain = id =>
    attempt(async () => {
      await change(id, { method: 'DELETE' });
      notify(`${name}/${id} gets traffic again with its next heartbeat.`);
    });
  const drain = async fields => {
    await change(draining.id, { method: 'PUT', body: { reason: fields.reason.value } });
    return `Drained ${name}/${draining.id}.`;
  };
  return (
    <>
      <header class="title">
        <div>
          <h1>{name}</h1>
          <p>
            {number(passing)} of {count(all.length, 'instance')} passing.{' '}
            {!passing && all.some(i => i.status === 'silent') && 'The silent ones get traffic as a last resort.'}
          </p>
        </div>
        <a class="button" href={link('services')}>
          All services
        </a>
      </header>
      <Stale list={value} />
      {error && <Failure error={error} />}
      <div class="scroll" tabindex="0" role="region" aria-label="Instances">
        <table class="stack">
          <thead>
            <tr>
              <th>Instance</th>
              <th>Address</th>
              <th>Status</th>
              <th>For</th>
              <th class="n less">Weight</th>
              <th class="wide">Remarks</th>
              <th>
                <span class="unseen">Actions</span>
              </th>
            </tr>
          </thead>
          <tbody>
            {all.slice(0, ROWS_MAX).map(i => (
              <InstanceRow
                key={i.id}
                instance={i}
                allowed={!i.foreign && mayWrite(`/kvorum/services/${name}.drained/${i.id}`)}
                toggle={() => (i.status === 'drained' ? undrain(i.id) : setDraining(i))}
              />
            ))}
          </tbody>
        </table>
      </div>
      {all.length > ROWS_MAX && (
        <>
          <p class="faint">The first {ROWS_MAX} are shown. To list all:</p>
          <Command command={kvorum(`services ${name}`)} />
        </>
      )}
      {draining && (
        <Ask title={`Drain ${name}/${draining.id}?`} action="Drain" write={drain} close={() => setDraining(null)}>
          <p>
            It keeps running, and gets no traffic until you return it, even if it restarts.{' '}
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

/** @param {{ key?: string, instance: Instance, allowed: boolean, toggle: () => void }} props */
function InstanceRow({ instance: i, allowed, toggle }) {
  const tags = i.tags.length > 0 && `tags: ${i.tags.join(', ')}`;
  const remarks = [i.reason, i.note, i.foreign && 'registered by another program', tags].filter(Boolean);
  return (
    <tr>
      <td class="mono">
        <Text text={i.id} />
      </td>
      <td class="mono">{i.addr || '–'}</td>
      <td>
        <Level level={levels[i.status]}>{i.status}</Level>
      </td>
      <td>{i.since ? <Since time={i.since} /> : '–'}</td>
      <td class="n less">{number(i.weight)}</td>
      <td class="wide">
        <Text text={remarks.join(' · ')} />
      </td>
      <td class="do">
        <button type="button" disabled={!allowed} onClick={toggle}>
          {i.status === 'drained' ? 'Return' : 'Drain …'}
        </button>
      </td>
    </tr>
  );
}
