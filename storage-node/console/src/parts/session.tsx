// Who uses the console: the user in the header, and the login page.

import { useEffect, useRef, useState } from 'preact/hooks';

import { api, onLoginRequired, type Schemas, unwrap } from '../api/client';
import { useAction } from './confirm';
import { ErrorMessage, Title } from './view';

type Session = Schemas['Session'];

/** The session, and whether to show the login page in place of the view. */
export function useSession() {
  const [session, setSession] = useState<Session>();
  const [login, setLogin] = useState<'hidden' | 'chosen' | 'required'>('hidden');
  useEffect(() => {
    // A wrong secret is no reason to require a login that the user has chosen.
    onLoginRequired(() => setLogin((login) => (login === 'hidden' ? 'required' : login)));
    // The view shows why the node does not respond.
    unwrap(api.GET('/api/v1/session')).then(setSession, () => {});
  }, []);
  const loggedIn = (session: Session) => {
    setSession(session);
    setLogin('hidden');
  };
  return { session, login, setLogin, loggedIn };
}

async function logIn(name: string, secret: string): Promise<Session> {
  const bytes = new TextEncoder().encode(`${name}:${secret}`);
  const authorization = `Basic ${btoa(String.fromCharCode(...bytes))}`;
  return unwrap(api.POST('/api/v1/session', { headers: { authorization } }));
}

async function logOut() {
  await unwrap(api.DELETE('/api/v1/session'));
  // Nothing that the user has seen stays in memory.
  window.location.reload();
}

/** The user and a button to log out. Anonymous clients can log in if the cluster has users. */
export function User({ session, openLogin }: { session: Session; openLogin: () => void }) {
  const { busy, problem, run } = useAction(logOut);
  if (!session.user) {
    return session.hasUsers ? (
      <button type="button" onClick={openLogin}>
        Log in
      </button>
    ) : null;
  }
  return (
    <>
      <span class="user">{session.user}</span>
      <button type="button" disabled={busy} onClick={() => void run()}>
        Log out
      </button>
      {problem && <ErrorMessage problem={problem} />}
    </>
  );
}

/** The login page. Without `cancel`, the cluster requires a user. */
export function Login({ loggedIn, cancel }: { loggedIn: (session: Session) => void; cancel: (() => void) | undefined }) {
  const form = useRef<HTMLFormElement>(null);
  const name = useRef<HTMLInputElement>(null);
  useEffect(() => name.current?.focus(), []);
  const { busy, problem, run } = useAction(async () => {
    // Password managers fill the fields without events.
    const fields = new FormData(form.current ?? undefined);
    loggedIn(await logIn(String(fields.get('username')), String(fields.get('password'))));
  });
  const submit = (event: Event) => {
    event.preventDefault();
    void run();
  };
  return (
    <form ref={form} class="narrow" onSubmit={submit}>
      <Title text="Log in" />
      <label>
        User
        <input ref={name} name="username" autocomplete="username" autocapitalize="none" spellcheck={false} required />
      </label>
      <label>
        Secret
        <input name="password" type="password" autocomplete="current-password" required />
      </label>
      {problem && <ErrorMessage problem={problem} />}
      <div class="buttons">
        <button type="submit" class="main" disabled={busy}>
          Log in
        </button>
        {cancel && (
          <button type="button" onClick={cancel}>
            Cancel
          </button>
        )}
      </div>
    </form>
  );
}
