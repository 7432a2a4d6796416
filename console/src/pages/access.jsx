import { Ask } from '../ask.jsx';
import { endOf, fromBase64, toBase64 } from '../bytes.js';
import { count, kvorum } from '../format.js';
import { Command, Failure, Level, Loading, Text } from '../parts.jsx';
import { useState } from '../preact.js';
import { link, setParameters, useTyped } from '../route.js';
import { api, covers, isAdmin, mayManage, rightsOf, shared, signIn, useResult, v3 } from '../server.js';
import { INTERNAL } from '../store.js';
import { kinds, subjectOf } from '../subjects.js';

const everything = { role: 'root', read: true, write: true, from: '\0', to: '\0' };

/** All users and roles, or only the own ones without the role root. */
async function load() {
  const own = !isAdmin();
  const { user, roles: ownRoles } = shared.session;
  const names = own ? [user] : ((await v3('auth/user/list')).users ?? []);
  const users = await Promise.all(
    names.map(async name => ({ name, roles: (await v3('auth/user/get', { name })).roles ?? [] })),
  );
  const listed = own ? ownRoles : ((await v3('auth/role/list')).roles ?? []); // root may be missing there
  const all = [...new Set([...listed, ...users.flatMap(u => u.roles)])].sort();
  const roles = await Promise.all(
    all.map(async name => ({ name, rights: name === 'root' ? [everything] : await rightsOf(name) })),
  );
  const limited = (await api('quotas')).users ?? [];
  return { users, roles, suspended: limited.filter(u => u.suspended).map(u => u.user) };
}

/** What a right covers: {prefix} for all keys that begin with it, {key} for one, or {from, to}. */
function rangeOf({ from, to }) {
  const start = fromBase64(btoa(from));
  if (from === '\0' && to === '\0') return { prefix: '' };
  if (to === '') return { key: start };
  return btoa(to) === endOf(start) ? { prefix: start } : { from: start, to: to === '\0' ? null : fromBase64(btoa(to)) };
}

/** A key that the rights cover, preferably a folder of the user's own. */
function exampleKey(rights) {
  const keys = rights.map(right => (covers(right, '/') ? '/' : fromBase64(btoa(right.from))));
  return keys.find(key => key.startsWith('/') && !key.startsWith(INTERNAL)) ?? keys[0] ?? '/';
}

const verb = r => (r.read && r.write ? 'read and write' : r.write ? 'write' : 'read');

function Range({ right }) {
  const { prefix, key, from, to } = rangeOf(right);
  const address = prefix ?? key ?? from;
  if (prefix === '') return 'everything';
  const subject = subjectOf({ prefix, from, to });
  if (subject) {
    return (
      <a href={link(subject.page)}>
        <Text text={subject.title} />
      </a>
    );
  }
  return (
    <>
      {prefix !== undefined ? 'keys with the prefix ' : from !== undefined ? 'keys from ' : ''}
      <a class="mono" href={link('keys', address)}>
        <Text text={address} />
      </a>
      {from !== undefined &&
        (to === null ? (
          ' onwards'
        ) : (
          <>
            {' '}
            to{' '}
            <span class="mono">
              <Text text={to} />
            </span>
          </>
        ))}
    </>
  );
}

/** Creates the user root and enables authentication. The console goes on as root. */
function Enable({ cluster, close }) {
  const write = async fields => {
    const [password, again] = [fields.password.value, fields.again.value];
    if (password !== again) throw new Error('The passwords do not match.');
    const exists = failure => {
      if (!/already exist|already granted/.test(failure.message)) throw failure;
    };
    await v3('auth/user/add', { name: 'root', password }).catch(exists);
    await v3('auth/user/changepw', { name: 'root', password });
    await v3('auth/role/add', { name: 'root' }).catch(exists);
    await v3('auth/user/grant', { user: 'root', role: 'root' }).catch(exists);
    await v3('auth/enable');
    await signIn('root', password);
    return 'Authentication is enabled. You are root.';
  };
  const { connections } = cluster.clients;
  return (
    <Ask title="Enable authentication" action="Enable" write={write} close={close}>
      <p>
        {connections > 0 && `${count(connections, 'connection is', 'connections are')} open. `}
        Programs that do not log in are rejected immediately.
      </p>
      <input type="hidden" name="username" autocomplete="username" value="root" />
      <label>
        Password for root
        <input name="password" type="password" autocomplete="new-password" required autofocus />
      </label>
      <label>
        Confirm password
        <input name="again" type="password" autocomplete="new-password" required />
      </label>
    </Ask>
  );
}

