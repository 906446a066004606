// The last slow operations, of all nodes or of one node or table.

import { Link } from 'wouter-preact';

import type { Schemas } from '../api/client';
import { formatKey, keyOf } from '../api/items';
import { bytes, clock, shorten, time } from '../format';
import { useGet } from '../live';
import { type Column, DataTable } from './data-table';
import { MissingNodes } from './metrics';
import { Loaded, nodePath, tablePath } from './view';

type Operation = Schemas['SlowOperation'];

/** The key; empty if the user may not read it. */
const nameOf = (operation: Operation) => (operation.key == null && operation.key64 == null ? '' : formatKey(keyOf(operation)));
const commandOf = ({ command, operation }: Operation) => command?.toUpperCase() ?? operation;
const clientOf = ({ user, clientName, clientAddress }: Operation) => [user, clientName, clientAddress].filter(Boolean).join(' ');
/** The node that led the partition; null if several partitions were involved. */
const leaderOf = ({ node, forwardedTo, attempts }: Operation) => (attempts == null ? null : (forwardedTo ?? node));

const COLUMNS: Column<Operation>[] = [
  { name: 'Time', value: ({ time }) => time, cell: (operation) => clock(operation.time) },
  { name: 'Took', kind: 'number', value: ({ seconds }) => seconds, cell: ({ seconds }) => <strong>{time(seconds)}</strong> },
  { name: 'Table', value: ({ table }) => table, cell: ({ table }) => <Link href={tablePath(table)}>{table}</Link> },
  {
    name: 'Operation',
    value: commandOf,
    cell: (operation) => (
      <>
        {commandOf(operation)} {operation.script && <code title={operation.script}>{operation.script.slice(0, 8)}</code>}
      </>
    ),
  },
  { name: 'Key', kind: 'text', value: nameOf, cell: (operation) => <code title={nameOf(operation)}>{shorten(nameOf(operation), 40) || '–'}</code> },
  { name: 'Client', kind: 'text', value: clientOf, cell: (operation) => <span title={clientOf(operation)}>{shorten(clientOf(operation), 40) || '–'}</span> },
  // The rest of the time, the leader processed the operation.
  {
    name: 'Leader wait',
    kind: 'number',
    value: ({ waitedSeconds }) => waitedSeconds,
    cell: ({ waitedSeconds }) => (waitedSeconds == null ? '–' : time(waitedSeconds)),
  },
  { name: 'Attempts', kind: 'number', value: ({ attempts }) => attempts, cell: ({ attempts }) => attempts ?? '–' },
  { name: 'Outcome', value: ({ outcome }) => outcome, cell: ({ outcome }) => <span class={outcome === 'done' ? '' : 'bad'}>{outcome}</span> },
  {
    name: 'Leader',
    kind: 'name',
    value: leaderOf,
    cell: (operation) => {
      const leader = leaderOf(operation);
      return leader === null ? '–' : <Link href={nodePath(leader)}>{leader}</Link>;
    },
  },
  { name: 'Received by', kind: 'name', value: ({ node }) => node, cell: ({ node }) => node },
  { name: 'Request', kind: 'number', value: ({ requestBytes }) => requestBytes, cell: ({ requestBytes }) => bytes(requestBytes) },
];

export function SlowOperations(of: { table?: string; node?: string }) {
  const limit = of.table || of.node ? 100 : 1_000;
  const live = useGet('/api/v1/cluster/slow-operations', { query: { ...of, limit } }, 5_000);
  return (
    <Loaded live={live}>
      {({ operations, missingNodes }) => (
        <>
          <MissingNodes names={missingNodes} />
          <DataTable
            label="Slow operations"
            rows={operations}
            columns={COLUMNS}
            id={(operation) => `${operation.node} ${operation.time} ${operation.seconds} ${nameOf(operation)}`}
            prefix="slow-"
            empty="No slow operations since the start of the nodes"
          />
        </>
      )}
    </Loaded>
  );
}
