// The list of tables, and the dialog that creates one.

import { useState } from 'preact/hooks';
import { Link, useLocation, useSearchParams } from 'wouter-preact';

import { api, type Schemas, unwrap } from '../api/client';
import { time } from '../format';
import { useGet } from '../live';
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

const indexesOf = ({ indexes }: Table) => indexes.map((index) => index.name).join(', ');

const COLUMNS: Column<Table>[] = [
  { name: 'Table', value: ({ name }) => name, cell: ({ name }) => <Link href={tablePath(name)}>{name}</Link> },
  { name: 'Items', cell: ({ name }) => <Link href={`${tablePath(name)}/data`}>Show items</Link> },
  { name: 'Partitions', kind: 'number', value: (table) => table.partitions, cell: (table) => partitions(table) },
  { name: 'Replicas', kind: 'number', value: ({ replicas }) => replicas, cell: ({ replicas }) => replicas },
  { name: 'TTL', kind: 'number', value: ({ ttl }) => ttl, cell: ({ ttl }) => (ttl ? time(ttl) : 'None') },
  { name: 'Indexes', value: indexesOf, cell: (table) => indexesOf(table) || '–' },
  { name: 'Managed by', value: ({ owner }) => owner, cell: ({ owner }) => owner ?? '–' },
];

export function Tables() {
  const live = useGet('/api/v1/tables', {}, 5_000);
  const [params, setParams] = useSearchParams();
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
        {({ tables }) => <DataTable label="Tables" rows={tables} columns={COLUMNS} id={({ id }) => id} order="Table" empty="No tables yet" />}
      </Loaded>
    </>
  );
}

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
