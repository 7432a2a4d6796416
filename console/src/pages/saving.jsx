// How the dialogs save a change: with a release if its folder has releases, stages or machines.

import { notify, Text } from '../parts.jsx';
import { encode } from '../plan.js';
import { useMemo, useRef, useState } from '../preact.js';
import { go } from '../route.js';
import { api, explain } from '../server.js';
import { FolderLink, OutsideRelease, useLookup, useOwner } from './released.jsx';
import { StagePicker, useForecast } from './stagepicker.jsx';

/** @typedef {import('./stagepicker.jsx').Staging} Staging */
/** @typedef {import('./released.jsx').Owner} Owner */
/** @typedef {{ bypass?: boolean, allowInvalid?: boolean, consents?: boolean, repeats?: boolean }} Decision */
/** @typedef {ReturnType<typeof useRelease>} Saving */

/**
 * The state of a Save of one key.
 * @param {string} key empty if releases cannot contain the value
 * @param {string} value
 * @param {number} revision the Save requires that the key still has it
 * @param {boolean} isFinal false while the value is being typed on another screen
 */
export function useSaving(key, value, revision, isFinal = true) {
  const change = useMemo(() => ({ key, value, revision }), [key, value, revision]);
  return useRelease(key, change, { isFinal });
}

/**
 * The state of a Save of a plan. It is a release only if the stages of one folder cover all its keys. A restore
 * undoes something, so it stays immediate.
 * @param {Record<string, any>} request
 * @param {import('../plan.js').Plan} [plan]
 */
export function usePlanSaving(request, plan) {
  const change = useMemo(() => ({ plan: request, revision: plan?.revision }), [plan]);
  const changed = (request.operation !== 'restore' && plan?.changes.map(c => c.key)) || [];
  const staged = (changed.length && plan?.staged) || [];
  const only = staged.length === 1 && !plan?.partly_staged && staged[0];
  const suits = (/** @type {Owner} */ { folder }) => folder === only;
  return useRelease(changed[0] ?? '', change, { suits, staged });
}

/**
 * A Save is not ready while the folder or its stages are unknown, because the change would then reach all machines at
 * once. The stages begin as the folder's own, or else as those of its last rollout.
 * @param {string} key one of the change
 * @param {Record<string, any>} change the body of the release, which must keep its identity
 * @param {{ isFinal?: boolean, suits?: (owner: Owner) => boolean, staged?: string[] }} options suits decides whether
 *   the change is a release, and staged has the folders with stages that it reaches
 */
