import { Connections } from './connections.js';
import type { Lock } from './lock.js';
import type { Settings } from './options.js';
import { PartitionMap } from './partition-map.js';
import { Sequences } from './sequence.js';

/** What all calls of one client share. */
export class Core {
  readonly connections: Connections;
  readonly map: PartitionMap;
  readonly sequences = new Sequences();
  /** The locks that are held. */
  readonly locks = new Set<Lock>();

  constructor(readonly settings: Settings) {
    this.connections = new Connections(settings);
    this.map = new PartitionMap(this.connections);
  }

  /** The leader of a key. Undefined if it is unknown or did not respond recently. */
  leaderOf(table: string, key: Buffer): string | undefined {
    const leader = this.map.leaderOf(table, key);
    return leader !== undefined && this.connections.isSuspect(leader) ? undefined : leader;
  }

  /** Any node except `avoid`. Nodes that did not respond recently are the last choice. */
  anyNode(avoid?: string): string {
    const isSuspect = (address: string) => this.connections.isSuspect(address);
    let all = this.map.addresses;
    // The nodes' own addresses may be unreachable from here, unlike the given endpoints.
    if (all.every(isSuspect)) all = [...all, ...this.settings.endpoints];
    const preferred = all.filter((address) => address !== avoid && !isSuspect(address));
    const candidates = preferred.length > 0 ? preferred : all;
    return candidates[Math.floor(Math.random() * candidates.length)]!;
  }

  /** Refreshes the partition map if it is old. Returns what the call must wait for. */
  refreshMap(): Promise<void> | undefined {
    return this.settings.useMap ? this.map.refresh(() => this.anyNode()) : undefined;
  }
}
