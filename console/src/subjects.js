// Subjects are the services, queues, locks, reports and releases that grants and quotas cover. Their keys are the same
// as with the flags of "kvorum role grant-permission".

/**
 * @typedef {{ prefix?: string, from?: string, to?: string | null }} Keys all keys with a prefix, or a range
 * @typedef {{ kind: string, label: string, pattern: RegExp, page: string, keys: (name: string) => Keys[] }} Kind
 */

/** @param {string} name */
const asFolder = name => (name.endsWith('/') ? name : `${name}/`);

/** @type {Kind[]} The pattern matches a prefix. Its second group is empty if that is only the beginning of names. */
export const kinds = [
  {
    kind: 'service',
    label: 'Service',
    pattern: /^\/kvorum\/services\/([^/.]+)([/.]?)$/,
    page: 'services',
    keys: name => [{ from: `/kvorum/services/${name}.`, to: `/kvorum/services/${name}0` }],
  },
  {
    kind: 'queue',
    label: 'Queue',
    pattern: /^\/kvorum\/queues\/([^/]+)(\/?)$/,
    page: 'queues',
    keys: name => [{ prefix: `/kvorum/queues/${name}/` }],
  },
  {
    kind: 'lock',
    label: 'Lock',
    pattern: /^\/kvorum\/locks\/(.+?)(\/?)$/s,
    page: 'locks',
    keys: name => [{ prefix: `${name}/` }, { prefix: `/kvorum/locks/${name}/` }],
  },
  {
    kind: 'reports of',
    label: 'Reports of the folder',
    pattern: /^\/kvorum\/reports\/(.*(\/))$/s,
    page: 'machines',
    keys: name => [{ prefix: `/kvorum/reports/${asFolder(name)}` }],
  },
  {
    kind: 'releases of',
    label: 'Releases of the folder',
    pattern: /^\/kvorum\/releases\/(.*(\/))$/s,
    page: 'releases',
    keys: name => [{ prefix: `/kvorum/releases/${asFolder(name)}` }],
  },
];

/**
 * Returns a title such as "queue mail" and the page that shows it, or null for ordinary keys.
 * @param {Keys} keys
 */
export function subjectOf({ prefix, from, to }) {
  for (const { kind, pattern, page, keys } of kinds) {
    const [, name, end] = pattern.exec(prefix ?? from ?? '') ?? [];
    if (!name || (prefix === undefined && !keys(name).some(k => k.from === from && k.to === to))) continue;
    if (!end) return { title: `${kind}s with the prefix ${name}`, page };
    return { title: `${kind} ${name}${prefix && end === '.' ? ' (records)' : ''}`, page };
  }
  return null;
}
