import { fromBase64 } from '../bytes.js';
import { useCurrent } from '../current.js';
import { bytes, count, kvorum, number, rounded } from '../format.js';
import { useMore } from '../more.jsx';
import { Bar, Command, Failure, Level, Text } from '../parts.jsx';
import { useState } from '../preact.js';
import { link } from '../route.js';
import { api } from '../server.js';
import { subjectOf } from '../subjects.js';
import { Title, Unavailable } from '../title.jsx';

const SECONDS = 10;
const ROWS_SHOWN = 20;

/**
 * @typedef {{ user?: string, address?: string }} Client
 * @typedef {Client & Record<string, any>} Row a client or a prefix, with the fields of GET top
 * @typedef {{ field: string, title: string, unit: string, help: string, format: (n: number) => string }} Column
 */

/** @type {(field: string, title: string, unit: string, help: string, format: Column['format']) => Column} */
const column = (field, title, unit, help, format) => ({ field, title, unit, help, format });
/** @param {number} n */
const size = n => bytes(Math.round(n));
/** @param {number} n */
const rate = n => `${size(n)}/s`;
/** @param {number} n */
const average = n => n.toFixed(2);

/** @param {string} prefix */
const nameOf = prefix => subjectOf({ prefix })?.title ?? prefix;

const traffic = [
  column('calls_per_second', 'Calls', 'per second', 'Calls per second', rounded),
  column('received_bytes_per_second', 'Received', 'bytes/s', 'Bytes of requests', rate),
  column('sent_bytes_per_second', 'Sent', 'bytes/s', 'Bytes of responses', rate),
  column('written_bytes_per_second', 'Written', 'bytes/s', 'Bytes that successful writes add to the history', rate),
  column('active', 'Active', 'avg. calls', 'Average number of calls in progress', average),
];
const held = [
  column('watchers', 'Watchers', 'count', 'Open watchers', number),
  column('leases', 'Leases', 'count', 'Leases', number),
];
const clientColumns = [
  ...traffic,
  column('waiting', 'Waiting', 'avg. calls', 'Average number of calls that wait for their turn', average),
  ...held,
];
const prefixColumns = [
  ...traffic,
  ...held,
  column('keys', 'Keys', 'count', 'Existing keys', number),
  column('bytes', 'Size', 'bytes', 'Bytes stored, including history', size),
  column('history_bytes', 'History', 'bytes', 'Bytes that a compaction can free', size),
];

export function Usage() {
  const { value, error } = useCurrent(() => api('top', { seconds: SECONDS }));
  if (error?.denied) {
    return (
      <>
        <Title name="Usage" text="These are your quotas. Viewing the traffic requires the role system:monitor." />
        <Quotas />
      </>
    );
  }
  if (!value) return <Unavailable name="Usage" subject="the usage" error={error} />;
  const stored = value.bytes_max > 0 ? `${bytes(value.bytes)} of ${bytes(value.bytes_max)}` : bytes(value.bytes);
  return (
    <>
      <Title
        name="Usage"
        text={`${count(value.members, 'member')}, last ${value.seconds} seconds. The store holds ${stored}.`}
      />
      {error && <Failure error={error} />}
      {value.notes.map((/** @type {string} */ note) => (
        <p class="notice warn" role="status" key={note}>
          <Text text={note} />
        </p>
      ))}
      <Table title="Users" first="User or address" rows={value.clients} columns={clientColumns} Name={ClientName} />
      <Table title="Prefixes" first="Prefix" rows={value.prefixes} columns={prefixColumns} Name={PrefixName} />
      <Command command={kvorum('top')} />
      <Quotas />
    </>
  );
}

