// The items of a table: search by key or by index, live changes, and the item editor. The URL has the search and the item.

import { useEffect, useRef, useState } from 'preact/hooks';
import { useSearchParams } from 'wouter-preact';

import type { Schemas } from '../api/client';
import { formatKey, type Item, type Key, keyOf, preview } from '../api/items';
import { countItems, keysOf, OPERATORS, type Operator, operatorsOf, paramsOf, type Query, queryFrom, search } from '../api/queries';
import { count, shorten, time } from '../format';
import { useGet, useLive } from '../live';
import { Allowed } from '../parts/cluster';
import { useAction } from '../parts/confirm';
import { type Column, DataTable } from '../parts/data-table';
import { ItemEditor, NewItem } from '../parts/item';
import { LiveChanges } from '../parts/live-changes';
import { ErrorMessage, Loaded } from '../parts/view';

export function Data({ table }: { table: string }) {
  const [params, setParams] = useSearchParams();
  const query = queryFrom(params);
  const cursor = params.get('cursor') ?? '';
  // The cursor of the page before each page, for the way back.
  const previous = useRef(new Map<string, string>());
  const [isWatching, setIsWatching] = useState(false);
  // Counts searches, so that the same search again fetches current data.
  const [searches, setSearches] = useState(0);
  const live = useLive(() => search(table, query, cursor), JSON.stringify([table, query, cursor, searches]));
  const show = (next: Record<string, string>) => setParams({ ...paramsOf(query), ...(cursor && { cursor }), ...next });
  const choose = (key: Key) => show(key);
  const close = () => show({});
  const turnTo = (next: string) => {
    if (!previous.current.has(next)) previous.current.set(next, cursor);
    setParams({ ...paramsOf(query), ...(next && { cursor: next }) });
  };
  const selected = selectedIn(params);
  return (
    <>
      <SearchForm
        table={table}
        initial={query}
        search={(next) => {
          setParams(paramsOf(next));
          setSearches(searches + 1);
        }}
      />
      <div class="line">
        <label class="check">
          <input type="checkbox" checked={isWatching} onChange={() => setIsWatching(!isWatching)} /> Live changes
          {query.index ? ' of all keys' : query.value && ' of these keys'}
        </label>
        <Allowed right="write" table={table}>
          <button type="button" onClick={() => show({ new: '1' })}>
            New item
          </button>
        </Allowed>
      </div>
      {isWatching && <LiveChanges table={table} keys={keysOf(query)} choose={choose} />}
      <div class="columns">
        <section aria-label="Items">
          <Loaded live={live}>
            {({ items, cursor: next, plan }) => (
              <>
                <Items table={table} items={items} selected={selected} choose={choose} empty={cursor || next ? 'No results on this page' : 'No results'} />
                {plan && <Plan plan={plan} />}
                <div class="buttons">
                  {cursor && (
                    <button type="button" onClick={() => turnTo(previous.current.get(cursor) ?? '')}>
                      {previous.current.has(cursor) ? 'Previous' : 'First page'}
                    </button>
                  )}
                  {next && (
                    <button type="button" onClick={() => turnTo(next)}>
                      Next
                    </button>
                  )}
                  {query.index && <Count key={JSON.stringify(query)} table={table} query={query} />}
                </div>
              </>
            )}
          </Loaded>
        </section>
        {params.has('new') && <NewItem table={table} close={close} saved={live.refresh} />}
        {selected && <ItemEditor key={JSON.stringify(selected)} table={table} of={selected} close={close} changed={live.refresh} />}
      </div>
    </>
  );
}

function selectedIn(params: URLSearchParams): Key | null {
  const [key, key64] = [params.get('key'), params.get('key64')];
  if (key !== null) return { key };
  return key64 === null ? null : { key64 };
}

