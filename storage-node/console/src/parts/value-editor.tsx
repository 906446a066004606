// A text area that colours JSON and underlines the first error.

import { useMemo, useRef } from 'preact/hooks';

import { findError, format, tokenize } from '../json';

/** Longer texts have no colours, because each token is an element. */
const MAX_COLOURED = 32 << 10;

interface EditorProps {
  text: string;
  isJson: boolean;
  readOnly: boolean;
  change: (text: string) => void;
}

/** Why a text cannot be saved as JSON; null if it can. */
export function useJsonError(text: string, isJson: boolean) {
  return useMemo(() => {
    const tokens = isJson ? tokenize(text) : [];
    return { tokens, error: isJson ? findError(text, tokens) : null };
  }, [text, isJson]);
}

export function ValueEditor({ text, isJson, readOnly, change }: EditorProps) {
  const area = useRef<HTMLTextAreaElement>(null);
  const { tokens, error } = useJsonError(text, isJson);
  const showError = () => {
    if (!error) return;
    area.current?.focus();
    area.current?.setSelectionRange(error.at, error.at + error.length);
  };
  return (
    <>
      <div class="code">
        {/* The text area is transparent and has the same size as this copy of its text. */}
        <pre aria-hidden="true">
          {isJson && text.length <= MAX_COLOURED
            ? tokens.map((token) => (
                <span key={token.at} class={error?.at === token.at ? 'wrong' : token.kind}>
                  {token.text}
                </span>
              ))
            : text}
          {'\n'}
        </pre>
        <textarea
          ref={area}
          aria-label="Value"
          aria-invalid={error !== null}
          spellcheck={false}
          readOnly={readOnly}
          value={text}
          onInput={(event) => change(event.currentTarget.value)}
        />
      </div>
      {error && (
        <p class="error" role="status">
          Invalid JSON in{' '}
          <button type="button" class="link" onClick={showError}>
            line {text.slice(0, error.at).split('\n').length}
          </button>
          : {error.message}.
        </p>
      )}
      {isJson && !error && (
        <button type="button" class="link" disabled={readOnly} onClick={() => change(format(tokens))}>
          Indent
        </button>
      )}
    </>
  );
}
