// The indexes of a table, and the form that creates one.

import { useState } from 'preact/hooks';
import { Link } from 'wouter-preact';

import { api, type Schemas, unwrap } from '../api/client';
import { useGet } from '../live';
import { Allowed } from './cluster';
import { ConfirmButton, useAction } from './confirm';
import { type Column, DataTable } from './data-table';
import { ErrorMessage, Loaded, tablePath } from './view';

type Index = Schemas['Index'];

function State({ index: { state, percent, failure } }: { index: Index }) {
  if (failure) return <span class="bad">✖ {failure}</span>;
  return state === 'building' ? <>◐ {percent} % built</> : <span class="good">● Ready</span>;
}

export function Indexes({ table }: { table: string }) {
  const live = useGet('/api/v1/tables/{table}/indexes', { path: { table } }, 3_000);
  const drop = (index: string) => unwrap(api.DELETE('/api/v1/tables/{table}/indexes/{index}', { params: { path: { table, index } } }));
  const columns: Column<Index>[] = [
    {
      name: 'Index',
      value: ({ name }) => name,
      cell: ({ name }) => <Link href={`${tablePath(table)}/data?index=${encodeURIComponent(name)}`}>{name}</Link>,
    },
    { name: 'JSON path', value: ({ path }) => path, cell: ({ path }) => <code>{path}</code> },
    { name: 'Type', value: ({ type }) => type, cell: ({ type, unique, sparse }) => type + (unique ? ', unique' : '') + (sparse ? ', sparse' : '') },
    { name: 'State', value: ({ state }) => state, cell: (index) => <State index={index} /> },
    {
      name: 'Actions',
      cell: ({ name }) => (
        <Allowed right="alter" table={table}>
          <ConfirmButton name="Drop" title={`Drop the index ${name}?`} danger action={() => drop(name).then(live.refresh)}>
            <p>Items are not deleted. Queries that use this index fail from then on.</p>
          </ConfirmButton>
        </Allowed>
      ),
    },
  ];
  return (
    <>
      <Loaded live={live}>
        {({ indexes }) => <DataTable label="Indexes" rows={indexes} columns={columns} id={({ name }) => name} empty="No indexes" />}
      </Loaded>
      <Allowed right="alter" table={table}>
        <CreateIndex table={table} created={live.refresh} />
      </Allowed>
    </>
  );
}

function CreateIndex({ table, created }: { table: string; created: () => Promise<void> }) {
  const [name, setName] = useState('');
  const [path, setPath] = useState('$.');
  const [type, setType] = useState<Schemas['IndexType']>('string');
  const [unique, setUnique] = useState(false);
  const [sparse, setSparse] = useState(false);
  const { busy, problem, run } = useAction(() => {
    const params = { path: { table, index: name } };
    return unwrap(api.PUT('/api/v1/tables/{table}/indexes/{index}', { params, body: { path, type, unique, sparse } })).then(created);
  });
  const submit = async (event: Event) => {
    event.preventDefault();
    if (await run()) setName('');
  };
  return (
    <form class="line" onSubmit={submit}>
      <label>
        New index
        <input required maxLength={64} placeholder="by-city" value={name} onInput={(event) => setName(event.currentTarget.value)} />
      </label>
      <label>
        JSON path
        <input required value={path} onInput={(event) => setPath(event.currentTarget.value)} />
      </label>
      <label>
        Type
        <select value={type} onChange={(event) => setType(event.currentTarget.value as Schemas['IndexType'])}>
          {['string', 'number', 'bool', 'timestamp'].map((each) => (
            <option key={each}>{each}</option>
          ))}
        </select>
      </label>
      <label class="check" title="Values must be unique among the keys with the same {tag}">
        <input type="checkbox" checked={unique} onChange={() => setUnique(!unique)} /> Unique
      </label>
      <label class="check" title="Items without a value are left out">
        <input type="checkbox" checked={sparse} onChange={() => setSparse(!sparse)} /> Sparse
      </label>
      <button type="submit" disabled={busy}>
        Create index
      </button>
      {problem && <ErrorMessage problem={problem} />}
    </form>
  );
}
