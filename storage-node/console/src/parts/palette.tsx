// Search for views, tables, nodes and settings by keyboard: Ctrl-K opens it, and `/` focuses the filter of the view.

import { useEffect, useRef, useState } from 'preact/hooks';
import { useLocation } from 'wouter-preact';

import { useGet } from '../live';
import { useMay, useStatus } from './cluster';
import { nodePath, tablePath } from './view';

const MAX_RESULTS = 12;
const POLL_INTERVAL_MS = 30_000;

interface Entry {
  name: string;
  kind: string;
  to: string;
}

/** Calls `open` for Ctrl-K, and focuses the first search field of the view for `/`. */
export function useShortcuts(open: () => void) {
  useEffect(() => {
    const pressed = (event: KeyboardEvent) => {
      const isTyping = event.target instanceof HTMLElement && event.target.matches('input, textarea, select');
      const search = document.querySelector<HTMLInputElement>('main input[type=search]');
      if ((event.ctrlKey || event.metaKey) && event.key.toLowerCase() === 'k') open();
      else if (event.key === '/' && !isTyping && search) search.focus();
      else return;
      event.preventDefault();
    };
    document.addEventListener('keydown', pressed);
    return () => document.removeEventListener('keydown', pressed);
  }, []);
}

export function Palette({ views, close }: { views: Omit<Entry, 'kind'>[]; close: () => void }) {
  const dialog = useRef<HTMLDialogElement>(null);
  const [, navigate] = useLocation();
  const [text, setText] = useState('');
  const [selected, setSelected] = useState(0);
  const entries = useEntries(views);
  const words = text.toLowerCase().split(/\s+/);
  const found = entries.filter(({ name, kind }) => words.every((word) => `${kind} ${name}`.toLowerCase().includes(word))).slice(0, MAX_RESULTS);
  useEffect(() => dialog.current?.showModal(), []);
  const go = (entry: Entry | undefined) => {
    if (!entry) return;
    close();
    navigate(entry.to);
  };
  const pressed = (event: KeyboardEvent) => {
    const move = { ArrowDown: 1, ArrowUp: -1 }[event.key];
    if (move) setSelected((selected + move + found.length) % Math.max(1, found.length));
    else if (event.key === 'Enter') go(found[selected]);
    else return;
    event.preventDefault();
  };
  return (
    <dialog ref={dialog} class="palette" aria-label="Go to" onClose={close} onClick={(event) => event.target === dialog.current && close()}>
      <input
        role="combobox"
        aria-label="Go to"
        aria-expanded="true"
        aria-controls="results"
        aria-activedescendant={found.length > 0 ? `result-${selected}` : undefined}
        placeholder="Go to a view, table, node or setting"
        autocomplete="off"
        value={text}
        onInput={(event) => {
          setText(event.currentTarget.value);
          setSelected(0);
        }}
        onKeyDown={pressed}
      />
      <ul id="results" role="listbox" aria-label="Results">
        {found.map((entry, position) => (
          <li key={`${entry.kind} ${entry.name}`} id={`result-${position}`} role="option" aria-selected={position === selected} onClick={() => go(entry)}>
            {entry.name} <span class="quiet">{entry.kind}</span>
          </li>
        ))}
      </ul>
      {found.length === 0 && <p class="quiet">No matches</p>}
    </dialog>
  );
}

function useEntries(views: Omit<Entry, 'kind'>[]): Entry[] {
  const may = useMay();
  const nodes = useStatus().value?.nodes ?? [];
  const tables = useGet('/api/v1/tables', {}, POLL_INTERVAL_MS).value?.tables ?? [];
  const settings = useGet('/api/v1/cluster/settings', {}, POLL_INTERVAL_MS).value?.settings ?? [];
  return [
    ...views.map((view) => ({ ...view, kind: 'View' })),
    ...(may('alter') ? [{ name: 'Create table', kind: 'Action', to: '/tables?create=1' }] : []),
    ...tables.flatMap(({ name }) => [
      { name, kind: 'Table', to: tablePath(name) },
      { name, kind: 'Data of table', to: `${tablePath(name)}/data` },
    ]),
    ...nodes.map(({ name }) => ({ name, kind: 'Node', to: nodePath(name) })),
    ...settings.map(({ name }) => ({ name, kind: 'Setting', to: `/settings?filter=${name}` })),
  ];
}
