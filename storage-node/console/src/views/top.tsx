// Who causes the load, and where requests wait.

import type { ComponentChildren } from 'preact';
import { Link, useSearchParams } from 'wouter-preact';

import type { Schemas } from '../api/client';
import { keyOf } from '../api/items';
import { bytes, decimal, percent, rate, time } from '../format';
import { useGet } from '../live';
import { type Column, DataTable } from '../parts/data-table';
import { Findings } from '../parts/findings';
import { MissingNodes } from '../parts/metrics';
import { Facts, Loaded, tablePath, Title, topPath } from '../parts/view';
import { Waits } from '../parts/waits';
import { findingsOf } from '../top/findings';
import { busiestFirst, clientNameOf, keyNameOf, MAX_ROWS, meanOf, userNameOf } from '../top/rows';

type Row = Schemas['TopRow'];
type Usage = Schemas['TopUsage'];

const TOP_INTERVAL_MS = 2_000;
/** With an even load, the sample has arbitrary keys with smaller shares. */
const MIN_KEY_SHARE = 0.01;

interface Order {
  id: string;
  /** The name in the selector, and that of the measure. */
  label: string;
  name: string;
  measure: keyof Usage;
  format: (value: number) => string;
}

const ORDERS: [Order, ...Order[]] = [
  { id: 'calls', label: 'By requests', name: 'Requests', measure: 'callsPerSecond', format: rate },
  { id: 'bytes', label: 'By bytes', name: 'Bytes', measure: 'bytesPerSecond', format: (value) => `${bytes(value)}/s` },
  { id: 'time', label: 'By time in flight', name: 'In flight', measure: 'secondsPerSecond', format: decimal },
  { id: 'execution', label: 'By execution time', name: 'Execution', measure: 'executionSecondsPerSecond', format: (value) => `${time(value)}/s` },
];

interface List {
  field: 'keys' | 'tables' | 'operations' | 'users' | 'clients';
  title: string;
  column: string;
  cell: (row: Row) => ComponentChildren;
  empty?: string;
}

const LISTS: List[] = [
  {
    field: 'operations',
    title: 'Operations',
    column: 'Operation',
    cell: ({ operation, script, protocol }) => (
      <>
        {operation} {script && <code title={script}>{script.slice(0, 8)}</code>} <small>{protocol}</small>
      </>
    ),
  },
  { field: 'users', title: 'Users', column: 'User', cell: userNameOf },
  { field: 'keys', title: 'Keys', column: 'Key', cell: (row) => <Key row={row} />, empty: 'No key that you may read stands out' },
  { field: 'tables', title: 'Tables', column: 'Table', cell: ({ table }) => (table ? <Link href={topPath(table)}>{table}</Link> : '–') },
  {
    field: 'clients',
    title: 'Clients',
    column: 'Client',
    cell: (row) => (
      <>
        {clientNameOf(row)} <small>{[userNameOf(row), row.protocol].filter(Boolean).join(', ')}</small>
      </>
    ),
  },
];

export function Top() {
  const [params, setParams] = useSearchParams();
  const table = params.get('table');
  const setOrder = (id: string) => setParams((before) => ({ ...Object.fromEntries(before), order: id }), { replace: true });
  const live = useGet('/api/v1/cluster/top', { query: { ...(table && { table }), limit: MAX_ROWS } }, TOP_INTERVAL_MS);
  return (
    <>
      <Title text="Top" />
      {table && (
        <p class="notice">
          Only the load on <Link href={tablePath(table)}>{table}</Link>. The figures of the nodes are for all tables. <Link href="/top">Show all tables</Link>
        </p>
      )}
      <Loaded live={live}>
        {(top) => {
          const findings = findingsOf(top);
          const suggested = findings.find(({ measure }) => measure)?.measure;
          const order = ORDERS.find(({ id }) => id === params.get('order')) ?? ORDERS.find(({ measure }) => measure === suggested) ?? ORDERS[0];
          return (
            <>
              <MissingNodes names={top.missingNodes} />
              <Findings findings={findings} />
              {findings.length === 0 && (
                <p class="notice healthy">
                  <strong>No node, key, user or script stands out.</strong>
                </p>
              )}
              <p class="quiet">All figures are means, estimated from a sample of the last ten seconds.</p>
              <h2>Where requests wait</h2>
              <Waits nodes={top.nodes} findings={findings} />
              <div class="title">
                <h2>Who causes the load</h2>
                <select aria-label="Order" value={order.id} onChange={(event) => setOrder(event.currentTarget.value)}>
                  {ORDERS.map(({ id, label }) => (
                    <option key={id} value={id}>
                      {label}
                    </option>
                  ))}
                </select>
              </div>
              <Facts facts={Object.fromEntries(ORDERS.map(({ name, measure, format }) => [name, format(top.total[measure])]))} />
              <div class="rankings">
                {LISTS.map((list) => (
                  <Ranking key={list.field} list={list} top={top} order={order} />
                ))}
              </div>
            </>
          );
        }}
      </Loaded>
    </>
  );
}

function Ranking({ list, top, order: { name, measure, format } }: { list: List; top: Schemas['Top']; order: Order }) {
  const { field, title, column, cell, empty = 'No requests' } = list;
  const shareOf = ({ usage }: Row) => usage[measure] / top.total[measure] || 0;
  // The node sends the busiest rows by each measure.
  const rows = busiestFirst(top[field], measure)
    .filter((row) => field !== 'keys' || shareOf(row) >= MIN_KEY_SHARE)
    .slice(0, MAX_ROWS);
  const columns: Column<Row>[] = [
    { name: column, cell },
    { name: 'Share', kind: 'number', cell: (row) => <Share share={shareOf(row)} /> },
    { name, kind: 'number', cell: ({ usage }) => format(usage[measure]) },
    { name: 'Latency', kind: 'number', cell: ({ usage }) => time(meanOf(usage, 'secondsPerSecond')) },
    { name: 'Size', kind: 'number', cell: ({ usage }) => bytes(meanOf(usage, 'bytesPerSecond')) },
  ];
  return (
    <div>
      <h3>{title}</h3>
      <DataTable label={title} rows={rows} columns={columns} id={(row) => rows.indexOf(row)} empty={empty} />
    </div>
  );
}

function Share({ share }: { share: number }) {
  return (
    <span class="share">
      <span class="bar">
        <i style={{ width: `${100 * share}%` }} />
      </span>
      {percent(share)}
    </span>
  );
}

function Key({ row }: { row: Row }) {
  const item = `${tablePath(row.table ?? '')}/data?${new URLSearchParams(keyOf(row))}`;
  return (
    <>
      <Link href={item} class="key">
        {keyNameOf(row)}
      </Link>{' '}
      <small>{row.table}</small>
    </>
  );
}
