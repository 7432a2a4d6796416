import { Dialog, notify } from './parts.jsx';
import { useState } from './preact.js';
import { explain } from './server.js';

/**
 * A dialog that asks, writes and reports. write(fields) makes the change and returns the message for the page;
 * if it fails, the dialog stays and says why. remove adds a button "Delete", which opens another dialog, and note
 * stands beside the buttons. A dialog that stays is not closed after it has written. dismiss renames "Cancel".
 */
export function Ask({ title, action, dismiss, danger, disabled, write, remove, note, stays, close, wide, children }) {
  const [error, setError] = useState('');
  const [busy, setBusy] = useState(false);
  const submit = async e => {
    e.preventDefault();
    setBusy(true);
    setError('');
    try {
      const said = await write(e.target.elements);
      if (!stays) close();
      if (said) notify(said);
    } catch (failure) {
      setError(failure.uncertain ? failure.message : explain(failure));
    }
    setBusy(false);
  };
  return (
    <Dialog title={title} close={close} wide={wide}>
      <form class="sheet-form" onSubmit={submit}>
        {children}
        <p class="error" role="alert">
          {error}
        </p>
        <div class="choices">
          {note && <small>{note}</small>}
          {remove && (
            <>
              <button type="button" class="danger" disabled={busy} onClick={remove}>
                Delete …
              </button>
              <span class="grow" />
            </>
          )}
          <button type="button" onClick={close} autofocus={danger}>
            {dismiss ?? 'Cancel'}
          </button>
          <button class={danger ? 'danger first' : 'first'} disabled={disabled || busy}>
            {action}
          </button>
        </div>
      </form>
    </Dialog>
  );
}
