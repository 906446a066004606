// The item editor. It saves an item only if the item has not changed since it was opened.

import type { ComponentChildren } from 'preact';
import { useLayoutEffect, useRef, useState } from 'preact/hooks';

import type { Problem } from '../api/client';
import { describeCollection, type Entry, formatKey, hasSameValue, type Key, read, remove, write } from '../api/items';
import { shorten } from '../format';
import { useLive } from '../live';
import { Allowed } from './cluster';
import { CollectionViewer } from './collection';
import { ConfirmButton, useAction } from './confirm';
import { useJsonError, ValueEditor } from './value-editor';
import { PREVIEW_LENGTH, ValuePreview } from './value-preview';
import { ErrorMessage, Loaded } from './view';

/** Larger values are read-only: a preview is shown, and the whole value can be downloaded. */
const MAX_EDIT_LENGTH = 256 << 10;

interface PanelProps {
  table: string;
  close: () => void;
}

export function ItemEditor({ table, of, close, changed }: PanelProps & { of: Key; changed: () => Promise<void> }) {
  const id = JSON.stringify([table, of]);
  const live = useLive(() => read(table, of), id);
  // The item as it was when the edit started. It stays until the edit is saved, even if the item changes.
  const [original, setOriginal] = useState(drafts.get(id)?.from ?? null);
  const [resets, setResets] = useState(0);
  const saved = async () => {
    await live.refresh();
    setOriginal(null);
    await changed();
  };
  const discarded = () => {
    setOriginal(null);
    setResets(resets + 1);
    void live.refresh();
  };
  // A key that is gone has no older data to show, except for an edit.
  const current = live.problem?.status === 404 ? { problem: live.problem, refresh: live.refresh } : live;
  return (
    <Panel label="Item" title={formatKey(of)} close={close}>
      <Loaded live={original ? { ...live, value: original } : current}>
        {(entry) => (
          <>
            {'type' in entry ? (
              <CollectionViewer key={entry.type} table={table} collection={entry} refresh={live.refresh} changed={saved} />
            ) : readOnlyReason(entry) ? (
              <ValuePreview content={entry} label={readOnlyReason(entry) ?? ''} fileName={formatKey(of)} />
            ) : (
              <Form
                key={`${entry.version} ${resets}`}
                {...{ id, table, entry, saved, discarded }}
                currentVersion={live.value?.version}
                edited={setOriginal}
              />
            )}
            <Allowed right="write" table={table}>
              <ConfirmButton
                name="Delete"
                title={`Delete ${shorten(formatKey(of))}?`}
                danger
                action={async () => {
                  await remove(table, of, entry.version);
                  drafts.delete(id);
                  await changed();
                }}
                done={close}
              >
                <p>The item is deleted permanently, unless it was changed after version {entry.version}.</p>
              </ConfirmButton>
            </Allowed>
          </>
        )}
      </Loaded>
    </Panel>
  );
}

const emptyEntry: Entry = { key: { key: '' }, kind: 'json', text: '{}', version: 0, ttl: null };

export function NewItem({ table, close, saved }: PanelProps & { saved: () => Promise<void> }) {
  const [resets, setResets] = useState(0);
  return (
    <Panel label="New item" title="New item" close={close}>
      <Form
        key={resets}
        id={JSON.stringify([table])}
        table={table}
        entry={emptyEntry}
        saved={saved}
        done={close}
        discarded={() => setResets(resets + 1)}
      />
    </Panel>
  );
}

/** The panel takes the focus when it opens, returns it when it closes, and closes with Escape. */
function Panel({ label, title, close, children }: { label: string; title: string; close: () => void; children: ComponentChildren }) {
  const element = useRef<HTMLElement>(null);
  // Only a layout effect is cleaned up while the panel is still in the document.
  useLayoutEffect(() => {
    const panel = element.current;
    const previous = document.activeElement;
    panel?.focus();
    return () => {
      if (panel?.contains(document.activeElement) && previous instanceof HTMLElement) previous.focus();
    };
  }, []);
  const pressed = (event: KeyboardEvent) => {
    const isInDialog = event.target instanceof Element && event.target.closest('dialog');
    if (event.key === 'Escape' && !isInDialog) close();
  };
  return (
    <section ref={element} class="item" aria-label={label} tabIndex={-1} onKeyDown={pressed}>
      <div class="title">
        <h2 title={title}>{shorten(title)}</h2>
        <button type="button" aria-label="Close" onClick={close}>
          ✕
        </button>
      </div>
      {title !== shorten(title) && (
        <details>
          <summary>Whole key</summary>
          <pre>{title}</pre>
        </details>
      )}
      {children}
    </section>
  );
}

/** An edited item that is not saved yet. */
interface Draft extends Pick<Entry, 'key' | 'kind' | 'text'> {
  /** The item when the edit started. */
  from: Entry;
  /** The version that saving may overwrite. */
  version: number;
  /** The TTL as it was typed; null keeps the current expiry. */
  ttl: string | null;
}

/** The unsaved edits. They survive changes between views until the page is closed. */
const drafts = new Map<string, Draft>();

window.addEventListener('beforeunload', (event) => {
  if (drafts.size > 0) event.preventDefault();
});

interface FormProps {
  /** The key of the draft in `drafts`. */
  id: string;
  table: string;
  entry: Entry;
  /** The current version of the item on the server. */
  currentVersion?: number | undefined;
  /** Called with the original item when an edit starts. */
  edited?: (from: Entry) => void;
  discarded: () => void;
  saved: () => Promise<unknown>;
  /** Called after success, unless the user has left the page. */
  done?: () => void;
}

