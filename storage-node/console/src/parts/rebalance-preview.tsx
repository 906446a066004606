// The effect of a rebalance plan: current and planned replicas and leaders of each node.

import type { Schemas } from '../api/client';
import { type Column, DataTable } from './data-table';

type Node = Schemas['Node'];
type Change = Schemas['PlannedChange'];

interface Load {
  replicas: number;
  leaders: number;
}

interface NodeLoad {
  node: Node;
  now: Load;
  planned: Load;
}

/** The load of each node now and after all moves. */
function loads(nodes: Node[], changes: Change[]): NodeLoad[] {
  const all = nodes.map((node) => {
    const now: Load = { replicas: node.replicas, leaders: node.leaders };
    return { node, now, planned: { ...now } };
  });
  const planned = new Map(all.map((load) => [load.node.id, load.planned]));
  for (const { kind, from, to } of changes) {
    const count = kind === 'replica' ? 'replicas' : 'leaders';
    const source = from && planned.get(from.id);
    const destination = to && planned.get(to.id);
    if (source) source[count] -= 1;
    if (destination) destination[count] += 1;
  }
  return all;
}

export function RebalancePreview({ nodes, changes }: { nodes: Node[]; changes: Change[] }) {
  const all = loads(nodes, changes);
  const column = (name: string, count: keyof Load): Column<NodeLoad> => {
    const max = Math.max(1, ...all.flatMap(({ now, planned }) => [now[count], planned[count]]));
    return {
      name: `${name} (now → planned)`,
      value: ({ now }) => now[count],
      cell: ({ now, planned }) => <Bars now={now[count]} planned={planned[count]} max={max} />,
    };
  };
  // Leaders are balanced after the replicas have moved, so a plan may have no changes of leaders.
  const hasLeaderChanges = changes.some((change) => change.kind === 'leadership');
  const columns: Column<NodeLoad>[] = [
    { name: 'Node', value: ({ node }) => node.name, cell: ({ node }) => node.name },
    column('Replicas', 'replicas'),
    ...(hasLeaderChanges ? [column('Leaders', 'leaders')] : []),
  ];
  return <DataTable label="Planned load" rows={all} columns={columns} id={({ node }) => node.id} prefix="plan-" />;
}

/** Two bars, one above the other. All nodes have the same scale. */
function Bars({ now, planned, max }: { now: number; planned: number; max: number }) {
  const width = (number: number) => `${(100 * number) / max}%`;
  return (
    <div class="bars">
      <svg aria-hidden="true">
        <rect class="now" width={width(now)} height="7" />
        <rect class="planned" y="9" width={width(planned)} height="7" />
      </svg>
      <span>{now === planned ? now : `${now} → ${planned}`}</span>
    </div>
  );
}
