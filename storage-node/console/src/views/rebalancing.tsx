// The rebalance plan, and the moves of replicas and leaders between nodes.

import { useState } from 'preact/hooks';
import { Link } from 'wouter-preact';

import { api, type Schemas, unwrap } from '../api/client';
import { bytes, count, time } from '../format';
import { useGet } from '../live';
import { Allowed, useStatus } from '../parts/cluster';
import { ConfirmButton } from '../parts/confirm';
import { type Column, DataTable } from '../parts/data-table';
import { RebalancePreview } from '../parts/rebalance-preview';
import { SettingDialog } from '../parts/setting-dialog';
import { Loaded, nodePath, Title } from '../parts/view';

type Move = Schemas['Move'];

const ENDED_STAGES = ['done', 'failed', 'cancelled'];
const isActive = ({ stage }: Move) => !ENDED_STAGES.includes(stage);

export function Rebalancing() {
  const plan = useGet('/api/v1/cluster/rebalance', {}, 5_000);
  const moves = useGet('/api/v1/cluster/moves', {}, 2_000);
  const status = useStatus().value;
  const nodes = status?.nodes ?? [];
  const draining = nodes.filter(({ state }) => state === 'draining');
  const unreachable = nodes.filter(({ alive }) => !alive);
  const apply = async (mapRevision: number) => {
    await unwrap(api.POST('/api/v1/cluster/rebalance', { params: { query: { mapRevision } } }));
    await Promise.all([plan.refresh(), moves.refresh()]);
  };
  return (
    <>
      <Title text="Rebalancing" />
      {unreachable.map(({ id, name }) => (
        <p key={id} class="notice warning">
          <Link href={nodePath(name)}>{name}</Link> is unreachable.
        </p>
      ))}
      {draining.map(({ id, name, replicas }) => (
        <p key={id} class="notice">
          <Link href={nodePath(name)}>{name}</Link> is being drained: {count(replicas, 'replica')} left.
        </p>
      ))}
      <Loaded live={plan}>
        {({ balanced, moves: lines, changes, mapRevision }) =>
          balanced && unreachable.length > 0 ? (
            <p>No moves are planned.</p>
          ) : balanced ? (
            <>
              <p class="notice healthy">The cluster is balanced.</p>
              {status?.idleNodes && <p class="notice">{status.idleNodes}.</p>}
            </>
          ) : lines.length === 0 ? (
            <p class="notice">Partitions are being moved, split or merged. Further moves may follow.</p>
          ) : (
            <>
              <p>{count(lines.length, 'move')} would balance the cluster:</p>
              <RebalancePreview nodes={nodes} changes={changes} />
              <details>
                <summary>Show the moves</summary>
                <ol>
                  {lines.map((line) => (
                    <li key={line}>{line}</li>
                  ))}
                </ol>
              </details>
              <Allowed right="admin">
                <ConfirmButton name="Start rebalancing" title="Rebalance the cluster?" action={() => apply(mapRevision)}>
                  <p>
                    {count(lines.length, 'move')}, a few at a time. All data stays available for reads and writes. You can cancel each move, and close
                    this page.
                  </p>
                </ConfirmButton>
              </Allowed>
            </>
          )
        }
      </Loaded>
      <h2>Moves</h2>
      <TransferLimit />
      <Loaded live={moves}>{({ moves: all }) => <Moves moves={all} changed={moves.refresh} />}</Loaded>
    </>
  );
}

/** The rate limit for snapshot transfers, which bounds the load that moves cause. */
function TransferLimit() {
  const live = useGet('/api/v1/cluster/settings', {}, 30_000);
  const [open, setOpen] = useState(false);
  const setting = live.value?.settings.find(({ name }) => name === 'snapshot_bytes_per_second');
  if (!live.value || !setting) return null;
  const limit = setting.value ?? setting.default;
  return (
    <>
      <p>
        Transfer limit: {limit === '0' ? 'none' : `${limit}/s per node`}{' '}
        {setting.declaredIn ? (
          <span class="quiet">Managed in {setting.declaredIn}</span>
        ) : (
          <Allowed right="admin">
            <button type="button" onClick={() => setOpen(true)}>
              Change limit
            </button>
          </Allowed>
        )}
      </p>
      {open && <SettingDialog setting={setting} version={live.value.version} changed={live.refresh} close={() => setOpen(false)} />}
    </>
  );
}

function progress({ stage, snapshotTransfer, entriesBehind, detail }: Move): string {
  const name = stage.replace('-', ' ');
  if (snapshotTransfer) {
    const { sentBytes, bytes: all, secondsLeft } = snapshotTransfer;
    return `${name}: ${bytes(sentBytes)} of ${bytes(all)} copied${secondsLeft ? `, ${time(secondsLeft)} left` : ''}`;
  }
  if (entriesBehind > 0) return `${name}: ${count(entriesBehind, 'entry', 'entries')} behind`;
  return detail ? `${name}: ${detail}` : name;
}

function Moves({ moves, changed }: { moves: Move[]; changed: () => Promise<void> }) {
  const cancel = (id: number) => unwrap(api.DELETE('/api/v1/cluster/moves/{id}', { params: { path: { id } } })).then(changed);
  const columns: Column<Move>[] = [
    { name: 'ID', value: ({ id }) => id, cell: ({ id }) => id },
    { name: 'Move', value: ({ description }) => description, cell: ({ description }) => description },
    // Active moves come first.
    { name: 'Progress', value: (move) => `${isActive(move) ? 1 : 2} ${progress(move)}`, cell: progress },
    {
      name: 'Actions',
      cell: (move) =>
        isActive(move) && (
          <Allowed right="admin">
            <ConfirmButton name="Cancel move" dismiss="Back" title={`Cancel move ${move.id}?`} action={() => cancel(move.id)}>
              <p>The partition stays where it is. An incomplete new replica is deleted.</p>
            </ConfirmButton>
          </Allowed>
        ),
    },
  ];
  return <DataTable label="Moves" rows={moves} columns={columns} id={({ id }) => id} empty="No recent moves" />;
}
