// How the editor and the dialog for a new key save a value: with a release if its folder has releases or machines.

import { toBase64 } from '../bytes.js';
import { notify, Text } from '../parts.jsx';
import { Fragment, h, useRef, useState } from '../preact.js';
import { go } from '../route.js';
import { api, explain } from '../server.js';
import { FolderLink, OutsideRelease, useLookup, useOwner } from './released.jsx';

/** @typedef {{ stages: string, tolerate: string }} Staging */
/** @typedef {ReturnType<typeof useSaving>} Saving */

/**
 * The state of a Save. It is not ready while the folder or its stages are unknown, because the value would then reach
 * all machines at once. The stages begin as those of the folder's last rollout.
 * @param {string} key empty if releases cannot contain the value
 * @param {string} value
 */
export function useSaving(key, value) {
  const [message, setMessage] = useState('');
  const [typed, setTyped] = useState(/** @type {(Staging & { folder: string }) | null} */ (null));
  // A rejection, and the user's decision about it, apply only to the key and value that were sent.
  const [last, setLast] = useState(null);
  const attempt = last?.key === key && last.value === value ? last : {};

  const loaded = useOwner(key);
  const shown = useRef(loaded); // the fields stay while a key is being typed
  if (loaded !== undefined) shown.current = loaded;
  /** @type {typeof loaded} */
  const owner = shown.current;
  const folder = owner?.permitted && !attempt.bypass ? owner.folder : '';
  const list = useLookup(folder, () => api('releases', { prefix: folder }));
  const previous = list.value?.releases.find(r => r.stages);
  const inherited = list.value && { stages: previous?.stages ?? '', tolerate: previous?.tolerate ?? '' };
  /** @type {Staging | undefined} */
  const staging = typed?.folder === folder ? typed : inherited;
  const stages = staging?.stages.trim();

  /**
   * Publishes the release if the key still has a revision, and shows its result.
   * @param {number} revision
   * @param {() => void} leave closes the form
   */
  const release = async (revision, leave) => {
    const query = {
      prefix: folder,
      validate: !attempt.allowInvalid,
      stages,
      tolerate: stages && staging?.tolerate.trim(),
    };
    const body = { key: toBase64(key), value: toBase64(value), revision, message };
    setLast({ ...attempt, failure: null });
    try {
      const { release: added } = await api('releases/edit', query, { body });
      leave();
      if (added.status === 'running') go('releases', folder);
      else notify(`Saved as release ${added.number}`);
    } catch (failure) {
      await list.reload();
      setLast({ ...attempt, key, value, failure, wasStaged: !!stages });
    }
  };

  // A mistake in the form, or a stage without machines, is no reason to skip the stages.
  const isBlocked = list.value?.releases[0]?.status === 'running' || !attempt.wasStaged;
  const { failure } = attempt;
  return {
    owner,
    folder,
    message,
    setMessage,
    staging,
    release,
    failure,
    setStaging: (/** @type {Partial<Staging>} */ change) => setTyped({ ...staging, ...change, folder }),
    isFirst: list.value?.releases.length === 0,
    lookupError: owner?.error ?? list.error,
    ready: loaded !== undefined && !owner?.error && (!folder || (message.trim() !== '' && !!staging)),
    mayBypass: !!failure && !failure.uncertain && !failure.field && isBlocked,
    allowsInvalid: !!attempt.allowInvalid,
    decide: (/** @type {{ bypass?: boolean, allowInvalid?: boolean }} */ decision) =>
      setLast({ key, value, ...decision }),
  };
}

/**
 * What a Save will do, its fields, and why it was rejected.
 * @param {{ saving: Saving, focus?: boolean }} props
 */
export const SaveOptions = ({ saving, focus }) => (
  <>
    {saving.lookupError && (
      <p class="error banner" role="alert">
        The stages of this folder are not known yet. Trying again after this error:{' '}
        <Text text={saving.lookupError.message} />
      </p>
    )}
    {saving.failure && <Rejection saving={saving} />}
    {saving.folder ? (
      <ReleaseFields saving={saving} focus={focus} />
    ) : (
      !saving.lookupError && <OutsideRelease owner={saving.owner} style="banner warn" />
    )}
  </>
);

/** @param {{ saving: Saving }} props */
const Rejection = ({ saving: { failure, mayBypass, decide } }) => (
  <p class="error banner" role="alert">
    <Text text={failure.uncertain ? `${failure.message} The release may have been recorded.` : explain(failure)} />{' '}
    {failure.field === 'value' && (
      <button type="button" onClick={() => decide({ allowInvalid: true })}>
        Allow the invalid value
      </button>
    )}
    {mayBypass && (
      <button type="button" onClick={() => decide({ bypass: true })}>
        Continue without a release
      </button>
    )}
  </p>
);

/** @param {{ saving: Saving, focus?: boolean }} props */
const ReleaseFields = ({ saving: { folder, isFirst, message, setMessage, staging, setStaging }, focus }) => (
  <div class="release-message">
    <label>
      <span>Message</span>
      <input
        value={message}
        onInput={e => setMessage(e.target.value)}
        placeholder="Why do you change this?"
        maxlength={1000}
        autocomplete="off"
        ref={focus ? focusIfEmpty : undefined}
      />
    </label>
    <label>
      <span>Stages</span>
      <input
        value={staging?.stages ?? ''}
        disabled={!staging}
        onInput={e => setStaging({ stages: e.target.value })}
        placeholder={staging ? 'None' : 'Loading …'}
        spellcheck={false}
        autocomplete="off"
      />
    </label>
    {staging?.stages.trim() && (
      <label>
        <span>Tolerate</span>
        <input
          value={staging.tolerate}
          onInput={e => setStaging({ tolerate: e.target.value })}
          placeholder="Machines that may leave, such as 2 or 5%"
          autocomplete="off"
        />
      </label>
    )}
    {staging && (
      <p role="status">
        Save records {isFirst ? 'the first' : 'a'} release of <FolderLink folder={folder} />,{' '}
        {staging.stages.trim() ? (
          'and rolls it out in these stages. All other machines follow after the last one.'
        ) : (
          <>
            <b class="warn-text">which reaches all machines at once.</b>{' '}
            <button type="button" onClick={() => setStaging({ stages: '1:manual,100%' })}>
              Try it on one machine first
            </button>
          </>
        )}
      </p>
    )}
  </div>
);

/** @param {HTMLInputElement | null} input */
function focusIfEmpty(input) {
  if (input && !input.value) input.focus();
}