function Form({ id, table, entry, currentVersion = 0, edited, discarded, saved, done }: FormProps) {
  // A text area always uses `\n`, so the original line endings are restored when saving.
  const lineEnding = lineEndings(entry.text)[0] ?? '\n';
  const initial: Draft = { ...entry, from: entry, text: entry.text.replaceAll(lineEnding, '\n'), ttl: null };
  const [draft, setDraft] = useState(drafts.get(id) ?? initial);
  const { key, kind, text, version } = draft;
  const ttl = draft.ttl ?? (entry.ttl === null ? '' : String(Math.ceil(entry.ttl)));
  const keepTtl = draft.ttl === null && version > 0 && entry !== emptyEntry;
  const { error: syntaxError } = useJsonError(text, kind === 'json');
  const change = (part: Partial<Draft>) => {
    const next = { ...draft, ...part };
    drafts.set(id, next);
    setDraft(next);
    edited?.(entry);
  };
  const discard = () => {
    drafts.delete(id);
    discarded();
  };
  const overwrite = (confirmedVersion: number) => change({ version: confirmedVersion });
  // The last write with an unknown outcome.
  const uncertain = useRef<Entry | null>(null);
  const send = async (next: Entry): Promise<number> => {
    try {
      return await write(table, next, keepTtl);
    } catch (error) {
      const problem = error as Problem;
      if (problem.status === 0 || problem.status >= 500) uncertain.current = next;
      const earlier = uncertain.current;
      if (problem.status !== 412 || problem.currentVersion === null || !earlier) throw problem;
      const current = await read(table, next.key);
      uncertain.current = null;
      if (formatKey(earlier.key) !== formatKey(next.key) || 'type' in current || !hasSameValue(current, earlier)) throw problem;
      // The earlier write succeeded after all, so the conflict is with this user's own change.
      return send({ ...next, version: current.version });
    }
  };
  const save = useAction(async () => {
    const newVersion = await send({ key, kind, text: text.replaceAll('\n', lineEnding), version, ttl: ttl === '' ? null : Number(ttl) });
    drafts.delete(id);
    setDraft({ ...draft, version: newVersion });
    await saved();
  });
  const submit = async (event: Event) => {
    event.preventDefault();
    if (await save.run()) done?.();
  };
  return (
    <>
      {entry === emptyEntry && (
        <label>
          Key
          {/* A confirmation to overwrite is valid for one key only. */}
          <input value={formatKey(key)} onInput={(event) => change({ key: { key: event.currentTarget.value }, version: 0 })} />
        </label>
      )}
      <form onSubmit={submit}>
        <ValueEditor text={text} isJson={kind === 'json'} readOnly={save.busy} change={(text) => change({ text })} />
        <div class="line">
          <label>
            Format
            <select value={kind} onChange={(event) => change({ kind: event.currentTarget.value as Entry['kind'] })}>
              <option value="json">JSON</option>
              <option value="text">Text</option>
            </select>
          </label>
          <label>
            TTL (seconds)
            <input
              type="number"
              min="0.001"
              step="any"
              placeholder={keepTtl ? 'None' : 'Table default'}
              value={ttl}
              onInput={(event) => change({ ttl: event.currentTarget.value })}
            />
          </label>
        </div>
        {save.problem ? (
          <SaveError problem={save.problem} table={table} of={key} overwrite={overwrite} />
        ) : (
          !save.busy && currentVersion > version && <Conflict table={table} of={key} overwrite={overwrite} />
        )}
        <div class="buttons">
          <Allowed right="write" table={table}>
            <button type="submit" class="main" disabled={save.busy || syntaxError !== null || formatKey(key) === ''}>
              {version === 0 ? 'Create' : 'Save'}
            </button>
          </Allowed>
          {drafts.has(id) && !save.busy && (
            <button type="button" onClick={discard}>
              Discard
            </button>
          )}
          {version > 0 && <span class="quiet">Version {version}</span>}
        </div>
      </form>
    </>
  );
}

/** An error while saving. If the item was changed or deleted meanwhile, the user decides what to do. */
function SaveError({ problem, table, of, overwrite }: { problem: Problem; table: string; of: Key; overwrite: (version: number) => void }) {
  if (problem.status !== 412) return <ErrorMessage problem={problem} />;
  if (problem.currentVersion !== null) return <Conflict table={table} of={of} overwrite={overwrite} />;
  return (
    <ErrorMessage problem={problem}>
      {' '}
      <button type="button" onClick={() => overwrite(0)}>
        Recreate
      </button>
    </ErrorMessage>
  );
}

function Conflict({ table, of, overwrite }: { table: string; of: Key; overwrite: (version: number) => void }) {
  const live = useLive(() => read(table, of), JSON.stringify([table, of]));
  return (
    <div class="error" role="alert">
      <p>Conflict: the item was changed since you opened it. Your changes are not saved. Current value:</p>
      <Loaded live={live}>
        {(entry) =>
          'type' in entry ? (
            <p>{describeCollection(entry)}. A value cannot overwrite a collection: delete the key first.</p>
          ) : (
            <>
              <pre>{entry.text.slice(0, PREVIEW_LENGTH)}</pre>
              <button type="button" onClick={() => overwrite(entry.version)}>
                Overwrite
              </button>
            </>
          )
        }
      </Loaded>
    </div>
  );
}

/** Why a value cannot be edited; null if it can. */
function readOnlyReason({ kind, text }: Entry): string | null {
  if (kind === 'bytes') return 'Binary';
  if (text.length > MAX_EDIT_LENGTH) return 'Too large to edit';
  return lineEndings(text).length > 1 ? 'Mixed line endings, which an edit would lose' : null;
}

/** The different line endings of a text. */
function lineEndings(text: string): string[] {
  return [...new Set(text.match(/\r\n|\r|\n/g))];
}
