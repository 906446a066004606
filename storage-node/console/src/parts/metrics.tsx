// Throughput, latency and errors of the cluster, a node or a table, over a time range that the URL keeps.

import { useSearchParams } from 'wouter-preact';

import type { Schemas } from '../api/client';
import { clock, rate, time } from '../format';
import { Chart, type Mark, type Period, type Values, visibleMarks } from './chart';
import { type Event, messageOf } from './events';

const HOUR_MS = 3_600_000;
/** The time ranges, with the length of a step in seconds. */
const RANGES = {
  '1h': { name: 'Last hour', step: 10, ms: HOUR_MS },
  '6h': { name: 'Last 6 hours', step: 300, ms: 6 * HOUR_MS },
  '1d': { name: 'Last day', step: 300, ms: 24 * HOUR_MS },
  '2w': { name: 'Last 2 weeks', step: 3_600, ms: 14 * 24 * HOUR_MS },
};
const PERCENTILES = ['P99', 'P95', 'P50'] as const;
export const METRICS_INTERVAL_MS = 10_000;
/** The style sheet has this number of colours for nodes. */
export const MAX_NODE_CURVES = 10;
/** The problems during which a node or a partition does not serve. */
const OUTAGES = ['node_unreachable', 'no_leader', 'no_metadata_leader'];

type Range = keyof typeof RANGES;
type Percentile = (typeof PERCENTILES)[number];
type Axis = Schemas['TimeAxis'];
type Operations = Schemas['OperationSeries'];

/** The chosen time range, and a function for the query parameters of metrics. */
export function useRange() {
  const [params] = useSearchParams();
  const chosen = params.get('range') ?? '';
  const range: Range = chosen in RANGES ? (chosen as Range) : '1h';
  const { step, ms } = RANGES[range];
  return { range, step, period: () => ({ step: String(step), after: Date.now() - ms }) };
}

function usePercentile(): Percentile {
  const [params] = useSearchParams();
  return PERCENTILES.find((percentile) => percentile === params.get('percentile')) ?? 'P99';
}

/** The time range of all charts on a page and, for charts of latency, the percentile. */
export function ChartOptions({ hasLatency = true }: { hasLatency?: boolean }) {
  const [, setParams] = useSearchParams();
  const { range } = useRange();
  const percentile = usePercentile();
  const set = (name: string, value: string) => setParams((before) => ({ ...Object.fromEntries(before), [name]: value }), { replace: true });
  return (
    <div class="line options">
      <select aria-label="Time range" value={range} onChange={(event) => set('range', event.currentTarget.value)}>
        {Object.entries(RANGES).map(([id, { name }]) => (
          <option key={id} value={id}>
            {name}
          </option>
        ))}
      </select>
      {hasLatency && (
        <select aria-label="Latency percentile" value={percentile} onChange={(event) => set('percentile', event.currentTarget.value)}>
          {PERCENTILES.map((each) => (
            <option key={each} value={each}>
              {each.toLowerCase()} latency
            </option>
          ))}
        </select>
      )}
    </div>
  );
}

export function MissingNodes({ names }: { names: string[] }) {
  return names.length > 0 ? <p class="notice">Without {names.join(', ')}, which did not respond in time.</p> : null;
}

/** The steps from the first metrics on, because a new cluster would have nearly empty charts, and their events. */
export function periodOf({ times }: Axis, series: { readsPerSecond: Values }[], events: Event[]): Period {
  const first = times.findIndex((_, step) => series.some(({ readsPerSecond }) => readsPerSecond[step] != null));
  // Changes of tables and users are too frequent for marks.
  const marks = events.filter(({ kind }) => kind !== 'table' && kind !== 'user').map(markOf);
  return { times, skipped: Math.max(0, first), marks };
}

function markOf(event: Event): Mark {
  const { began, ended, problem } = event;
  if (!OUTAGES.includes(problem ?? '')) return { kind: 'event', from: began, to: began, text: `${clock(began)}: ${messageOf(event)}` };
  const when = ended == null ? `Since ${clock(began)}` : `${clock(began)} to ${clock(ended)}`;
  return { kind: 'outage', from: began, to: ended ?? Infinity, text: `${when}: ${messageOf(event)}` };
}

