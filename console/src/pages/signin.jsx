import { Command, Dialog } from '../parts.jsx';
import { useEffect, useState } from '../preact.js';
import { api, ownHeader, shared, signIn } from '../server.js';

const ASK_MS = 5000;

/** Says whether the cluster is healthy before a login: /health needs none, and incidents are urgent. */
export function SignIn() {
  const [state, setState] = useState({ text: '' });
  useEffect(() => {
    const ask = async () => {
      const { silent, members } = await api('session');
      if (silent) return { text: `No quorum: ${silent} of ${members} members do not respond.`, silent };
      const { health, reason } = await (await fetch('/health', { headers: ownHeader })).json();
      if (health === 'true') return { text: 'The cluster is healthy.' };
      return { text: `The cluster is not healthy${reason && `: ${reason}`}.` };
    };
    const update = () => ask().then(setState, () => setState({ text: 'The member is not responding.' }));
    update();
    const timer = setInterval(update, ASK_MS);
    return () => clearInterval(timer);
  }, []);
  return (
    <main class="signin">
      <div>
        <h1>kvorum</h1>
        <p role="status">{state.text || ' '}</p>
        {state.silent && (
          <>
            <small>
              If they are running, this member is cut off: sign in at one of them. Otherwise, no user can sign in until
              they are back. On the machine of a member, this shows which ones are down:
            </small>
            <Command command="kvorum doctor" />
          </>
        )}
        <Form />
        <small>With a client certificate, no password is needed.</small>
      </div>
    </main>
  );
}

/** The session is over while a page is open: what was typed in it stays. */
export const SignInAgain = () => (
  <Dialog title="Sign in again">
    <p>The session has expired. Your unsaved changes are kept.</p>
    <Form />
  </Dialog>
);

function Form() {
  const [error, setError] = useState('');
  const [busy, setBusy] = useState(false);
  const submit = async e => {
    e.preventDefault();
    const { name, password } = e.target.elements;
    setBusy(true);
    setError('');
    try {
      await signIn(name.value.trim(), password.value);
    } catch (failure) {
      setError(
        failure.uncertain
          ? 'The member did not respond in time. Try again.'
          : /authentication failed|invalid user/.test(failure.message)
            ? 'Incorrect name or password.'
            : failure.message.replace(/^etcdserver: /, ''),
      );
      setBusy(false);
      password.select();
    }
  };
  return (
    <form class="sheet-form" onSubmit={submit}>
      <label>
        Name
        <input
          name="name"
          defaultValue={shared.session?.last}
          autocomplete="username"
          autocapitalize="none"
          spellcheck={false}
          required
          autofocus
        />
      </label>
      <label>
        Password
        <input
          name="password"
          type="password"
          autocomplete="current-password"
          required
          aria-describedby="signin-error"
        />
      </label>
      <p class="error" id="signin-error" role="alert">
        {error}
      </p>
      <button class="first" disabled={busy}>
        Sign in
      </button>
    </form>
  );
}
