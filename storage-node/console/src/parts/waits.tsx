// Where requests wait on each node, beside the delays of its disk and its processors.

import { Link } from 'wouter-preact';

import type { Schemas } from '../api/client';
import { decimal, rate, time } from '../format';
import { waitingOn } from '../top/rows';
import { type Column, DataTable } from './data-table';
import { ProcessorUsage } from './node-table';
import { nodePath } from './view';

type Node = Schemas['TopNode'];
type Wait = Schemas['TopWait'];

/** A cause keeps its colour when others come and go. All limits have the same one. */
const COLOURS: Record<string, string> = { processor: 'node-0', disk: 'writes', replication: 'reads', execution: 'node-1', election: 'node-2' };

const colourOf = ({ cause, isLimit }: Wait) => `var(--chart-${isLimit ? 'failed' : (COLOURS[cause] ?? 'text')})`;

export function Waits({ nodes, suspects }: { nodes: Node[]; suspects: (string | undefined)[] }) {
  // Less than one waiting request must not fill the bar.
  const max = Math.max(1, ...nodes.map((node) => waitingOn(node)));
  const byCause = new Map(nodes.flatMap(({ waits }) => waits).map((wait) => [wait.cause, wait]));
  const causes = [...byCause.values()].toSorted((one, other) => one.cause.localeCompare(other.cause));
  const columns: Column<Node>[] = [
    { name: 'Node', value: ({ name }) => name, cell: (node) => <Name node={node} isSuspect={suspects.includes(node.name)} /> },
    { name: 'Waiting requests', value: (node) => waitingOn(node), cell: ({ waits }) => <Causes waits={waits} max={max} /> },
    { name: 'Disk sync', kind: 'number', value: (node) => node.syncSeconds, cell: ({ syncSeconds }) => (syncSeconds == null ? '–' : time(syncSeconds)) },
    { name: 'Processor delay', kind: 'number', value: (node) => node.processorDelaySeconds, cell: (node) => time(node.processorDelaySeconds) },
    { name: 'Processor (cores)', kind: 'number', value: (node) => node.processorUsedCores, cell: (node) => <ProcessorUsage load={node} /> },
    { name: 'Requests', kind: 'number', value: (node) => node.callsPerSecond, cell: (node) => rate(node.callsPerSecond) },
  ];
  return (
    <>
      <DataTable label="Where requests wait" rows={nodes} columns={columns} id={({ name }) => name} order="-Waiting requests" prefix="node-" />
      <ul class="legend of-causes">
        {causes.map((wait) => (
          <li key={wait.cause}>
            <i style={{ background: colourOf(wait) }} /> <strong>{wait.cause}</strong>
            {wait.isLimit && ' (limit)'}: {wait.description}
          </li>
        ))}
      </ul>
    </>
  );
}

function Name({ node: { name, states }, isSuspect }: { node: Node; isSuspect: boolean }) {
  return (
    <>
      <Link href={nodePath(name)}>{name}</Link> {(isSuspect || states.length > 0) && <span class="severity warning">▲ {states.join(', ') || 'slow'}</span>}
    </>
  );
}

function Causes({ waits, max }: { waits: Wait[]; max: number }) {
  const sorted = waits.toSorted((one, other) => other.requests - one.requests);
  const waiting = sorted.filter(({ requests }) => decimal(requests) !== '0');
  const rejecting = sorted.filter(({ rejectionsPerSecond }) => rejectionsPerSecond > 0);
  return (
    <div class="causes">
      <span class="bar">
        {waiting.map((wait) => (
          <i key={wait.cause} style={{ width: `${(100 * wait.requests) / max}%`, background: colourOf(wait) }} />
        ))}
      </span>
      <span>{waiting.map(({ cause, requests }) => `${cause}\u00a0${decimal(requests)}`).join(', ') || 'None'}</span>
      {rejecting.map(({ cause, rejectionsPerSecond }) => (
        <span key={cause} class="bad">
          {cause} rejects {rate(rejectionsPerSecond)}
        </span>
      ))}
    </div>
  );
}
