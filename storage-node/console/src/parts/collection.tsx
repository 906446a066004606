// The elements of a collection, in pages. Only its TTL can be changed.

import { useRef, useState } from 'preact/hooks';

import { type Cell, type CellTable, type Position, readPage, setTtl } from '../api/collections';
import { type Collection, type Content, describeCollection, previewOf } from '../api/items';
import { time } from '../format';
import { useLive } from '../live';
import { Allowed } from './cluster';
import { Dialog, useAction } from './confirm';
import { type Column, DataTable } from './data-table';
import { ValuePreview } from './value-preview';
import { ErrorMessage, Facts, Loaded } from './view';

/** The number of fields of a stream entry in its row. */
const PREVIEW_FIELDS = 8;

interface ViewerProps {
  table: string;
  collection: Collection;
  /** Reads the item again. */
  refresh: () => Promise<void>;
  changed: () => Promise<void>;
}

export function CollectionViewer({ table, collection, refresh, changed }: ViewerProps) {
  // The position is no part of the ID, so a page and the focus stay until the next page arrives.
  const position = useRef<Position>({});
  // The key may have got another length or type, or may be gone.
  const live = useLive(() => readPage(table, collection, position.current).finally(refresh), JSON.stringify([table, collection.key]));
  const button = (name: string, to: Position | undefined) => {
    const turn = () => {
      if (!to) return;
      position.current = to;
      void live.refresh();
    };
    // A disabled button would lose the focus.
    return (
      <button type="button" aria-disabled={!to} onClick={turn}>
        {name}
      </button>
    );
  };
  return (
    <>
      <Facts facts={{ Type: describeCollection(collection), Version: collection.version, TTL: collection.ttl === null ? '–' : time(collection.ttl) }} />
      <Loaded live={live}>
        {({ previous, next, last, groups, ...elements }) => (
          <>
            {groups && <Elements label="Consumer groups" cells={groups} empty="No consumer groups" />}
            <nav class="buttons" aria-label="Pages of elements">
              {button('First', previous && {})}
              {button('Previous', previous)}
              {button('Next', next)}
              {last && button('Last', next && last)}
              <button type="button" onClick={() => void live.refresh()}>
                Refresh
              </button>
            </nav>
            {/* Another page is another table, so that it is scrolled to its top. */}
            <Elements key={`${previous?.at} ${next?.at}`} label="Elements" cells={elements} empty="No elements on this page" />
          </>
        )}
      </Loaded>
      <Allowed right="write" table={table}>
        <TtlForm table={table} collection={collection} changed={changed} />
      </Allowed>
    </>
  );
}

/** A table whose cells have one line. A click opens the data of a cell in a dialog. */
function Elements({ label, cells: { columns: names, rows }, empty = 'None' }: { label: string; cells: CellTable; empty?: string }) {
  const [opened, setOpened] = useState<{ name: string; data: Content | CellTable }>();
  const close = () => setOpened(undefined);
  const columns = names.map(
    (name, at): Column<Cell[]> => ({
      name,
      kind: typeof rows[0]?.[at] === 'string' ? 'number' : 'text',
      cell: ({ [at]: data = '' }) =>
        typeof data === 'string' ? (
          data
        ) : (
          <button type="button" class="plain" onClick={() => setOpened({ name, data })}>
            {lineOf(data) || <span class="quiet">(empty)</span>}
          </button>
        ),
    }),
  );
  return (
    <div class="elements">
      <DataTable label={label} rows={rows} columns={columns} id={(row) => rows.indexOf(row)} empty={empty} />
      {opened && (
        <Dialog title={opened.name} close={close}>
          {'rows' in opened.data ? (
            <Elements label="Fields" cells={opened.data} />
          ) : (
            <ValuePreview content={opened.data} label={opened.data.kind === 'bytes' ? 'Binary' : 'Text'} fileName={opened.name} />
          )}{' '}
          <button type="button" onClick={(event) => event.currentTarget.closest('dialog')?.close()}>
            Close
          </button>
        </Dialog>
      )}
    </div>
  );
}

/** The beginning of a cell, in one line. */
function lineOf(cell: Cell): string {
  if (typeof cell === 'string') return cell;
  if (!('rows' in cell)) return cell.text.trim() === '' && cell.text !== '' ? JSON.stringify(previewOf(cell)) : previewOf(cell);
  const fields = cell.rows.slice(0, PREVIEW_FIELDS).map((row) => row.map(lineOf).join(': '));
  return [...fields, ...(cell.rows.length > PREVIEW_FIELDS ? ['…'] : [])].join(', ');
}

function TtlForm({ table, collection, changed }: Omit<ViewerProps, 'refresh'>) {
  const [seconds, setSeconds] = useState('');
  const change = async (ttl: number | null) => {
    await setTtl(table, collection.key, ttl);
    setSeconds('');
    await changed();
  };
  const set = useAction(() => change(Number(seconds)));
  const remove = useAction(() => change(null));
  const submit = (event: Event) => {
    event.preventDefault();
    void set.run();
  };
  return (
    <>
      <form class="line" onSubmit={submit}>
        <label>
          TTL (seconds)
          <input type="number" min="0.001" step="any" required value={seconds} onInput={(event) => setSeconds(event.currentTarget.value)} />
        </label>
        <button type="submit" disabled={set.busy}>
          Set TTL
        </button>
        {collection.ttl !== null && (
          <button type="button" disabled={remove.busy} onClick={() => void remove.run()}>
            Remove TTL
          </button>
        )}
      </form>
      {[set, remove].map(({ problem }) => problem && <ErrorMessage problem={problem} />)}
    </>
  );
}