/** The quotas that the user may view, with one row for each limit. */
function Quotas() {
  const { value, error } = useCurrent(() => api('quotas'));
  if (!value) return error && <Failure error={error} />;
  const limits = [
    ...value.prefixes.flatMap(q => {
      const prefix = q.prefix_base64 ? fromBase64(q.prefix_base64) : q.prefix;
      const name = nameOf(prefix);
      const size =
        prefix.startsWith('/kvorum/queues/') && !value.finished_jobs_count
          ? { what: 'Size, without finished jobs', used: q.bytes - q.history_bytes }
          : { what: 'Size, with history', used: q.bytes };
      return [
        { name, ...size, limit: q.bytes_max, format: bytes },
        { name, what: 'Keys', used: q.keys, limit: q.keys_max, format: number },
      ];
    }),
    ...value.users.flatMap(q => [
      { name: q.user, what: 'Leases', used: q.leases, limit: q.leases_max, format: number },
      { name: q.user, what: 'Watchers per member', used: null, limit: q.watchers_max, format: number },
    ]),
  ].filter(l => l.limit > 0);
  const [shown, more] = useMore(
    limits.toSorted((a, b) => b.used / b.limit - a.used / a.limit),
    ROWS_SHOWN,
  );
  return (
    <>
      <header class="title second">
        <h2>Quotas</h2>
      </header>
      {shown.length ? (
        <div class="scroll" tabindex={0} role="region" aria-label="Quotas">
          <table class="stack quotas">
            <thead>
              <tr>
                <th>Prefix or user</th>
                <th>Limit</th>
                <th class="n">Used</th>
                <th class="wide">
                  <span class="unseen">Share</span>
                </th>
              </tr>
            </thead>
            <tbody>
              {shown.map(({ name, what, used, limit, format }) => (
                <tr>
                  <td class="mono">
                    <Text text={name} />
                  </td>
                  <td>{what}</td>
                  <td class="n">
                    {used === null ? `at most ${format(limit)}` : `${format(used)} of ${format(limit)}`}
                  </td>
                  <td class="wide">
                    {used !== null && <Bar part={used / limit} level={used >= limit ? 'bad' : ''} />}
                  </td>
                </tr>
              ))}
            </tbody>
          </table>
        </div>
      ) : (
        <p class="faint">None.</p>
      )}
      {more}
    </>
  );
}

/** @param {{ row: Row }} props */
function ClientName({ row }) {
  const name = row.user ?? row.address;
  if (!name) return <span class="faint">others</span>;
  return (
    <>
      <Text text={name} /> {row.suspended && <Level level="warn">suspended</Level>}
    </>
  );
}

/** @param {{ row: Row }} props */
function PrefixName({ row }) {
  const prefix = row.prefix ?? fromBase64(row.prefix_base64);
  if (!prefix) return <span class="faint">others</span>;
  return (
    <>
      <a href={link('keys', prefix)}>
        <Text text={nameOf(prefix)} />
      </a>
      {row.sender && (
        <span class="faint">
          {' from '}
          <Text text={row.sender.user ?? row.sender.address} />
        </span>
      )}
    </>
  );
}

/** @param {{ title: string, first: string, rows: Row[], columns: Column[], Name: typeof ClientName }} props */
function Table({ title, first, rows, columns, Name }) {
  const [order, setOrder] = useState('active');
  const [shown, more] = useMore(
    rows.toSorted((a, b) => b[order] - a[order]),
    ROWS_SHOWN,
  );
  return (
    <>
      <header class="title second">
        <h2>{title}</h2>
      </header>
      <div class="scroll" tabindex={0} role="region" aria-label={title}>
        <table class="stack usage">
          <thead>
            <tr>
              <th class="wide">{first}</th>
              {columns.map(c => (
                <th class="n" key={c.field} aria-sort={c.field === order ? 'descending' : undefined}>
                  <button type="button" title={c.help} onClick={() => setOrder(c.field)}>
                    {c.title}
                  </button>
                  <small>{c.unit}</small>
                </th>
              ))}
            </tr>
          </thead>
          <tbody>
            {shown.map(row => (
              <tr key={`${row.user}/${row.address}/${row.prefix}/${row.prefix_base64}`}>
                <td class="mono wide">
                  <Name row={row} />
                </td>
                {columns.map(c => (
                  <td class={row[c.field] ? 'n' : 'n faint less'} data-label={c.title} key={c.field}>
                    {c.format(row[c.field])}
                    {row[`${c.field}_max`] > 0 && <span class="faint"> of {c.format(row[`${c.field}_max`])}</span>}
                  </td>
                ))}
              </tr>
            ))}
          </tbody>
        </table>
      </div>
      {!rows.length && <p class="faint">None.</p>}
      {more}
    </>
  );
}