export function Access({ route, cluster }) {
  const { value, error, reload } = useResult(
    () => (cluster.auth ? load() : null),
    [cluster.auth, shared.session.user, shared.session.auth_revision],
  );
  const name = route.query.get('user') ?? shared.session?.user;
  const setName = user => setParameters({ user });
  const [typedKey, setTypedKey] = useTyped(route.query.get('key'));
  const setKey = key => {
    setTypedKey(key);
    if (key) setParameters({ key }); // without the parameter, the field shows an example
  };
  const [dialog, setDialog] = useState(null);
  if (!cluster.auth) {
    return (
      <>
        <header class="title">
          <div>
            <h1>Access</h1>
            <p>Every client that reaches this store may read and change everything.</p>
          </div>
        </header>
        <section class="begin">
          <h2>Require clients to log in:</h2>
          <button type="button" class="first" disabled={!mayManage()} onClick={() => setDialog('enable')}>
            Enable authentication …
          </button>
          <Command command={kvorum('user add root')} />
          <Command command={kvorum('auth enable')} />
          <p>Running programs are rejected unless they log in. Create users for them first.</p>
        </section>
        {dialog === 'enable' && <Enable cluster={cluster} close={() => setDialog(null)} />}
      </>
    );
  }
  if (!value) return error ? <Failure error={error} /> : <Loading />;

  const { users, roles, suspended } = value;
  const user = users.find(u => u.name === name) ?? users[0];
  const manages = mayManage();
  const close = () => {
    setDialog(null);
    reload();
  };
  const blocked = suspended.includes(user?.name);
  const held = roles.filter(r => user?.roles.includes(r.name));
  const key = typedKey ?? exampleKey(held.flatMap(r => r.rights));
  const hits = held
    .filter(() => !blocked)
    .flatMap(r => r.rights.filter(right => covers(right, key)).map(right => ({ ...right, role: r.name })));
  const reads = hits.some(r => r.read);
  const writes = hits.some(r => r.write);
  return (
    <>
      <header class="title">
        <div>
          <h1>Access</h1>
          <p>Users have roles, and roles have permissions on keys.{!isAdmin() && ' Only your own are shown.'}</p>
        </div>
      </header>
      <section class="ask" aria-label="Check permissions">
        <div>
          <span>Check the access of</span>
          <select aria-label="User" value={user?.name} onChange={e => setName(e.target.value)}>
            {users.map(u => (
              <option selected={u === user}>{u.name}</option>
            ))}
          </select>
          <span>to the key</span>
          <input
            class="mono"
            aria-label="Key"
            value={key}
            onInput={e => setKey(e.target.value)}
            spellcheck={false}
            autocapitalize="none"
          />
        </div>
        <p class="answer" role="status">
          <b class={reads || writes ? '' : 'bad-text'}>
            {reads && writes
              ? 'Read and write access'
              : reads
                ? 'Read-only access'
                : writes
                  ? 'Write-only access'
                  : 'No access'}
          </b>
          <span>
            {hits.length
              ? hits.map((r, i) => (
                  <>
                    {i > 0 && ' '}Role {r.role} may {verb(r)} <Range right={r} />.
                  </>
                ))
              : blocked
                ? `The user ${user.name} is suspended.`
                : `No role of ${user?.name} covers this key.`}
          </span>
        </p>
      </section>
      <div class="halves">
        <section>
          <header class="title second">
            <h2>Users</h2>
            <button type="button" disabled={!manages} onClick={() => setDialog({ user: {} })}>
              New user
            </button>
          </header>
          <table class="stack">
            <thead>
              <tr>
                <th>Name</th>
                <th class="wide">Roles</th>
                <th>
                  <span class="unseen">Actions</span>
                </th>
              </tr>
            </thead>
            <tbody>
              {users.map(u => (
                <tr key={u.name} class={u === user ? 'on' : ''}>
                  <td>
                    <button
                      type="button"
                      class="quiet row-name"
                      aria-pressed={u === user}
                      onClick={() => setName(u.name)}
                    >
                      {u.name}
                    </button>
                    {suspended.includes(u.name) && <Level level="warn">suspended</Level>}
                  </td>
                  <td class="wide" data-label="Roles">
                    {u.roles.join(', ') || <span class="faint">none</span>}
                  </td>
                  <td class="do">
                    <button type="button" disabled={!manages} onClick={() => setDialog({ user: u })}>
                      Edit …
                    </button>
                  </td>
                </tr>
              ))}
            </tbody>
          </table>
        </section>
        <section>
          <header class="title second">
            <h2>Roles</h2>
            <button type="button" disabled={!manages} onClick={() => setDialog({ role: {} })}>
              New role
            </button>
          </header>
          <table class="stack">
            <thead>
              <tr>
                <th>Name</th>
                <th class="wide">Permissions</th>
                <th>
                  <span class="unseen">Actions</span>
                </th>
              </tr>
            </thead>
            <tbody>
              {roles.map(r => (
                <tr key={r.name} class={user?.roles.includes(r.name) ? 'on' : ''}>
                  <td>
                    <b>{r.name}</b>
                  </td>
                  <td class="wide">
                    {r.rights.map(right => (
                      <div>
                        {verb(right)} <Range right={right} />
                        {r.name === 'root' && ', and manage the cluster'}
                      </div>
                    ))}
                  </td>
                  <td class="do">
                    <button
                      type="button"
                      disabled={!manages || r.name === 'root'}
                      onClick={() => setDialog({ role: r })}
                    >
                      Edit …
                    </button>
                  </td>
                </tr>
              ))}
            </tbody>
          </table>
        </section>
      </div>
      {dialog?.user && <UserForm user={dialog.user} roles={roles} close={close} />}
      {dialog?.role && <RoleForm role={dialog.role} users={users} close={close} />}
    </>
  );
}

