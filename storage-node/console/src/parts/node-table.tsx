// The list of nodes.

import { Link } from 'wouter-preact';

import type { Schemas } from '../api/client';
import { bytes, count, decimal, rate, time } from '../format';
import { MIN_DELAY_SECONDS } from '../top/findings';
import { type Column, DataTable } from './data-table';
import { DiskUsage, nodePath } from './view';

type Node = Schemas['Node'];
type Load = Schemas['TopNode'];
type Row = Node & { load: Load | undefined };

/** With less, a node has no processor time to spare. */
const MIN_FREE_CORES = 0.1;

/** Unreachable nodes come first, then those that do not serve. */
const urgency = ({ alive, state }: Node) => (alive ? (state === 'serving' ? 'c' : 'b') : 'a');

/** The load of a node is known only from a current report. */
export const ifReported = (node: Node, text: string) => (node.alive && node.hasReport ? text : '–');

export function NodeStatus({ node }: { node: Node }) {
  if (!node.alive) return <span class="bad">✖ Unreachable for {time(Math.round(node.lastHeartbeatSecondsAgo))}</span>;
  if (node.state === 'serving') return <span class="good">● Serving</span>;
  return (
    <span>
      ◐ {node.state === 'draining' ? `Draining, ${count(node.replicas, 'replica')} left` : node.state}
    </span>
  );
}

export function ProcessorUsage({ load: { processorUsedCores, processorFreeCores, processorDelaySeconds } }: { load: Load }) {
  // A machine that is fully used does no harm until tasks wait.
  const style = processorDelaySeconds >= MIN_DELAY_SECONDS ? 'severity warning' : '';
  return (
    <>
      {decimal(processorUsedCores)} used,{' '}
      {processorFreeCores < MIN_FREE_CORES ? <span class={style}>none free</span> : `${decimal(processorFreeCores)} free`}
    </>
  );
}

const COLUMNS: Column<Row>[] = [
  { name: 'Node', value: ({ name }) => name, cell: ({ name }) => <Link href={nodePath(name)}>{name}</Link> },
  { name: 'Status', value: (node) => `${urgency(node)} ${node.alive ? node.state : 'unreachable'}`, cell: (node) => <NodeStatus node={node} /> },
  { name: 'Requests', kind: 'number', value: ({ load }) => load?.callsPerSecond, cell: ({ load }) => (load ? rate(load.callsPerSecond) : '–') },
  { name: 'Processor (cores)', kind: 'number', value: ({ load }) => load?.processorUsedCores, cell: ({ load }) => (load ? <ProcessorUsage load={load} /> : '–') },
  { name: 'Leaders', kind: 'number', value: ({ leaders }) => leaders, cell: (node) => ifReported(node, String(node.leaders)) },
  { name: 'Replicas', kind: 'number', value: ({ replicas }) => replicas, cell: (node) => node.replicas },
  { name: 'Lag (entries)', kind: 'number', value: (node) => node.entriesBehind, cell: (node) => ifReported(node, node.entriesBehind.toLocaleString('en')) },
  { name: 'Disk', value: (node) => node.diskFreeBytes, cell: (node) => <DiskUsage free={node.diskFreeBytes} total={node.diskTotalBytes} /> },
  { name: 'Memory', kind: 'number', value: (node) => node.memoryBytes, cell: (node) => ifReported(node, bytes(node.memoryBytes)) },
  { name: 'Uptime', kind: 'number', value: (node) => node.uptimeSeconds, cell: (node) => ifReported(node, time(node.uptimeSeconds)) },
  { name: 'Version', value: ({ version }) => version, cell: ({ version }) => version || '–' },
  { name: 'Zone', value: ({ zone }) => zone, cell: ({ zone }) => zone || '–' },
];

export function NodeTable({ nodes, top }: { nodes: Node[]; top: Schemas['Top'] | undefined }) {
  const loads = new Map(top?.nodes.map((load) => [load.name, load]));
  const rows = nodes.map((node) => ({ ...node, load: node.alive ? loads.get(node.name) : undefined }));
  return <DataTable label="Nodes" rows={rows} columns={COLUMNS} id={({ id }) => id} order="Status" />;
}