/** A mark for each run of incomplete steps. */
export function incompleteMarks({ times, incomplete, stepSeconds }: Axis): Mark[] {
  const marks: Mark[] = [];
  times.forEach((end, step) => {
    if (!incomplete[step]) return;
    const run = incomplete[step - 1] ? marks.at(-1) : undefined;
    if (run) run.to = end;
    else marks.push({ kind: 'incomplete', from: end - stepSeconds * 1_000, to: end, text: 'Incomplete: the metrics of a node are missing' });
  });
  return marks;
}

export function OperationCharts({ axis, operations, events }: { axis: Axis; operations: Operations; events: Event[] }) {
  const percentile = usePercentile();
  const { readsPerSecond, writesPerSecond, failedPerSecond } = operations;
  if (readsPerSecond.every((value) => value === null)) return <p class="quiet">Collecting metrics…</p>;
  const { marks, ...steps } = periodOf(axis, [operations], events);
  const period = { ...steps, marks: [...incompleteMarks(axis), ...marks] };
  const latencies = readsAndWrites(operations[`read${percentile}Seconds`], operations[`write${percentile}Seconds`]);
  return (
    <>
      <div class="charts">
        <Chart title="Throughput" period={period} curves={readsAndWrites(readsPerSecond, writesPerSecond)} format={rate} />
        <Chart title={`${percentile.toLowerCase()} latency`} period={period} curves={latencies} format={time} />
        <Chart title="Errors" period={period} curves={[{ name: 'failed', values: failedPerSecond, colour: 'failed' }]} format={rate} />
      </div>
      <MarkLegend period={period} missingNodes={axis.missingNodes} />
    </>
  );
}

const readsAndWrites = (reads: Values, writes: Values) => [
  { name: 'reads', values: reads, colour: 'reads' },
  { name: 'writes', values: writes, colour: 'writes' },
];

/** Explains the areas that the charts show. */
function MarkLegend({ period, missingNodes }: { period: Period; missingNodes: string[] }) {
  const names = { incomplete: `Incomplete: without the metrics of ${missingNodes.join(', ') || 'a node'}`, outage: 'Outage' };
  const shown = Object.entries(names).filter(([kind]) => visibleMarks(period).some((mark) => mark.kind === kind));
  if (shown.length === 0) return null;
  return (
    <ul class="legend of-marks">
      {shown.map(([kind, name]) => (
        <li key={kind}>
          <i class={kind} /> {name}
        </li>
      ))}
    </ul>
  );
}

/** Charts with a line for each node, of the operations that it received. */
export function NodeCharts({ metrics: { axis, series }, events }: { metrics: Schemas['ClusterMetrics']; events: Event[] }) {
  const percentile = usePercentile();
  // In the order of names, a node keeps its colour when its load changes.
  const nodes = series
    .flatMap(({ name, operations }) => (name ? [{ name, operations }] : []))
    .toSorted((one, other) => one.name.localeCompare(other.name, 'en', { numeric: true }));
  if (nodes.every(({ operations }) => operations.readsPerSecond.every((value) => value === null))) return null;
  const period = periodOf(axis, nodes.map(({ operations }) => operations), events);
  const curves = (valuesOf: (operations: Operations) => Values) =>
    nodes.map(({ name, operations }, position) => ({ name, values: valuesOf(operations), colour: `node-${position % MAX_NODE_CURVES}` }));
  const latency = (kind: 'read' | 'write') => (
    <Chart title={`${percentile.toLowerCase()} ${kind} latency by node`} period={period} curves={curves((all) => all[`${kind}${percentile}Seconds`])} format={time} />
  );
  return (
    <div class="charts">
      <Chart title="Throughput by node" period={period} curves={curves(throughputOf)} format={rate} />
      {latency('read')}
      {latency('write')}
    </div>
  );
}

/** Reads and writes per second. */
export const throughputOf = ({ readsPerSecond, writesPerSecond }: Operations): Values =>
  readsPerSecond.map((reads, step) => (reads === null ? null : reads + (writesPerSecond[step] ?? 0)));