/** The name in the form of a new user or role. */
function nameIn(fields) {
  const name = fields.name.value.trim();
  if (!name) throw new Error('Fill in “Name”.');
  return name;
}

function UserForm({ user, roles, close }) {
  const [removing, setRemoving] = useState(false);
  const write = async fields => {
    const name = user.name ?? nameIn(fields);
    const password = fields.password.value;
    if (!user.name) await v3('auth/user/add', { name, password });
    else if (password) await v3('auth/user/changepw', { name, password });
    for (const role of roles) {
      const had = !!user.roles?.includes(role.name);
      const has = fields[`role ${role.name}`].checked;
      if (has && !had) await v3('auth/user/grant', { user: name, role: role.name });
      if (!has && had) await v3('auth/user/revoke', { name, role: role.name });
    }
    return user.name ? `${name} was updated.` : `${name} was created.`;
  };
  const remove = async () => {
    await v3('auth/user/delete', { name: user.name });
    return `${user.name} was deleted.`;
  };
  if (removing) {
    return (
      <Ask key="remove" title={`Delete the user ${user.name}?`} action="Delete" danger write={remove} close={close}>
        <p>Programs that log in as this user are rejected immediately. This cannot be undone.</p>
      </Ask>
    );
  }
  return (
    <Ask
      title={user.name ?? 'New user'}
      close={close}
      write={write}
      remove={user.name && user.name !== 'root' && (() => setRemoving(true))}
      action={user.name ? 'Save' : 'Create'}
    >
      {!user.name && (
        <label>
          Name
          <input name="name" required autofocus autocomplete="off" autocapitalize="none" spellcheck={false} />
        </label>
      )}
      <label>
        {user.name ? 'New password (optional)' : 'Password'}
        <input name="password" type="password" required={!user.name} autocomplete="new-password" />
      </label>
      <fieldset>
        <legend>Roles</legend>
        {roles.map(r => (
          <label key={r.name} class="check">
            <input type="checkbox" name={`role ${r.name}`} defaultChecked={user.roles?.includes(r.name)} />
            {r.name}
          </label>
        ))}
      </fieldset>
    </Ask>
  );
}

const permissions = [
  ['', 'none'],
  ['READ', 'read'],
  ['WRITE', 'write'],
  ['READWRITE', 'read and write'],
];

