// The main figures of the cluster: its nodes, its capacity and its partitions.

import type { ComponentChildren } from 'preact';
import { Link } from 'wouter-preact';

import type { Schemas } from '../api/client';
import { bytes, count } from '../format';
import { Facts } from './view';

export function Summary({ status }: { status: Schemas['Status'] }) {
  const { nodes, partitions, partitionsUnderReplicated, partitionsWithoutLeader } = status;
  const live = nodes.filter(({ alive }) => alive);
  const measured = live.filter(({ hasReport }) => hasReport);
  const sum = (field: 'diskUsedBytes' | 'diskFreeBytes' | 'diskTotalBytes') =>
    measured.length > 0 ? bytes(measured.reduce((total, node) => total + node[field], 0)) : '–';
  const isPartial = measured.length > 0 && measured.length < nodes.length;
  return (
    <div class="cards">
      <Card
        title="Node status"
        to="/nodes"
        facts={{
          Live: `${live.length} of ${nodes.length}`,
          Unreachable: <Alarm number={nodes.length - live.length} colour="bad" />,
          Draining: nodes.filter(({ state }) => state === 'draining').length,
        }}
      />
      <Card
        title={isPartial ? `Capacity of ${count(measured.length, 'node')}` : 'Capacity'}
        to="/nodes?sort=Disk"
        facts={{ Data: sum('diskUsedBytes'), Free: sum('diskFreeBytes'), Total: sum('diskTotalBytes') }}
      />
      <Card
        title="Replication"
        to="/partitions"
        facts={{
          Partitions: partitions.toLocaleString('en'),
          'Under-replicated': <Alarm number={partitionsUnderReplicated} colour="severity warning" />,
          'No leader': <Alarm number={partitionsWithoutLeader} colour="bad" />,
        }}
      />
    </div>
  );
}

function Card({ title, to, facts }: { title: string; to: string; facts: Record<string, ComponentChildren> }) {
  return (
    <section class="card" aria-label={title}>
      <h2>
        <Link href={to}>{title}</Link>
      </h2>
      <Facts facts={facts} />
    </section>
  );
}

/** A number that should be zero. */
function Alarm({ number, colour }: { number: number; colour: string }) {
  return <span class={number > 0 ? colour : ''}>{number.toLocaleString('en')}</span>;
}
