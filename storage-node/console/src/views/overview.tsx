// The first screen: whether the cluster is healthy, what is slow, what has changed, and what to do.

import { Link } from 'wouter-preact';

import type { Schemas } from '../api/client';
import { count, rate, time } from '../format';
import { get, useGet, useLive } from '../live';
import { useStatus } from '../parts/cluster';
import { type Column, DataTable } from '../parts/data-table';
import { Timeline } from '../parts/events';
import { ChartOptions, METRICS_INTERVAL_MS, OperationCharts, useRange } from '../parts/metrics';
import { NodeTable } from '../parts/node-table';
import { healthOf, ProblemList } from '../parts/problems';
import { Loaded, tablePath, Title } from '../parts/view';

const MINUTE_MS = 60_000;
const RECENT_EVENTS = 8;
const SLOWEST_TABLES = 7;

export function Overview() {
  const status = useStatus();
  return (
    <>
      <Title text="Overview" />
      <Loaded live={status}>
        {(value) => (
          <>
            <Health status={value} />
            <Load />
            <div class="columns">
              <section>
                <h2>Slowest tables</h2>
                <SlowestTables />
              </section>
              <section>
                <h2>What changed</h2>
                <RecentEvents />
              </section>
            </div>
            <h2>Nodes</h2>
            <NodeTable nodes={value.nodes} />
            <p class="quiet">
              Trilith {value.version} · {count(value.tables, 'table')} · {count(value.partitions, 'partition')}
              {value.leader && ` · Metadata leader: ${value.leader.name}`}
            </p>
          </>
        )}
      </Loaded>
    </>
  );
}

function Health({ status }: { status: Schemas['Status'] }) {
  const { problems, summary, local, thisNode } = status;
  const health = healthOf(problems);
  return (
    <section class={`health ${health}`} aria-label="Health">
      {/* The summary repeats the problems, which the list shows with links. The local one names their cause. */}
      <p role="status">{health === 'healthy' || local ? summary : count(problems.length, 'problem')}</p>
      {local && <p>{thisNode?.name ?? 'This node'} cannot reach the metadata leader, and shows its local view.</p>}
      {problems.length > 0 && <ProblemList problems={problems} />}
    </section>
  );
}

function Load() {
  const { range, period } = useRange();
  const live = useLive(() => get('/api/v1/cluster/metrics', { query: period() }), `metrics ${range}`, METRICS_INTERVAL_MS);
  return (
    <>
      <ChartOptions />
      <Loaded live={live}>
        {({ axis, series }) => series[0] && <OperationCharts axis={axis} operations={series[0].operations} />}
      </Loaded>
    </>
  );
}

interface TableLoad {
  table: string;
  perSecond: number;
  failedPerSecond: number;
  p99: number;
}

const LOAD_COLUMNS: Column<TableLoad>[] = [
  { name: 'Table', value: ({ table }) => table, cell: ({ table }) => <Link href={tablePath(table)}>{table}</Link> },
  { name: 'p99 latency', kind: 'number', value: ({ p99 }) => p99, cell: ({ p99 }) => (p99 > 0 ? time(p99) : '–') },
  { name: 'Throughput', kind: 'number', value: ({ perSecond }) => perSecond, cell: ({ perSecond }) => rate(perSecond) },
  { name: 'Errors', kind: 'number', value: ({ failedPerSecond }) => failedPerSecond, cell: ({ failedPerSecond }) => rate(failedPerSecond) },
];

/** The tables with the highest latency in the last minute. */
function SlowestTables() {
  const query = () => ({ by: 'table', limit: 100, after: Date.now() - MINUTE_MS });
  const live = useLive(() => get('/api/v1/cluster/metrics', { query: query() }), 'slowest tables', METRICS_INTERVAL_MS);
  return (
    <Loaded live={live}>
      {({ series }) => (
        <DataTable
          label="Slowest tables"
          rows={slowest(series)}
          columns={LOAD_COLUMNS}
          id={({ table }) => table}
          order="-p99 latency"
          prefix="table-"
          empty="No operations in the last minute"
        />
      )}
    </Loaded>
  );
}

function slowest(series: Schemas['ClusterMetrics']['series']): TableLoad[] {
  const loads = series.flatMap(({ name, operations }) => (name ? [loadOf(name, operations)] : []));
  return loads.toSorted((one, other) => other.p99 - one.p99).slice(0, SLOWEST_TABLES);
}

function loadOf(table: string, operations: Schemas['OperationSeries']): TableLoad {
  const { readsPerSecond, writesPerSecond, failedPerSecond, readP99Seconds, writeP99Seconds } = operations;
  const mean = (values: (number | null)[]) => values.reduce<number>((sum, value) => sum + (value ?? 0), 0) / Math.max(1, values.length);
  return {
    table,
    perSecond: mean(readsPerSecond) + mean(writesPerSecond),
    failedPerSecond: mean(failedPerSecond),
    p99: Math.max(0, ...[...readP99Seconds, ...writeP99Seconds].map((seconds) => seconds ?? 0)),
  };
}

function RecentEvents() {
  const live = useGet('/api/v1/cluster/events', { query: { limit: RECENT_EVENTS } }, 5_000);
  return (
    <Loaded live={live}>
      {({ events }) => (
        <>
          <Timeline events={events} />
          <Link href="/events">All events</Link>
        </>
      )}
    </Loaded>
  );
}