function useRelease(key, change, { isFinal = true, suits = () => true, staged = [] }) {
  const [message, setMessage] = useState('');
  const [typed, setTyped] = useState(/** @type {(Staging & { folder: string }) | null} */ (null));
  // A rejection, and the user's decisions, apply only to the change for which they were made.
  const [last, setLast] = useState(null);
  const attempt = last?.change === change ? last : {};

  const loaded = useOwner(key);
  const shown = useRef(loaded); // the fields stay while a key is being typed
  if (loaded !== undefined) shown.current = loaded;
  /** @type {typeof loaded} */
  const owner = shown.current;
  const readable = owner?.permitted ? owner.folder : '';
  const folder = owner && suits(owner) && !attempt.bypass ? readable : '';
  const list = useLookup(readable, () => api('releases', { prefix: readable }));
  const previous = list.value?.stages ?? list.value?.releases.find(r => r.stages);
  const inherited = list.value && { stages: previous?.stages ?? '', tolerate: previous?.tolerate ?? '' };
  /** @type {Staging | undefined} */
  const staging = typed?.folder === folder ? typed : inherited;
  const stages = (folder && staging?.stages.trim()) || '';
  // A failed rollout of another folder becomes known when the server rejects the release.
  const mayHaveFailed = list.value?.releases.some(r => r.status === 'failed') || attempt.wasRejected;
  const forecast = useForecast(isFinal && (stages || mayHaveFailed) ? readable : '', stages, change);
  const repeated = forecast.isCurrent ? forecast.failure : undefined;

  /**
   * Publishes the release, and shows its result.
   * @param {() => void} leave closes the form
   */
  const release = async leave => {
    const query = {
      prefix: folder,
      validate: !attempt.allowInvalid,
      // Without the parameter, stages that were set meanwhile apply.
      stages: stages || (list.value?.stages || attempt.repeats ? 'none' : ''),
      tolerate: stages && staging?.tolerate.trim(),
    };
    setLast({ ...attempt, failure: null });
    try {
      const { release: added } = await api('releases/edit', query, { body: encode({ ...change, message }) });
      leave();
      if (added.status === 'running') go('releases', folder);
      else notify(`Saved as release ${added.number}`);
    } catch (failure) {
      await list.reload();
      const wasRejected = attempt.wasRejected || failure.status === 409;
      setLast({ ...attempt, change, failure, wasStaged: !!stages, wasRejected });
    }
  };

  // A mistake in the form, or a stage without machines, is no reason to skip the stages.
  const isBlocked = list.value?.releases[0]?.status === 'running' || !attempt.wasStaged;
  const bypassed = folder || attempt.bypass ? [] : [...new Set(owner?.staged ? [owner.folder, ...staged] : staged)];
  const isKnown =
    loaded !== undefined && !owner?.error && (!readable || !!list.value) && (!!stages || forecast.isCurrent);
  const { failure } = attempt;
  return {
    owner,
    folder,
    message,
    setMessage,
    staging,
    forecast,
    release,
    failure,
    repeated,
    bypassed,
    setStaging: (/** @type {Partial<Staging>} */ next) => setTyped({ ...staging, ...next, folder }),
    isFirst: list.value?.releases.length === 0,
    lookupError: owner?.error ?? list.error,
    ready:
      isKnown &&
      (!repeated || !!attempt.repeats) &&
      (folder ? message.trim() !== '' : !bypassed.length || !!attempt.consents),
    mayBypass: !!failure && !failure.uncertain && !failure.field && isBlocked && !repeated,
    allowsInvalid: !!attempt.allowInvalid,
    consents: !!attempt.consents,
    repeats: !!attempt.repeats,
    decide: (/** @type {Decision} */ decision) => setLast({ ...attempt, change, failure: null, ...decision }),
  };
}

/**
 * What a Save will do, its fields, and why it was rejected. owner replaces that of the Save in the warning.
 * @param {{ saving: Saving, focus?: boolean, owner?: Owner | null }} props
 */
export const SaveOptions = ({ saving, focus, owner = saving.owner }) => (
  <>
    {saving.lookupError && (
      <p class="error banner" role="alert">
        The stages of this folder are not known yet. Trying again after this error:{' '}
        <Text text={saving.lookupError.message} />
      </p>
    )}
    {saving.failure && <Rejection saving={saving} />}
    {saving.repeated && <FailedBefore saving={saving} repeated={saving.repeated} />}
    {saving.folder ? (
      <ReleaseFields saving={saving} focus={focus} />
    ) : (
      !saving.lookupError && <OutsideRelease owner={owner} style="banner warn" />
    )}
    {saving.bypassed.length > 0 && (
      <label class="check banner warn">
        <input
          type="checkbox"
          checked={saving.consents}
          onChange={e => saving.decide({ consents: e.target.checked })}
        />
        <Text text={`Bypass the stages of ${saving.bypassed.join(', ')}`} />
      </label>
    )}
  </>
);

/** @param {{ saving: Saving, repeated: NonNullable<Saving['repeated']> }} props */
const FailedBefore = ({ saving: { repeats, decide }, repeated }) => (
  <>
    <p class="error banner" role="alert">
      These changes have failed in the rollout of release {repeated.release} of{' '}
      <FolderLink folder={repeated.folder} />: <Text text={repeated.reason} />
    </p>
    <label class="check banner warn">
      <input type="checkbox" checked={repeats} onChange={e => decide({ repeats: e.target.checked })} />
      Write them to all machines at once
    </label>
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
const ReleaseFields = ({ saving: { folder, isFirst, message, setMessage, staging, setStaging, forecast }, focus }) => (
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
    {staging && (
      <p role="status">
        This records {isFirst ? 'the first' : 'a'} release of <FolderLink folder={folder} />,{' '}
        {staging.stages.trim() ? (
          'and rolls it out in these stages:'
        ) : (
          <b class="warn-text">which reaches all machines at once.</b>
        )}
      </p>
    )}
    {staging && <StagePicker {...{ staging, forecast }} set={setStaging} />}
  </div>
);

/** @param {HTMLInputElement | null} input */
function focusIfEmpty(input) {
  if (input && !input.value) input.focus();
}
