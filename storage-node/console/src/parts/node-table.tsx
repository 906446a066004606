// The list of nodes.

import { Link } from 'wouter-preact';

import type { Schemas } from '../api/client';
import { bytes, count, time } from '../format';
import { type Column, DataTable } from './data-table';
import { DiskUsage, nodePath } from './view';

type Node = Schemas['Node'];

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

const COLUMNS: Column<Node>[] = [
  { name: 'Node', value: ({ name }) => name, cell: ({ name }) => <Link href={nodePath(name)}>{name}</Link> },
  { name: 'Status', value: (node) => `${urgency(node)} ${node.alive ? node.state : 'unreachable'}`, cell: (node) => <NodeStatus node={node} /> },
  { name: 'Leaders', kind: 'number', value: ({ leaders }) => leaders, cell: (node) => ifReported(node, String(node.leaders)) },
  { name: 'Replicas', kind: 'number', value: ({ replicas }) => replicas, cell: (node) => node.replicas },
  { name: 'Lag (entries)', kind: 'number', value: (node) => node.entriesBehind, cell: (node) => ifReported(node, node.entriesBehind.toLocaleString('en')) },
  { name: 'Disk', value: (node) => node.diskFreeBytes, cell: (node) => <DiskUsage free={node.diskFreeBytes} total={node.diskTotalBytes} /> },
  { name: 'Memory', kind: 'number', value: (node) => node.memoryBytes, cell: (node) => ifReported(node, bytes(node.memoryBytes)) },
  { name: 'Uptime', kind: 'number', value: (node) => node.uptimeSeconds, cell: (node) => ifReported(node, time(node.uptimeSeconds)) },
  { name: 'Version', value: ({ version }) => version, cell: ({ version }) => version || '–' },
  { name: 'Zone', value: ({ zone }) => zone, cell: ({ zone }) => zone || '–' },
];

export function NodeTable({ nodes }: { nodes: Node[] }) {
  return <DataTable label="Nodes" rows={nodes} columns={COLUMNS} id={({ id }) => id} order="Status" />;
}
