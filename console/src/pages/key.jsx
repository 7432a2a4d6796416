import { escape, toBase64, toBytes } from '../bytes.js';
import { bytes, kvorum, number, quote } from '../format.js';
import { history, isGone, read } from '../store.js';
import {
  Ago,
  Changes,
  copyText,
  download,
  Empty,
  Failure,
  Icon,
  Item,
  Items,
  Loading,
  Menu,
  notify,
  Text,
  Value,
} from '../parts.jsx';
import { useRef, useState } from '../preact.js';
import { isFolder, link } from '../route.js';
import { mayWrite, mayWriteBelow, shared, useChanges, useResult } from '../server.js';
import { editable, formOf, isBinary, summary } from '../value.js';
import { Delete } from './change.jsx';
import { Edit } from './edit.jsx';
import { Transfer, Upload } from './folder.jsx';
import { KeyRollouts } from './released.jsx';

const LARGE = 1 << 20;
const VERSIONS = 7;

/** A key with its value and its last changes, or its editor. */
export function Key({ name, revision, editing }) {
  const newest = useChanges();
  const [large, setLarge] = useState(false);
  const {
    value: past,
    error,
    reload,
  } = useResult(() => history(name, VERSIONS, revision ? revision + 1 : undefined), [revision, revision ?? newest]);
  const versions = past?.versions ?? [];
  const latest = versions[0];
  const current = latest && !isGone(latest) ? latest : null;

  // history cuts long values; these are read completely, the largest only on request.
  const cut = current?.truncated;
  const wanted = cut && (current.size <= LARGE || large || editing);
  const whole = useResult(async () => {
    const entry = wanted ? await read(name, revision ?? undefined) : null;
    return entry && { revision: entry.revision, value: entry.value };
  }, [wanted, current?.revision]).value;
  const value = !current ? null : !cut ? current.value : whole?.revision === current.revision ? whole.value : null;

  // The editor stays while a new value is loaded.
  const complete = useRef();
  if (past && (!current || value !== null)) complete.current = { entry: current && { ...current, value } };
  if (editing && complete.current) return <Edit name={name} entry={complete.current.entry} reload={reload} />;
  if (error?.denied) {
    return (
      <section class="pane">
        <Empty title={`${shared.session?.user} does not have permission to read this key`}>
          <p class="mono">
            <Text text={name} />
          </p>
          <a
            class="button"
            href={`#/access?user=${encodeURIComponent(shared.session?.user)}&key=${encodeURIComponent(name)}`}
          >
            Show your permissions
          </a>
        </Empty>
      </section>
    );
  }
  if (!past) return <section class="pane">{error ? <Failure error={error} /> : <Loading />}</section>;
  if (!current)
    return (
      <section class="pane">
        {!revision && <KeyRollouts name={name} />}
        <Missing name={name} versions={versions} revision={revision} />
      </section>
    );
  return (
    <Present
      name={name}
      entry={current}
      value={value}
      versions={versions}
      revision={revision}
      load={() => setLarge(true)}
    />
  );
}

const Missing = ({ name, versions, revision }) =>
  versions.length ? (
    <Empty title={versions[0].type === 'expired' ? 'This key expired with its lease' : 'This key was deleted'}>
      <p>Its history is still available.</p>
      <a class="button first" href={link('key', name, { view: 'history' })}>
        View or restore it
      </a>
    </Empty>
  ) : (
    <Empty title={revision ? 'This key did not exist then' : 'There is no such key'}>
      <p class="mono">
        <Text text={name} />
      </p>
      {mayWrite(name) && (
        <a class="button" href={link('key', name, { new: 1 })}>
          Create it
        </a>
      )}
    </Empty>
  );

const forms = { json: 'JSON', outline: 'Outline', text: 'As stored', hex: 'Hex' };

