// The partitions of the cluster or of one table: their load over time, and a list with the unhealthy ones first.

import { useEffect, useRef, useState } from 'preact/hooks';
import { Link, useSearchParams } from 'wouter-preact';

import type { Schemas } from '../api/client';
import { bytes, rate } from '../format';
import { get, useLive } from '../live';
import { useStatus } from './cluster';
import { type Column, Grid, MAX_RENDERED, useTableView } from './data-table';
import { HeatMap, loadOf, nameOf } from './heat-map';
import { ChartOptions, MissingNodes, useRange } from './metrics';
import { Loaded, nodePath } from './view';

/** Changes of the partitions are fetched at once. */
const LIST_INTERVAL_MS = 30_000;
/** Scrolling fetches another page after this number of rows. */
const PAGE_STEP = 25;
const HEAT_INTERVAL_MS = 60_000;
const MAX_HOT = 256;

interface Row {
  partition: Schemas['Partition'];
  /** Operations per second in the last minute; undefined if the partition is not among the busiest. */
  load: number | undefined;
}

const COLUMNS: Column<Row>[] = [
  { name: 'Partition', cell: ({ partition }) => nameOf(partition) },
  { name: 'Status', cell: ({ partition }) => <Health partition={partition} /> },
  { name: 'Load', kind: 'number', cell: ({ load }) => (load === undefined ? '–' : rate(load)) },
  { name: 'Size', kind: 'number', cell: ({ partition }) => bytes(partition.approximateBytes) },
  {
    name: 'Leader',
    cell: ({ partition: { leader } }) => (leader ? <Link href={nodePath(leader.name)}>{leader.name}</Link> : <span class="bad">No leader</span>),
  },
  { name: 'Replicas', cell: ({ partition }) => replicasOf(partition) },
  { name: 'Buckets', kind: 'number', cell: ({ partition }) => `${partition.firstBucket}–${partition.lastBucket}` },
];

/** A partition with a leader still serves. */
function Health({ partition: { problem, leader } }: { partition: Schemas['Partition'] }) {
  if (!problem) return <span class="good">● Healthy</span>;
  return leader ? <span class="severity warning">▲ {problem}</span> : <span class="bad">✖ {problem}</span>;
}

const replicasOf = ({ replicas }: Schemas['Partition']) => replicas.map(({ node, voter }) => node.name + (voter ? '' : ' (learner)')).join(', ');

export function PartitionList({ table }: { table?: string }) {
  const [, setParams] = useSearchParams();
  const { range, step, period } = useRange();
  const of = table === undefined ? {} : { table };
  // A heat map has no room for steps of ten seconds.
  const query = () => ({ ...of, ...period(), step: String(Math.max(60, step)), limit: MAX_HOT });
  const hot = useLive(() => get('/api/v1/cluster/hot-partitions', { query: query() }), `hot ${table} ${range}`, HEAT_INTERVAL_MS);
  const choose = (partition: string) => setParams((before) => ({ ...Object.fromEntries(before), filter: partition }), { replace: true });
  return (
    <>
      <ChartOptions hasLatency={false} />
      <Loaded live={hot}>
        {(value) => (
          <>
            <MissingNodes names={value.axis.missingNodes} />
            {value.partitions.length > 0 ? <HeatMap hot={value} choose={choose} /> : <p class="quiet">No operations in this time</p>}
          </>
        )}
      </Loaded>
      <PartitionTable key={table} of={of} hot={hot.value} />
    </>
  );
}

/** The node sorts and filters, and sends only the rows around the visible ones. */
function PartitionTable({ of, hot }: { of: { table?: string }; hot: Schemas['HotPartitions'] | undefined }) {
  const view = useTableView('-Status');
  // The last page stays until the next one arrives. Otherwise the list would lose its focus and position.
  const [last, setLast] = useState<Schemas['Partitions'] & { offset: number }>();
  const { first } = view.rangeOf(last?.matching ?? 0);
  const query = { ...of, filter: view.filter, sort: view.sort.toLowerCase(), offset: first - (first % PAGE_STEP), limit: MAX_RENDERED };
  const fetchPage = async () => ({ ...(await get('/api/v1/cluster/partitions', { query })), offset: query.offset });
  const page = useLive(fetchPage, `partitions ${JSON.stringify(query)}`, LIST_INTERVAL_MS);
  useClusterChanges(() => void page.refresh());
  useEffect(() => setLast((before) => page.value ?? before), [page.value]);
  return (
    <Loaded live={last ? { value: last, ...page } : page}>
      {({ partitions, ...part }) => (
        <Grid label="Partitions" rows={withLoad(partitions, hot)} columns={COLUMNS} id={({ partition }) => partition.id} view={view} isRemote {...part} />
      )}
    </Loaded>
  );
}

/** Calls back when partitions were changed, or have become healthy or unhealthy. */
function useClusterChanges(changed: () => void) {
  const status = useStatus().value;
  const state = status && JSON.stringify([status.mapRevision, status.partitionsWithoutLeader, status.unhealthyPartitions]);
  const previous = useRef(state);
  useEffect(() => {
    if (previous.current && previous.current !== state) changed();
    previous.current = state;
  }, [state]);
}

/** Adds the current load. */
function withLoad(partitions: Schemas['Partition'][], hot: Schemas['HotPartitions'] | undefined): Row[] {
  const loads = new Map(hot?.partitions.map((partition) => [partition.id, loadOf(partition, hot.axis, hot.axis.times.length - 1) ?? undefined]));
  return partitions.map((partition) => ({ partition, load: loads.get(partition.id) }));
}
