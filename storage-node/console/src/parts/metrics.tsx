// Throughput, latency and errors of the cluster, a node or a table, over a time range that the URL keeps.

import { useMemo } from 'preact/hooks';
import { useSearchParams } from 'wouter-preact';

import type { Schemas } from '../api/client';
import { rate, time } from '../format';
import { useGet } from '../live';
import { Chart, type Mark } from './chart';
import { messageOf } from './events';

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

type Range = keyof typeof RANGES;
type Percentile = (typeof PERCENTILES)[number];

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

/** The events of the cluster, as marks for charts. Changes of tables and users are too frequent for that. */
export function useMarks(): Mark[] {
  const { value } = useGet('/api/v1/cluster/events', { query: { limit: 200 } }, METRICS_INTERVAL_MS);
  const isMark = ({ kind }: Schemas['ClusterEvent']) => kind !== 'table' && kind !== 'user';
  return useMemo(() => (value?.events ?? []).filter(isMark).map((event) => ({ at: event.began, text: messageOf(event) })), [value]);
}

export function MissingNodes({ names }: { names: string[] }) {
  return names.length > 0 ? <p class="notice">Without {names.join(', ')}, which did not respond in time.</p> : null;
}

/** The number of steps before the first metrics. A new cluster would have nearly empty charts. */
export const stepsWithoutMetrics = ({ readsPerSecond }: Schemas['OperationSeries']) =>
  Math.max(0, readsPerSecond.findIndex((value) => value !== null));

export function OperationCharts({ axis, operations }: { axis: Schemas['TimeAxis']; operations: Schemas['OperationSeries'] }) {
  const marks = useMarks();
  const percentile = usePercentile();
  const { times, missingNodes } = axis;
  const skipped = stepsWithoutMetrics(operations);
  const [reads, writes] = [operations[`read${percentile}Seconds`], operations[`write${percentile}Seconds`]];
  const { readsPerSecond, writesPerSecond, failedPerSecond } = operations;
  if (readsPerSecond.every((value) => value === null)) return <p class="quiet">Collecting metrics…</p>;
  return (
    <>
      <MissingNodes names={missingNodes} />
      <div class="charts">
        <Chart
          title={`Throughput: ${latest(readsPerSecond, rate)} reads, ${latest(writesPerSecond, rate)} writes`}
          times={times}
          skipped={skipped}
          curves={readsAndWrites(readsPerSecond, writesPerSecond)}
          marks={marks}
          format={rate}
        />
        <Chart
          title={`${percentile.toLowerCase()} latency: reads ${latest(reads, time)}, writes ${latest(writes, time)}`}
          times={times}
          skipped={skipped}
          curves={readsAndWrites(reads, writes)}
          marks={marks}
          format={time}
        />
        <Chart
          title={`Errors: ${latest(failedPerSecond, rate)}`}
          times={times}
          skipped={skipped}
          curves={[{ name: 'failed', values: failedPerSecond, colour: 'failed' }]}
          marks={marks}
          format={rate}
        />
      </div>
    </>
  );
}

type Values = (number | null)[];

const readsAndWrites = (reads: Values, writes: Values) => [
  { name: 'reads', values: reads, colour: 'reads' },
  { name: 'writes', values: writes, colour: 'writes' },
];

/** The newest value as text. */
export function latest(values: Values, format: (value: number) => string): string {
  const value = values.at(-1);
  return value == null ? '–' : format(value);
}
