// The list of tables, and the dialog that creates one.

import { useEffect, useLayoutEffect, useRef, useState } from 'preact/hooks';
import { Link, useLocation, useSearchParams } from 'wouter-preact';

import { api, type Schemas, unwrap } from '../api/client';
import { bytes, time } from '../format';
import { get, useGet, useLive } from '../live';
import { Allowed } from '../parts/cluster';
import { Dialog, FormButtons, useAction } from '../parts/confirm';
import { type Column, DataTable } from '../parts/data-table';
import {
  ADVANCED_FIELDS,
  changesOf,
  TableFields,
  type TableFieldValues,
  type TransactionKeys,
  TransactionsField,
} from '../parts/table-fields';
import { Loaded, tablePath, Title } from '../parts/view';

type Table = Schemas['Table'];

type Size = Pick<Schemas['Stats'], 'approximateBytes' | 'keys'>;
type Row = Table & { size: Size | undefined };

/** Each request counts the keys of a table, so there are few of them. */
const SIZE_INTERVAL_MS = 60_000;

const indexesOf = ({ indexes }: Table) => indexes.map((index) => index.name).join(', ');

const columnsWith = (measured: (id: Table['id'], size: Size) => void): Column<Row>[] => [
  { name: 'Table', value: ({ name }) => name, cell: ({ name }) => <Link href={tablePath(name)}>{name}</Link> },
  { name: 'Size per replica', kind: 'number', value: ({ size }) => size?.approximateBytes, cell: (row) => <SizeCell row={row} measured={measured} /> },
  { name: 'Keys', kind: 'number', value: ({ size }) => size?.keys?.count, cell: ({ size }) => (size ? keyCount(size.keys) : '–') },
  { name: 'Partitions', kind: 'number', value: (table) => table.partitions, cell: (table) => partitions(table) },
  { name: 'Replicas', kind: 'number', value: ({ replicas }) => replicas, cell: ({ replicas }) => replicas },
  { name: 'TTL', kind: 'number', value: ({ ttl }) => ttl, cell: ({ ttl }) => (ttl ? time(ttl) : 'None') },
  { name: 'Indexes', value: indexesOf, cell: (table) => indexesOf(table) || '–' },
  { name: 'Managed by', value: ({ owner }) => owner, cell: ({ owner }) => owner ?? '–' },
  { name: 'Items', cell: ({ name }) => <Link href={`${tablePath(name)}/data`}>Show items</Link> },
];

export function Tables() {
  const live = useGet('/api/v1/tables', {}, 5_000);
  const [params, setParams] = useSearchParams();
  const [sizes, setSizes] = useState<Record<string, Size>>({});
  const columns = columnsWith((id, size) => setSizes((before) => ({ ...before, [id]: size })));
  const withSize = (table: Table): Row => ({ ...table, size: sizes[table.id] });
  return (
    <>
      <Title text="Tables">
        <Allowed right="alter">
          <button type="button" class="main" onClick={() => setParams({ create: '1' })}>
            Create table
          </button>
        </Allowed>
      </Title>
      {params.has('create') && <CreateTable close={() => setParams({}, { replace: true })} />}
      <Loaded live={live}>
        {({ tables }) => <DataTable label="Tables" rows={tables.map(withSize)} columns={columns} id={({ id }) => id} order="Table" empty="No tables yet" />}
      </Loaded>
    </>
  );
}

/** The end of the queue of requests for sizes, which are sent one at a time. */
let sizeQueue: Promise<unknown> = Promise.resolve();

/** The cell fetches the size, so only the rendered rows of a long list cause requests. */
function SizeCell({ row: { id, name, size }, measured }: { row: Row; measured: (id: Table['id'], size: Size) => void }) {
  const isRendered = useRef(true);
  useLayoutEffect(() => () => void (isRendered.current = false), []);
  const enqueue = () => {
    const params = { path: { table: name }, query: { partitions: false } };
    const response = sizeQueue.then(() => (isRendered.current && !document.hidden ? get('/api/v1/tables/{table}/kv/stats', params) : undefined));
    sizeQueue = response.catch(() => {});
    return response;
  };
  const { value } = useLive(enqueue, `size of ${id}`, SIZE_INTERVAL_MS);
  useEffect(() => value && measured(id, value), [value]);
  return <>{size ? tableSize(size) : '–'}</>;
}

/** The size is that of the files on disk, without the write buffer. */
export const tableSize = ({ approximateBytes, keys }: Size) => (approximateBytes > 0 || keys?.count === 0 ? bytes(approximateBytes) : 'Not flushed yet');

export const keyCount = (keys: Size['keys']) => (keys ? (keys.exact ? '' : 'About ') + keys.count.toLocaleString('en') : 'Unknown');

export function partitions(table: Table): string {
  return table.wantedPartitions ? `${table.partitions} → ${table.wantedPartitions}` : String(table.partitions);
}

function CreateTable({ close }: { close: () => void }) {
  const [, navigate] = useLocation();
  const [name, setName] = useState('');
  const [values, setValues] = useState<TableFieldValues>({});
  const [isJson, setIsJson] = useState(false);
  const [transactions, setTransactions] = useState<TransactionKeys>();
  const { busy, problem, run } = useAction(() => {
    const constraint = isJson ? { constraint: { values: 'json' as const } } : {};
    const body = { name, ...changesOf(values, {}), ...constraint, ...(transactions ? { transactions } : {}) };
    return unwrap(api.POST('/api/v1/tables', { body }));
  });
  const submit = async (event: Event) => {
    event.preventDefault();
    if (await run()) navigate(`${tablePath(name)}/data`);
  };
  const fields = { values, change: setValues };
  return (
    <Dialog title="Create table" close={close}>
      <form onSubmit={submit}>
        <label>
          Name
          <input required maxLength={128} value={name} onInput={(event) => setName(event.currentTarget.value)} />
        </label>
        <TableFields names={['ttl', 'partitions']} {...fields} />
        <details>
          <summary>Advanced</summary>
          <TableFields names={ADVANCED_FIELDS} {...fields} />
          <TransactionsField value={transactions} change={setTransactions} />
          <label class="check">
            <input type="checkbox" checked={isJson} onChange={() => setIsJson(!isJson)} /> Accept only JSON values
          </label>
        </details>
        <FormButtons name="Create" {...{ busy, problem, close }} />
      </form>
    </Dialog>
  );
}
