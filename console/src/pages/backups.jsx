import { bytesOf } from '../bytes.js';
import { ago, bytes, dateAndClock, inWords, kvorum, number } from '../format.js';
import { Ago, attempt, Command, Dialog, download, Failure, Level, notify } from '../parts.jsx';
import { useState } from '../preact.js';
import { link } from '../route.js';
import { api, isReadOnly, mayBackUp, now, poll, results, useResult } from '../server.js';
import { Title } from '../title.jsx';

// A backup reads and writes all data, however long that takes.
const unlimited = () => ({ method: 'POST', signal: new AbortController().signal });

/** Saves the store to a file of the browser, as "kvorum snapshot save" does. */
function Download() {
  const [size, setSize] = useState(null);
  const save = async () => {
    const parts = [];
    let loaded = 0;
    setSize(0);
    await attempt(async () => {
      await results('maintenance/snapshot', {}, new AbortController().signal, ({ blob }) => {
        const part = bytesOf(atob(blob ?? ''));
        loaded += part.length;
        parts.push(new Blob([part])); // the browser moves them to its disk
        setSize(loaded);
      });
      download('backup.db', parts);
      notify(`Downloaded ${bytes(loaded)}. To use it: kvorum snapshot restore backup.db`);
    });
    setSize(null);
  };
  return (
    <button type="button" disabled={isReadOnly() || !mayBackUp() || size !== null} onClick={save}>
      {size === null ? 'Download a snapshot' : `Downloading … ${bytes(size)}`}
    </button>
  );
}

export function Backups({ cluster }) {
  const { last, damaged } = cluster.backup ?? {};
  const { value, error, reload } = useResult(() => api('backups'), [last, damaged?.join(), mayBackUp()]);
  const [busy, setBusy] = useState(null);
  const [checked, setChecked] = useState({});
  const [restoring, setRestoring] = useState(null);
  const { backup } = cluster;
  const run = (name, action) => async () => {
    setBusy(name);
    await attempt(action);
    setBusy(null);
  };
  const save = run('save', async () => {
    const b = await api('backups', {}, unlimited());
    notify(`Saved and verified: ${bytes(b.size)} at revision ${number(b.revision)}.`);
    reload();
    poll();
  });
  const verify = b =>
    run(b.id, async () => {
      const answer = await api(`backups/${b.id}/verify`, {}, unlimited());
      setChecked(all => ({ ...all, [b.id]: answer }));
      poll();
    });

  if (!backup) {
    return (
      <>
        <Title
          name="Backups"
          text="This member takes no automatic backups. Without backups, the data is lost if all machines are lost."
        />
        <section class="begin">
          <h2>Save the store to a file now:</h2>
          <Download />
          <Command command={kvorum('snapshot save backup.db')} />
          <h2>Save it every six hours, and all changes in between:</h2>
          <Command command="kvorum server --backup-to=/mnt/backups" />
          <p>
            Add this flag on all members. The destination can also be a bucket, such as{' '}
            <code>s3://my-bucket/my-cluster</code>.
          </p>
        </section>
      </>
    );
  }
  const list = value?.backups ?? [];
  // Only a member that has led knows the newest state.
  const mayExist = !cluster.leader || list.length > 0;
  const heading = backup.restorable ? (
    <>
      Newest restorable state: <Ago time={backup.restorable} />
    </>
  ) : mayExist ? (
    'Newest restorable state: unknown'
  ) : (
    'No backup yet'
  );
  return (
    <>
      <Title name={heading} text={<Schedule backup={backup} />}>
        <button
          type="button"
          disabled={!backup.restorable && !mayExist}
          onClick={() => setRestoring({ time: backup.restorable, encrypted: list[0]?.encrypted })}
        >
          Restore the newest state …
        </button>
        <Download />
        <button type="button" disabled={isReadOnly() || !mayBackUp() || !!busy} onClick={save}>
          {busy === 'save' ? 'Backing up …' : 'Back up now'}
        </button>
      </Title>
      {backup.error && <p class="notice bad">The last attempt failed: {backup.error}</p>}
      {error?.denied ? (
        <p>
          Listing and taking backups requires the role <code>system:backup</code>.
        </p>
      ) : (
        error && <Failure error={error} />
      )}
      {list.length > 0 && (
        <div class="scroll" tabindex="0" role="region" aria-label="Backups">
          <table class="stack">
            <thead>
              <tr>
                <th>Full backup</th>
                <th>Status</th>
                <th class="n">Revision</th>
                <th class="n">Size</th>
                <th class="wide">
                  <span class="unseen">Details</span>
                </th>
                <th>
                  <span class="unseen">Actions</span>
                </th>
              </tr>
            </thead>
            <tbody>
              {list.map(b => {
                const state = checked[b.id] ?? b;
                return (
                  <tr key={b.id}>
                    <td>{dateAndClock(b.time)}</td>
                    <td>
                      <Level level={state.verified ? 'good' : 'bad'}>
                        {busy === b.id
                          ? 'Verifying …'
                          : !state.verified
                            ? 'Damaged'
                            : checked[b.id]
                              ? 'Verified now'
                              : 'Verified'}
                      </Level>
                    </td>
                    <td class="n" data-label="Revision">
                      {number(b.revision)}
                    </td>
                    <td class="n" data-label="Size">
                      {bytes(b.size)}
                    </td>
                    <td class="wide faint">{state.error || (b.encrypted && 'encrypted')}</td>
                    <td class="do">
                      <button type="button" disabled={!!busy} onClick={verify(b)}>
                        Verify
                      </button>
                      <button type="button" onClick={() => setRestoring(b)}>
                        Restore …
                      </button>
                    </td>
                  </tr>
                );
              })}
            </tbody>
          </table>
        </div>
      )}
      {restoring && <Restore backup={restoring} cluster={cluster} close={() => setRestoring(null)} />}
    </>
  );
}

