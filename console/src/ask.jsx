import { Dialog, notify } from './parts.jsx';
import { h, useState } from './preact.js';
import { explain } from './server.js';

/**
 * A dialog that asks, writes and reports. write(fields) makes the change and returns the message for the page;
 * if it fails, the dialog stays and says why. remove does the same for a button "Delete", and note stands beside
 * the buttons. A dialog that stays is not closed: another one follows.
 */
export function Ask({ title, action, danger, disabled, write, remove, note, stays, close, wide, children }) {
  const [error, setError] = useState('');
  const [busy, setBusy] = useState(false);
  const run = change => async e => {
    e.preventDefault();
    setBusy(true);
    setError('');
    try {
      const said = await change(e.target.elements);
      if (!stays) close();
      if (said) notify(said);
    } catch (failure) {
      setError(failure.uncertain ? failure.message : explain(failure));
      setBusy(false);
    }
  };
  return (
    <Dialog title={title} close={close} wide={wide}>
      <form class="sheet-form" onSubmit={run(write)}>
        {children}
        <p class="error" role="alert">
          {error}
        </p>
        <div class="choices">
          {note && <small>{note}</small>}
          {remove && (
            <>
              <button type="button" class="danger" disabled={busy} onClick={run(remove)}>
                Delete
              </button>
              <span class="grow" />
            </>
          )}
          <button type="button" onClick={close} autofocus={danger}>
            Cancel
          </button>
          <button class={danger ? 'danger first' : 'first'} disabled={disabled || busy}>
            {action}
          </button>
        </div>
      </form>
    </Dialog>
  );
}