// What a permission may cover. The last one takes no name, so that an empty field never grants everything.
const scopes = [
  { label: 'Key prefix', keys: prefix => [{ prefix }] },
  ...kinds,
  { label: 'Everything', keys: () => [{ prefix: '' }], whole: true },
];

/** The key and range end of a permission. */
const bounds = ({ prefix, from, to }) =>
  prefix === undefined
    ? { key: toBase64(from), range_end: toBase64(to) }
    : { key: prefix === '' ? 'AA==' : toBase64(prefix), range_end: endOf(prefix) };

/** Rejects a subject that would cover other keys than intended. */
async function checkSubject({ kind, label }, name) {
  if (name !== name.trim()) throw new Error(`“${label}” begins or ends with a space.`);
  if (kind !== 'service' && kind !== 'queue') return;
  const { problem } = await api('syntax/name', { kind, name });
  if (problem) throw new Error(`${label}: ${problem}.`);
}

function RoleForm({ role, users, close }) {
  const [removing, setRemoving] = useState(false);
  const [removed, setRemoved] = useState(new Set());
  const [scope, setScope] = useState(scopes[0]);
  const write = async fields => {
    const name = role.name ?? nameIn(fields);
    const [permType, subject] = [fields.kind.value, fields.subject?.value ?? ''];
    if (!permType && (subject || scope.whole)) throw new Error('Choose the permission to grant.');
    if (permType && !subject && !scope.whole) throw new Error(`Fill in “${scope.label}”, or choose “Everything”.`);
    if (subject) await checkSubject(scope, subject);
    if (!role.name) await v3('auth/role/add', { name });
    for (const { from, to } of removed)
      await v3('auth/role/revoke', { role: name, key: btoa(from), range_end: btoa(to) });
    for (const keys of permType ? scope.keys(subject) : [])
      await v3('auth/role/grant', { name, perm: { permType, ...bounds(keys) } });
    return role.name ? `${name} was updated.` : `${name} was created. Grant it to users.`;
  };
  const remove = async () => {
    await v3('auth/role/delete', { role: role.name });
    return `${role.name} was deleted.`;
  };
  if (removing) {
    const holders = users.filter(u => u.roles.includes(role.name)).map(u => u.name);
    return (
      <Ask key="remove" title={`Delete the role ${role.name}?`} action="Delete" danger write={remove} close={close}>
        <p>
          {holders.length ? `These users lose its permissions immediately: ${holders.join(', ')}.` : 'No user has it.'}
        </p>
        <p>This cannot be undone.</p>
      </Ask>
    );
  }
  return (
    <Ask
      title={role.name ?? 'New role'}
      close={close}
      write={write}
      remove={role.name && (() => setRemoving(true))}
      action={role.name ? 'Save' : 'Create'}
    >
      {!role.name && (
        <label>
          Name
          <input name="name" required autofocus autocomplete="off" autocapitalize="none" spellcheck={false} />
        </label>
      )}
      {role.rights?.length > 0 && (
        <fieldset>
          <legend>Permissions</legend>
          {role.rights.map(r => (
            <label class="check">
              <input
                type="checkbox"
                checked={!removed.has(r)}
                onChange={e => {
                  const next = new Set(removed);
                  next[e.target.checked ? 'delete' : 'add'](r);
                  setRemoved(next);
                }}
              />
              <span>
                {verb(r)} <Range right={r} />
              </span>
            </label>
          ))}
        </fieldset>
      )}
      <div class="pair-of-fields">
        <label>
          {role.name ? 'Add a permission' : 'Permission'}
          <select name="kind">
            {permissions.map(([value, text]) => (
              <option value={value}>{text}</option>
            ))}
          </select>
        </label>
        <label>
          Applies to
          <select name="scope" onChange={e => setScope(scopes[e.target.selectedIndex])}>
            {scopes.map(s => (
              <option selected={s === scope}>{s.label}</option>
            ))}
          </select>
        </label>
      </div>
      {!scope.whole && (
        <label>
          {scope.label}
          <input name="subject" class="mono" autocomplete="off" autocapitalize="none" spellcheck={false} />
        </label>
      )}
    </Ask>
  );
}
