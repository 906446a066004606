// The first screen: whether the cluster is healthy, what is slow, what has changed, and what to do.

import { Link } from 'wouter-preact';

import type { Schemas } from '../api/client';
import { type Cause, groupByCause } from '../causes';
import { count, rate, time } from '../format';
import { get, useLive } from '../live';
import type { Values } from '../parts/chart';
import { useHealth, useStatus } from '../parts/cluster';
import { type Column, DataTable } from '../parts/data-table';
import { type Event, LocalView, Timeline, useRecentEvents } from '../parts/events';
import { Findings, useTop } from '../parts/findings';
import { ChartOptions, MAX_NODE_CURVES, METRICS_INTERVAL_MS, NodeCharts, OperationCharts, throughputOf, useRange } from '../parts/metrics';
import { NodeTable } from '../parts/node-table';
import { ProblemList, SeverityLabel } from '../parts/problems';
import { Summary } from '../parts/summary';
import { Loaded, tablePath, Title, TopLink } from '../parts/view';
import { findingsOf } from '../top/findings';

const MINUTE_MS = 60_000;
const RECENT_EVENTS = 8;
const SLOWEST_TABLES = 7;

export function Overview() {
  const status = useStatus();
  const events = useRecentEvents();
  const top = useTop();
  return (
    <>
      <Title text="Overview">
        <ChartOptions />
      </Title>
      <Loaded live={status}>
        {(value) => (
          <>
            <Health status={value} />
            {top && <Findings findings={findingsOf(top)} hasLinks />}
            <Summary status={value} />
            <Load events={events.value?.events ?? []} />
            <div class="columns">
              <section>
                <h2>Slowest tables in the last minute</h2>
                <SlowestTables />
              </section>
              <section>
                <h2>What changed</h2>
                <Loaded live={events}>{(recent) => <RecentEvents {...recent} />}</Loaded>
              </section>
            </div>
            <h2>Nodes</h2>
            <NodeTable nodes={value.nodes} top={top} />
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
  const health = useHealth();
  const causes = groupByCause(problems);
  const details = health === status.health ? detailsOf(status, causes) : `the last report was "${summary}"`;
  return (
    <section class={`health ${health}`} aria-label="Health">
      <p role="status">
        <SeverityLabel severity={health} />: {details}
      </p>
      {local && <p>{thisNode?.name ?? 'This node'} cannot reach the metadata leader, and shows its local view.</p>}
      {causes.length > 0 && <ProblemList causes={causes} />}
    </section>
  );
}

/** The summary, unless the list of problems says the same. The local summary also names their cause. */
function detailsOf({ health, summary, local }: Schemas['Status'], [worst, ...others]: Cause[]): string {
  const isExplained = worst && !local && (health === 'degraded' || worst.severity === 'critical');
  // The label already names the health.
  return isExplained ? count(1 + others.length, 'problem') : summary.replace(/^Healthy: /, '');
}

function Load({ events }: { events: Event[] }) {
  const { range, period } = useRange();
  const total = useLive(() => get('/api/v1/cluster/metrics', { query: period() }), `metrics ${range}`, METRICS_INTERVAL_MS);
  const query = () => ({ ...period(), by: 'node', limit: MAX_NODE_CURVES });
  const byNode = useLive(() => get('/api/v1/cluster/metrics', { query: query() }), `metrics by node ${range}`, METRICS_INTERVAL_MS);
  return (
    <>
      <Loaded live={total}>{({ axis, series }) => series[0] && <OperationCharts axis={axis} operations={series[0].operations} events={events} />}</Loaded>
      <Loaded live={byNode}>{(metrics) => <NodeCharts metrics={metrics} events={events} />}</Loaded>
      <TopLink />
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
  const { failedPerSecond, readP99Seconds, writeP99Seconds } = operations;
  return {
    table,
    perSecond: mean(throughputOf(operations)),
    failedPerSecond: mean(failedPerSecond),
    p99: Math.max(0, ...[...readP99Seconds, ...writeP99Seconds].map((seconds) => seconds ?? 0)),
  };
}

/** The mean of the known steps. An unknown one is not a step without operations. */
function mean(values: Values): number {
  const known = values.filter((value) => value !== null);
  return known.reduce((sum, value) => sum + value, 0) / Math.max(1, known.length);
}

function RecentEvents({ events, local }: Schemas['Events']) {
  return (
    <>
      {local && <LocalView />}
      <Timeline events={events.slice(0, RECENT_EVENTS)} />
      <Link href="/events">All events</Link>
    </>
  );
}