function Present({ name, entry, value, versions, revision, load }) {
  const [chosen, setChosen] = useState(null);
  const [dialog, setDialog] = useState(null);
  const close = () => setDialog(null);
  const form = value === null ? null : formOf(value);
  const options =
    { json: ['json', 'text', 'hex'], outline: ['outline', 'hex'], text: ['text', 'hex'], hex: ['hex'] }[form] ?? [];
  const shown = options.includes(chosen) ? chosen : form;
  const editor = value !== null && editable(value);
  const allowed = mayWrite(name);
  const reason = !allowed
    ? `${shared.session?.user || 'This console'} has read-only access to this key`
    : value !== null && !editor
      ? 'Binary: upload a file to change it'
      : '';
  const save = () => download(name.split('/').filter(Boolean).at(-1) ?? 'value', [toBytes(value)]);
  return (
    <section class="pane key" aria-label={name}>
      <header>
        <dl class="meta">
          <div>
            <dt>Changed</dt>
            <dd>
              <Ago time={entry.time} />
            </dd>
          </div>
          <div>
            <dt>Revision</dt>
            <dd>{number(entry.revision)}</dd>
          </div>
          <div>
            <dt>Version</dt>
            <dd>{number(entry.version)}</dd>
          </div>
          <div>
            <dt>Size</dt>
            <dd>{bytes(entry.size)}</dd>
          </div>
          {entry.lease && (
            <div>
              <dt>Lease</dt>
              <dd>
                <a href={`#/leases?id=${entry.lease}`}>{entry.lease}</a>
              </dd>
            </div>
          )}
        </dl>
        {!revision &&
          (reason ? (
            <small class="may">{reason}</small>
          ) : (
            <a class="button first" href={link('key', name, { view: 'edit' })}>
              Edit
            </a>
          ))}
        <a class="button" href={link('key', name, { view: 'history' })}>
          History
        </a>
        <Menu
          label={
            <>
              Copy as
              <Icon name="down" />
            </>
          }
        >
          <Items label="Copy as">
            {commands(name, value).map(([title, command, program]) => (
              <Item
                hint={program}
                onClick={async () => notify((await copyText(command)) ? `Copied: ${command.slice(0, 70)}` : command)}
              >
                {title}
              </Item>
            ))}
          </Items>
        </Menu>
        <Menu name="More" label={<Icon name="more" />}>
          <Items label="More">
            <Item href={link('live', name)} hint="w">
              Watch live
            </Item>
            <Item disabled={value === null} onClick={save}>
              Download the value
            </Item>
            {!revision && (
              <>
                <Item disabled={!allowed} onClick={() => setDialog('upload')}>
                  Upload a file …
                </Item>
                <Item disabled={!mayWriteBelow('')} onClick={() => setDialog('copy')}>
                  Copy …
                </Item>
                <Item disabled={!allowed} onClick={() => setDialog('move')}>
                  Move or rename …
                </Item>
                <Item danger disabled={!allowed} onClick={() => setDialog('delete')}>
                  Delete …
                </Item>
              </>
            )}
          </Items>
        </Menu>
      </header>
      {!revision && <KeyRollouts name={name} />}
      <div class="beside">
        <div class="body" tabindex="0" role="region" aria-label="Value" data-copy>
          {value !== null ? (
            <Value key={shown} value={value} as={shown} />
          ) : entry.size > LARGE ? (
            <Empty title={`The value is large: ${bytes(entry.size)}`}>
              <button type="button" onClick={load}>
                Load it
              </button>
            </Empty>
          ) : (
            ''
          )}
        </div>
        <LastChanges name={name} versions={versions} />
      </div>
      <footer>
        {options.map(f => (
          <button type="button" class="quiet as" aria-pressed={f === shown} onClick={() => setChosen(f)}>
            {forms[f]}
          </button>
        ))}
        <span class="grow" />
        {value === '' && isFolder(name)
          ? 'An empty key that ends in a slash marks a v2 directory.'
          : shown === 'text' && value?.endsWith('\n')
            ? 'Ends with a line break.'
            : shown === 'json' && editor?.line
              ? 'Formatted for reading; stored on one line.'
              : shown === 'outline'
                ? 'Decoded without a schema: unknown fields are shown by number.'
                : ''}
      </footer>
      {dialog === 'delete' && <Delete path={name} keys={[name]} close={close} />}
      {dialog === 'upload' && <Upload name={name} close={close} />}
      {(dialog === 'copy' || dialog === 'move') && <Transfer path={name} move={dialog === 'move'} close={close} />}
    </section>
  );
}

/** How the value came to be, in few words for each change. */
const LastChanges = ({ name, versions }) => (
  <aside class="story" aria-label="Recent changes">
    <h2>Recent changes</h2>
    <ol>
      {versions.slice(0, VERSIONS - 1).map((v, i) => {
        const before = versions[i + 1];
        const changes = v.type === 'changed' && before ? summary(before.value, v.value) : null;
        return (
          <li key={v.revision}>
            <a href={link('key', name, { view: 'history', at: v.revision })}>
              <b>
                <Ago time={v.time} />
              </b>
              {v.user && <span>{v.user}</span>}
              {changes ? (
                <p class="changes">
                  <Changes changes={changes} />
                </p>
              ) : (
                <p>{v.type}</p>
              )}
            </a>
          </li>
        );
      })}
    </ol>
  </aside>
);

/** The same request for other programs. */
function commands(key, value) {
  const path = key.startsWith('/') ? escape(key) : null;
  return [
    ['Read with kvorum', kvorum(`get ${quote(key)}`), 'kvorum'],
    ['Read with etcd’s client', `etcdctl --endpoints=${location.host} get ${quote(key)}`, 'etcdctl'],
    path && ['Read as plain text', `curl ${location.origin}/v2/keys${path}`, 'curl'],
    ['Read as JSON', `curl ${location.origin}/v3/kv/range -d '{"key":"${toBase64(key)}"}'`, 'curl'],
    value !== null &&
      !isBinary(value) &&
      value.length < 2000 && ['Write this value', kvorum(`put ${quote(key)} ${quote(value)}`), 'kvorum'],
    ['Show its history', kvorum(`history ${quote(key)}`), 'kvorum'],
  ].filter(Boolean);
}
