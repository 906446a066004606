// Buttons that change something, with a confirmation dialog.

import type { ComponentChildren } from 'preact';
import { useEffect, useLayoutEffect, useRef, useState } from 'preact/hooks';

import { Problem } from '../api/client';
import { ErrorMessage } from './view';

/**
 * Runs an action and keeps its error. `run` returns true if the action succeeded and the component is still on the
 * screen.
 */
export function useAction(action: () => Promise<unknown>) {
  const [state, setState] = useState<{ busy: boolean; problem?: Problem }>({ busy: false });
  const isMounted = useRef(true);
  useLayoutEffect(() => () => void (isMounted.current = false), []);
  const run = async () => {
    setState({ busy: true });
    try {
      await action();
      setState({ busy: false });
      return isMounted.current;
    } catch (error) {
      const problem = error instanceof Problem ? error : new Problem(String(error), 0);
      setState({ busy: false, problem });
      return false;
    }
  };
  return { ...state, run };
}

interface Confirmation {
  /** The label of the button, and of the button that confirms. */
  name: string;
  /** The label of the button that closes the dialog without a change. */
  dismiss?: string;
  title: string;
  /** The consequences of the action. */
  children: ComponentChildren;
  action: () => Promise<unknown>;
  /** Called after success, unless the user has left the page. */
  done?: () => void;
  /** The text that the user must type to confirm. */
  typed?: string;
  danger?: boolean;
}

/** A button that opens a confirmation dialog before it runs its action. */
export function ConfirmButton(confirmation: Confirmation) {
  const { name, danger } = confirmation;
  const [open, setOpen] = useState(false);
  return (
    <>
      <button type="button" class={danger ? 'danger' : ''} onClick={() => setOpen(true)}>
        {name}
      </button>
      {open && <ConfirmDialog confirmation={confirmation} close={() => setOpen(false)} />}
    </>
  );
}

function ConfirmDialog({ confirmation, close }: { confirmation: Confirmation; close: () => void }) {
  // The dialog keeps its content and its action, even if the page below changes meanwhile.
  const [{ name, dismiss = 'Cancel', title, children, action, done, typed = '', danger = false }] = useState(confirmation);
  const { busy, problem, run } = useAction(action);
  const [text, setText] = useState('');
  const submit = async (event: Event) => {
    event.preventDefault();
    if (!(await run())) return;
    close();
    done?.();
  };
  return (
    <Dialog title={title} close={close}>
      <form onSubmit={submit}>
        {children}
        {typed && (
          <label>
            Type <code>{typed}</code> to confirm
            <input value={text} onInput={(event) => setText(event.currentTarget.value)} autocomplete="off" />
          </label>
        )}
        <FormButtons {...{ name, dismiss, busy, problem, danger, close }} disabled={text !== typed} />
      </form>
    </Dialog>
  );
}

interface FormState {
  name: string;
  dismiss?: string;
  busy: boolean;
  problem: Problem | undefined;
  close: () => void;
  danger?: boolean;
  disabled?: boolean;
}

/** The last error of a form in a dialog, and its buttons. */
export function FormButtons({ name, dismiss = 'Cancel', busy, problem, close, danger, disabled }: FormState) {
  return (
    <>
      {problem && <ErrorMessage problem={problem} />}
      {busy && <p class="quiet">This continues in the background.</p>}
      <div class="buttons">
        <button type="submit" class={danger ? 'danger' : 'main'} disabled={busy || disabled}>
          {busy ? 'Working…' : name}
        </button>
        {/* Focus the harmless button, so that a repeated Enter key does not confirm. */}
        <button type="button" autofocus={danger === true && !disabled} onClick={close}>
          {busy ? 'Close' : dismiss}
        </button>
      </div>
    </>
  );
}

/** A modal dialog of the browser, which keeps the keyboard focus and closes with Escape. */
export function Dialog({ title, close, children }: { title: string; close: () => void; children: ComponentChildren }) {
  const element = useRef<HTMLDialogElement>(null);
  useEffect(() => element.current?.showModal(), []);
  return (
    <dialog ref={element} onClose={close} aria-label={title}>
      <h2>{title}</h2>
      {children}
    </dialog>
  );
}