/**
 * @param {{ backup: { location: string, every_seconds: number, last: string | null, next: string | null } }} props
 */
function Schedule({ backup }) {
  const left = backup.next ? Date.parse(backup.next) - now() : 0;
  return (
    <>
      A full backup is saved every {inWords(backup.every_seconds * 1000).replace(/^1 /, '')} to{' '}
      <span class="mono">{backup.location}</span>.{' '}
      {backup.last && `Last: ${ago(backup.last)}. Next: ${left > 0 ? `in ${inWords(left)}` : 'due now'}.`}
    </>
  );
}

const ways = [
  ['folder', 'A folder', 'The cluster keeps running. You review the changes first.'],
  ['all', 'The whole cluster', 'If its data is lost or damaged beyond repair.'],
  ['copy', 'A copy to inspect', 'A separate member on your machine.'],
];

/**
 * Steps instead of a button: a cluster is restored on machines that may not run a console. A backup without a revision
 * is the newest restorable state.
 */
function Restore({ backup: b, cluster, close }) {
  const [way, setWay] = useState(b.revision ? 'folder' : 'all');
  const kept = b.revision > cluster.compacted;
  const { value, error } = useResult(() => api('backups/steps', b.revision ? { revision: b.revision } : {}), []);
  /** @param {{ text: string, command?: string }[]} [all] */
  const listed = all => (all ?? []).map(({ text, command }) => [text + (command ? ':' : '.'), command]);
  const steps = {
    folder: kept
      ? [
          [
            'The history of the cluster still covers this time. Select a folder as it was, and restore it:',
            null,
            <a class="button" href={link('keys', '/', { rev: b.revision })}>
              Open the store as it was
            </a>,
          ],
        ]
      : [
          [
            'The history of the cluster no longer covers this time. ' +
              'Restore a copy, as described under “A copy to inspect”, and copy the keys from there.',
          ],
        ],
    all: listed(value?.cluster),
    copy: listed(value?.copy),
  }[way];
  return (
    <Dialog title={b.revision ? `Restore from ${dateAndClock(b.time)}` : 'Restore the newest state'} close={close} wide>
      <div class="ways">
        {ways
          .filter(([id]) => b.revision || id !== 'folder')
          .map(([id, name, text]) => (
            <button type="button" aria-pressed={way === id} onClick={() => setWay(id)}>
              <b>{name}</b>
              <small>{text}</small>
            </button>
          ))}
      </div>
      {error && <Failure error={error} />}
      {b.encrypted && way !== 'folder' && (
        <p class="notice warn">
          The backup is encrypted. Add <code>--identity FILE</code> to <code>kvorum restore</code>, where the file has a
          private key for <code>--backup-recipients</code>.
        </p>
      )}
      <ol class="steps">
        {steps.map(([text, line, more]) => (
          <li>
            <p>{text}</p>
            {line && <Command command={line} />}
            {more}
          </li>
        ))}
      </ol>
      <div class="choices">
        <small>
          {way === 'all' && b.revision && 'Changes after the backup are lost, unless you restore a later revision.'}
        </small>
        <button type="button" onClick={close}>
          Close
        </button>
      </div>
    </Dialog>
  );
}
