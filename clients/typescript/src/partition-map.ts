import type { Connections } from './connections.js';
import { type MapResponse, methods } from './messages.js';
import { AttemptFailure } from './retry.js';
import { SLOTS, slot } from './slot.js';

/** After this time a call refreshes the map. */
const MAX_AGE_MS = 30_000;
/** How long a refresh may delay a call. */
export const REFRESH_TIMEOUT_MS = 1_000;

/**
 * The partition map: the leader of each key. It only makes calls faster, because every node forwards
 * requests. So it may be out of date, and a failed refresh is ignored.
 */
export class PartitionMap {
  /** The addresses of all nodes. */
  addresses: readonly string[] = [];
  /** For each table, the address of the leader of each bucket. */
  private leaders = new Map<string, (string | undefined)[]>();
  private refreshedAt = -Infinity;
  private refreshing: Promise<void> | undefined;

  constructor(private readonly connections: Connections) {}

  leaderOf(table: string, key: Buffer): string | undefined {
    const leaders = this.leaders.get(table);
    return leaders?.[Math.floor((slot(key) * leaders.length) / SLOTS)];
  }

  /** The map may be wrong, so the next call refreshes it. */
  expire() {
    this.refreshedAt = -Infinity;
  }

  /** Refreshes the map if it is old. Returns what the call must wait for. */
  refresh(chooseNode: () => string): Promise<void> | undefined {
    if (performance.now() - this.refreshedAt < MAX_AGE_MS) return undefined;
    this.refreshing ??= this.fetch(chooseNode())
      .catch(() => {})
      .finally(() => {
        this.refreshedAt = performance.now();
        this.refreshing = undefined;
      });
    return this.leaders.size > 0 ? undefined : this.refreshing;
  }

  private async fetch(node: string) {
    const connection = await this.connections.get(node);
    if (connection instanceof AttemptFailure) return;
    const stream = connection.stream(methods.map, {}, undefined);
    const map = await stream.next(REFRESH_TIMEOUT_MS);
    stream.cancel();
    if (map instanceof AttemptFailure) {
      if (map.isWithoutResult) this.connections.suspect(node);
    } else if (map) {
      this.learn(map);
    }
  }

  private learn({ nodes, tables, partitions }: MapResponse) {
    const addresses = new Map<string, string>();
    for (const { node, state, addresses: own } of nodes) {
      if (state !== 'NODE_STATE_REMOVED' && own?.grpc) addresses.set(node.toString('hex'), own.grpc);
    }
    this.addresses = [...addresses.values()];
    this.leaders = new Map(tables.map(({ name, buckets }) => [name, new Array<string | undefined>(buckets)]));
    const names = new Map(tables.map(({ table, name }) => [table, name]));
    // If two partitions claim a bucket, the one with the higher epoch owns it: the other one was split.
    for (const partition of partitions.sort((a, b) => Number(a.epoch) - Number(b.epoch))) {
      const leaders = this.leaders.get(names.get(partition.table) ?? '');
      leaders?.fill(
        addresses.get(partition.leader.toString('hex')),
        partition.first_bucket,
        partition.last_bucket + 1,
      );
    }
  }
}
