// What many keys will be, before it is written.

import { useConfirmation } from '../confirm.jsx';
import { Diff } from '../difference.jsx';
import { count, number } from '../format.js';
import { Changes, Command, Dialog, notify, Text } from '../parts.jsx';
import { execute, loadPlan, undo } from '../plan.js';
import { useState } from '../preact.js';
import { explain, useResult } from '../server.js';
import { Progress, useTask } from '../task.jsx';
import { preview, summary } from '../value.js';
import { useOwner } from './released.jsx';
import { SaveOptions, usePlanSaving } from './saving.jsx';

const conflicts = {
  stale: 'Changed since the export',
  unchecked: 'Possibly deleted since the export',
  differs: 'Exists',
};

/** The text that follows the result of an undo. */
export const skippedByUndo = keys =>
  keys ? `. ${count(keys, 'key was', 'keys were')} skipped: changed since, or with a lease or TTL` : '';

/**
 * Shows the server's plan for a request, and executes it. first is that plan if the caller has loaded it, said replaces
 * the final message, done is called afterwards, and undone after an undo. back returns to the form before.
 */
export function Review({
  title,
  request,
  first,
  action,
  said,
  note = '',
  command,
  close,
  back,
  done = () => {},
  undone,
}) {
  const [attempt, setAttempt] = useState(0);
  const loaded = useResult(async () => (!attempt && first) || loadPlan(request), [attempt]);
  const { value: plan, error } = loaded;
  const [problem, setProblem] = useState('');
  const [confirmed, setConfirmed] = useState(null); // the plan whose conflicts the user has accepted
  const [allowed, setAllowed] = useState(null); // the plan whose invalid values the user has accepted
  const task = useTask();
  const changes = plan?.changes ?? [];
  const [deletionConfirmed, confirmation] = useConfirmation(plan?.deletions ?? 0);
  const isMove = request.operation === 'move'; // its steps count each key twice
  const owners = [
    useOwner(changes[0]?.key ?? ''),
    useOwner(changes.length > 1 ? (request.to ?? request.prefix) : ''),
    useOwner(isMove ? request.prefix : ''),
  ];
  const saving = usePlanSaving(request, plan);
  const isInvalid = plan?.invalid && !saving.folder; // a release asks after the server has rejected it
  const hint = changes.length > 1 ? 'Select one to see its difference. ' : '';
  const reason = failure => (failure.name === 'AbortError' ? 'Stopped.' : explain(failure));
  const run = async () => {
    setProblem('');
    const leave = () => {
      close();
      done();
    };
    if (saving.folder) return task.run(() => saving.release(leave));
    try {
      const outcome = await task.run(options => execute(plan, options));
      close();
      const written = `${count(outcome.keys, 'change')} written.`;
      const result = isMove ? `Moved ${count(plan.keys, 'key')}.` : said ? `${said}.` : written;
      notify(outcome.error ? `Only ${written} ${reason(outcome.error)}` : result, {
        undo: async () => {
          const { keys, skipped } = await undo(plan, outcome);
          notify(`${isMove && !skipped ? 'The move was' : count(keys, 'change')} undone${skippedByUndo(skipped)}`);
          undone?.();
        },
        bad: !!outcome.error,
      });
      done();
    } catch (failure) {
      setProblem(reason(failure));
      setAttempt(attempt + 1);
    }
  };
  return (
    <Dialog title={title} close={back ?? close} wide>
      <p>
        {error
          ? explain(error)
          : !plan
            ? 'Comparing …'
            : plan.keys
              ? `${count(plan.keys, 'key')} will change. ${hint}${note}`
              : 'Nothing would change.'}
      </p>
      {plan?.warnings.map(warning => (
        <p class="warn-text">
          Warning: <Text text={warning} />.
        </p>
      ))}
      <SaveOptions saving={saving} owner={owners.find(Boolean)} />
      <ul class="review" tabindex="0" aria-label="Changes">
        {changes.map(c => (
          <Row key={c.key} change={c} single={changes.length === 1} />
        ))}
        {plan?.keys > changes.length && <li>and {number(plan.keys - changes.length)} more</li>}
      </ul>
      {plan?.conflicts > 0 && (
        <label class="check">
          <input type="checkbox" checked={confirmed === plan} onChange={e => setConfirmed(e.target.checked && plan)} />
          Overwrite {count(plan.conflicts, 'marked key')}
        </label>
      )}
      {isInvalid && (
        <label class="check">
          <input type="checkbox" checked={allowed === plan} onChange={e => setAllowed(e.target.checked && plan)} />
          Write the invalid values
        </label>
      )}
      {confirmation}
      <p class="error" role="alert">
        {problem}
      </p>
      {command && !saving.folder && <Command command={command} />}
      <Progress task={task} />
      <div class="choices">
        <small>
          {plan?.owned > 0 && `${count(plan.owned, 'key')} with a lease or TTL skipped: running programs own them. `}
          {plan?.steps.length > 1
            ? `This needs ${number(plan.steps.length)} transactions, so readers can see a partial change.`
            : 'Nothing is written if one of these keys changes meanwhile.'}
        </small>
        <button type="button" onClick={back ?? close} autofocus>
          {back ? 'Back' : 'Cancel'}
        </button>
        <button
          type="button"
          class="first"
          disabled={
            !!error ||
            owners.includes(undefined) ||
            !saving.ready ||
            !plan?.steps.length ||
            task.busy ||
            !deletionConfirmed ||
            (isInvalid && allowed !== plan) ||
            (plan.conflicts > 0 && confirmed !== plan)
          }
          onClick={run}
        >
          {action}
        </button>
      </div>
    </Dialog>
  );
}

export function Row({ change, single }) {
  const { key, value, before, conflict } = change;
  const [open, setOpen] = useState(single);
  const changes = summary(before, value);
  return (
    <li>
      <details open={open} onToggle={e => setOpen(e.currentTarget.open)}>
        <summary>
          <code>
            <Text text={key} />
          </code>
          <span>
            {conflict && <b class="warn-text">{conflicts[conflict]}: </b>}
            {value === null ? (
              <b class="bad-text">is deleted</b>
            ) : before === null ? (
              <>
                <b class="good-text">new</b>{' '}
                {value === '' ? (
                  <span class="faint">with an empty value</span>
                ) : (
                  <Text text={preview(value).slice(0, 80)} />
                )}
              </>
            ) : changes ? (
              <Changes changes={changes} />
            ) : (
              'changes'
            )}
          </span>
        </summary>
        {open && <Diff before={before} after={value} />}
      </details>
    </li>
  );
}