function SearchForm({ table, initial, search }: { table: string; initial: Query; search: (query: Query) => void }) {
  const [query, setQuery] = useState(initial);
  // The browser's Back button changes the search too.
  useEffect(() => setQuery(initial), [JSON.stringify(initial)]);
  const { index, operator, value, to, filter, descending } = query;
  const change = (part: Partial<Query>) => setQuery({ ...query, ...part });
  // Polled, because an index that is still being built becomes available later.
  const live = useGet('/api/v1/tables/{table}/indexes', { path: { table } }, 5_000);
  const ready = live.value?.indexes.filter((each) => each.state === 'ready') ?? [];
  const operators = operatorsOf(ready.find(({ name }) => name === index));
  useEffect(() => {
    if (live.value && !operators.includes(operator)) change({ operator: operators[0] ?? 'prefix' });
  }, [operators.join()]);
  const submit = (event: Event) => {
    event.preventDefault();
    search(query);
  };
  return (
    <form class="line" role="search" onSubmit={submit}>
      <label>
        Search by
        <select value={index} onChange={(event) => change({ index: event.currentTarget.value })}>
          <option value="">Key</option>
          {ready.map(({ name, path }) => (
            <option key={name} value={name}>
              {name} ({path})
            </option>
          ))}
        </select>
      </label>
      <label>
        Condition
        <select value={operator} onChange={(event) => change({ operator: event.currentTarget.value as Operator })}>
          {operators.map((each) => (
            <option key={each} value={each}>
              {OPERATORS[each]}
            </option>
          ))}
        </select>
      </label>
      {operator !== 'missing' && (
        <label class="wide">
          {operator === 'range' ? 'From' : operator === 'in' ? 'Values, separated by commas' : 'Search text'}
          <input type="search" placeholder="All" value={value} onInput={(event) => change({ value: event.currentTarget.value })} />
        </label>
      )}
      {operator === 'range' && (
        <label class="wide">
          To (exclusive)
          <input type="search" placeholder="All" value={to} onInput={(event) => change({ to: event.currentTarget.value })} />
        </label>
      )}
      {!index && (
        <label class="wide">
          JSON filter
          <input type="search" placeholder="$.age >= 18" value={filter} onInput={(event) => change({ filter: event.currentTarget.value })} />
        </label>
      )}
      <label>
        Order
        <select value={String(descending)} onChange={(event) => change({ descending: event.currentTarget.value === 'true' })}>
          <option value="false">Ascending</option>
          <option value="true">Descending</option>
        </select>
      </label>
      <button type="submit" class="main">
        Search
      </button>
    </form>
  );
}

interface ItemsProps {
  table: string;
  items: Item[];
  selected: Key | null;
  choose: (key: Key) => void;
  empty: string;
}

function Items({ table, items, selected, choose, empty }: ItemsProps) {
  const columns: Column<Item>[] = [
    {
      name: 'Key',
      cell: (item) => {
        const key = keyOf(item);
        const name = formatKey(key);
        return (
          <button type="button" class="link key" title={name} aria-pressed={JSON.stringify(key) === JSON.stringify(selected)} onClick={() => choose(key)}>
            {shorten(name, 40)}
          </button>
        );
      },
    },
    { name: 'Value', kind: 'text', cell: preview },
    { name: 'Version', kind: 'number', cell: ({ version }) => version },
    { name: 'TTL', kind: 'number', cell: ({ ttl }) => (typeof ttl === 'number' ? time(ttl) : '–') },
  ];
  return <DataTable label={`Items of ${table}`} rows={items} columns={columns} id={(item) => JSON.stringify(keyOf(item))} empty={empty} />;
}

function Count({ table, query }: { table: string; query: Query }) {
  const [counted, setCounted] = useState<number>();
  const { busy, problem, run } = useAction(async () => setCounted(await countItems(table, query)));
  return (
    <>
      <button type="button" disabled={busy} onClick={() => void run()}>
        Count all
      </button>
      {counted !== undefined && <span role="status">{count(counted, 'result')}</span>}
      {problem && <ErrorMessage problem={problem} />}
    </>
  );
}

function Plan({ plan }: { plan: Schemas['QueryPlan'] }) {
  return (
    <p class="quiet">
      Index {plan.index.name} · {count(plan.partitions, 'partition')} · {count(plan.entries, 'entry', 'entries')} scanned ·{' '}
      {count(plan.items, 'item')} read · {count(plan.returned, 'result')}
    </p>
  );
}
