// One table, with a tab for each of its aspects.

import { useState } from 'preact/hooks';
import { useLocation } from 'wouter-preact';

import { api, type Schemas, unwrap } from '../api/client';
import { bytes, count, time } from '../format';
import { get, useGet, useLive } from '../live';
import { useMay } from '../parts/cluster';
import { ConfirmButton, useAction } from '../parts/confirm';
import { useRecentEvents } from '../parts/events';
import { Indexes } from '../parts/indexes';
import { ChartOptions, METRICS_INTERVAL_MS, OperationCharts, useRange } from '../parts/metrics';
import { PartitionList } from '../parts/partitions';
import { SlowOperations } from '../parts/slow-operations';
import { CHANGEABLE_FIELDS, changesOf, TableFields, TransactionsField, valuesOf } from '../parts/table-fields';
import { ErrorMessage, Facts, Loaded, tablePath, Tabs, Title, TopLink } from '../parts/view';
import { Data } from './data';
import { LoadTest } from './load-test';
import { keyCount, partitions, tableSize } from './tables';

const KEY_COUNT_INTERVAL_MS = 30_000;

export function Table({ name, tab }: { name: string; tab: string }) {
  const may = useMay();
  const views = [
    { tab: '', name: 'Overview', content: <TableOverview table={name} /> },
    { tab: 'data', name: 'Data', content: <Data table={name} /> },
    { tab: 'partitions', name: 'Partitions', content: <PartitionList table={name} /> },
    { tab: 'indexes', name: 'Indexes', content: <Indexes table={name} /> },
    ...(may('alter', name) ? [{ tab: 'settings', name: 'Settings', content: <TableSettings table={name} /> }] : []),
    ...(may('write', name) ? [{ tab: 'load-test', name: 'Load test', content: <LoadTest table={name} /> }] : []),
  ];
  const view = views.find((view) => view.tab === tab);
  return (
    <>
      <Title text={name} />
      <Tabs label={`Views of ${name}`} tabs={views.map(({ tab, name: title }) => ({ name: title, to: tablePath(name) + (tab && `/${tab}`) }))} />
      {view?.content ?? <p>Page not found</p>}
    </>
  );
}

function TableOverview({ table }: { table: string }) {
  const live = useGet('/api/v1/tables/{table}', { path: { table }, query: { partitions: false } }, 5_000);
  const events = useRecentEvents().value?.events ?? [];
  const { range, period } = useRange();
  const params = () => ({ path: { table }, query: period() });
  const metrics = useLive(() => get('/api/v1/tables/{table}/metrics', params()), `metrics of ${table} ${range}`, METRICS_INTERVAL_MS);
  return (
    <Loaded live={live}>
      {(stats) =>
        stats.restore ? (
          <RestoreProgress restore={stats.restore} />
        ) : (
          <>
            {stats.restored && <RestoredState state={stats.restored} />}
            {stats.partitionsWithoutLeader > 0 && (
              <p class="notice critical">{count(stats.partitionsWithoutLeader, 'partition')} unavailable: no leader</p>
            )}
            <Details stats={stats} />
            <ChartOptions />
            <Loaded live={metrics}>{(value) => <OperationCharts {...value} events={events} />}</Loaded>
            <TopLink table={table} />
            <h2>Slow operations</h2>
            <SlowOperations table={table} />
          </>
        )
      }
    </Loaded>
  );
}

function Details({ stats }: { stats: Schemas['Stats'] }) {
  const { table, expiredKeys } = stats;
  return (
    <Facts
      facts={{
        Keys: <KeyCount table={table.name} />,
        Partitions: partitions(table),
        Replicas: table.replicas,
        'Size per replica': tableSize(stats),
        TTL: table.ttl ? time(table.ttl) : 'None',
        Values: table.constraint.schema ? 'JSON with a schema' : table.constraint.values === 'json' ? 'JSON' : 'Any',
        'Expired keys to delete': expiredKeys.toLocaleString('en'),
        'Managed by': table.owner ?? '–',
      }}
    />
  );
}

/** The number of keys. Each request counts the keys, so there are few of them. */
function KeyCount({ table }: { table: string }) {
  const [exact, setExact] = useState(false);
  const live = useGet('/api/v1/tables/{table}/kv/stats', { path: { table }, query: { exact, partitions: false } }, exact ? 0 : KEY_COUNT_INTERVAL_MS);
  return (
    <Loaded live={live}>
      {({ keys }) => (
        <>
          {keyCount(keys)}{' '}
          {keys && !keys.exact && (
            <button type="button" class="link" onClick={() => setExact(true)}>
              Count exactly
            </button>
          )}
        </>
      )}
    </Loaded>
  );
}

function RestoredState({ state }: { state: Schemas['RestoredState'] }) {
  const items = state.items == null ? '' : ` with ${count(state.items, 'item')}`;
  return (
    <p>
      Restored{items} as of {new Date(state.time).toISOString()}, from backup {state.backup}
      {state.leftOut && `; ${state.leftOut}`}.
    </p>
  );
}

/** The progress of a restore from a backup. Drop the table to cancel it. */
function RestoreProgress({ restore }: { restore: Schemas['RestoreProgress'] }) {
  const left = restore.secondsLeft ? `, ${time(restore.secondsLeft)} left` : '';
  return (
    <div role="status">
      <p>
        Restoring from a backup: {bytes(restore.bytes)} of {bytes(restore.totalBytes)}
        {left}. Clients see the table once it is complete.
      </p>
      {restore.problem && <p class="error">No progress: {restore.problem}</p>}
    </div>
  );
}

function TableSettings({ table: name }: { table: string }) {
  const live = useGet('/api/v1/tables/{table}', { path: { table: name }, query: { partitions: false } });
  return (
    <>
      <Loaded live={live}>{({ table }) => <SettingsForm key={JSON.stringify(table)} table={table} changed={live.refresh} />}</Loaded>
      <h2>Drop table</h2>
      <Drop name={name} />
    </>
  );
}

function SettingsForm({ table, changed }: { table: Schemas['Table']; changed: () => Promise<void> }) {
  const before = valuesOf(table);
  const [values, setValues] = useState(before);
  const [transactions, setTransactions] = useState(table.transactions);
  const { busy, problem, run } = useAction(() => {
    const params = { path: { table: table.name } };
    const body = { ...changesOf(values, before), ...(transactions === table.transactions ? {} : { transactions }) };
    return unwrap(api.PATCH('/api/v1/tables/{table}', { params, body })).then(changed);
  });
  if (table.owner) return <p>These settings are managed by {table.owner}.</p>;
  const submit = (event: Event) => {
    event.preventDefault();
    void run();
  };
  return (
    <form class="narrow" onSubmit={submit}>
      <TableFields names={CHANGEABLE_FIELDS} values={values} change={setValues} />
      <TransactionsField value={transactions} change={setTransactions} />
      <button type="submit" class="main" disabled={busy}>
        Apply
      </button>
      {problem && <ErrorMessage problem={problem} />}
    </form>
  );
}

function Drop({ name }: { name: string }) {
  const [, navigate] = useLocation();
  const drop = () => unwrap(api.DELETE('/api/v1/tables/{table}', { params: { path: { table: name } } }));
  return (
    <ConfirmButton name="Drop table" title={`Drop ${name}?`} typed={name} danger action={drop} done={() => navigate('/tables')}>
      <p>All items of the table are deleted permanently. They can only be restored from a backup or an export.</p>
    </ConfirmButton>
  );
}
