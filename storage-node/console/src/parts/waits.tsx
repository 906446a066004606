// Where requests wait on each node, beside the delays of its disk and its processors.

import { Link } from 'wouter-preact';

import type { Schemas } from '../api/client';
import { decimal, rate, time } from '../format';
import type { Finding } from '../top/findings';
import { waitingOn } from '../top/rows';
import { type Column, DataTable } from './data-table';
import { ProcessorUsage } from './node-table';
import { nodePath } from './view';

type Node = Schemas['TopNode'];
type Wait = Schemas['TopWait'];

/** A cause keeps its colour when others come and go. */
const COLOURS: Record<string, string> = { processor: 'node-0', disk: 'writes', replication: 'reads', execution: 'node-1', election: 'node-2' };
/** There are more limits than colours, so those that are shown take them in order. */
const LIMIT_COLOURS = ['failed', 'node-5', 'node-7', 'node-3', 'node-9'];

const STATES: Record<string, string> = {
  busy: 'The node has much to do, and sends fewer heartbeats.',
  slow_reads: 'Some reads need the disk, so requests prefetch their keys.',
  starved: 'A timer was 100 ms late, so other nodes wait longer before they replace its leaders.',
  overloaded: 'The node rejects gRPC calls that would miss their deadline.',
  compactions_behind: 'RocksDB receives more than it can compact, so large writes slow down.',
};
/** Healthy nodes often have these states. */
const NORMAL_STATES = ['busy', 'slow_reads'];

export function Waits({ nodes, findings }: { nodes: Node[]; findings: Finding[] }) {
  // Less than one waiting request must not fill the bar.
  const max = Math.max(1, ...nodes.map((node) => waitingOn(node)));
  const byCause = new Map(nodes.flatMap(({ waits }) => waits).map((wait) => [wait.cause, wait]));
  const causes = [...byCause.values()].toSorted((one, other) => one.cause.localeCompare(other.cause));
  const limits = causes.filter(({ isLimit }) => isLimit).map(({ cause }) => cause);
  const colourOf = ({ cause }: Wait) => `var(--chart-${COLOURS[cause] ?? LIMIT_COLOURS[limits.indexOf(cause)] ?? 'text'})`;
  const states = [...new Set(nodes.flatMap(({ states }) => states))].toSorted();
  const columns: Column<Node>[] = [
    { name: 'Node', value: ({ name }) => name, cell: (node) => <Name node={node} findings={findings} /> },
    { name: 'Waiting requests', value: (node) => waitingOn(node), cell: ({ waits }) => <Causes waits={waits} max={max} colourOf={colourOf} /> },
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
        {states.map((state) => (
          <li key={state}>
            <strong>{state}</strong> ({NORMAL_STATES.includes(state) ? 'normal state' : 'state'}): {STATES[state]}
          </li>
        ))}
      </ul>
    </>
  );
}

function Name({ node: { name, states }, findings }: { node: Node; findings: Finding[] }) {
  const labels = findings.flatMap(({ node }) => (node?.name === name ? node.label : []));
  return (
    <>
      <Link href={nodePath(name)}>{name}</Link>
      {[...labels, ...states].map((text) =>
        NORMAL_STATES.includes(text) ? (
          <small key={text}>{text}</small>
        ) : (
          <small key={text} class="severity warning">
            ▲ {text}
          </small>
        ),
      )}
    </>
  );
}

function Causes({ waits, max, colourOf }: { waits: Wait[]; max: number; colourOf: (wait: Wait) => string }) {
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
