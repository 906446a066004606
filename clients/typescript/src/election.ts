import * as check from './arguments.js';
import type { Bytes } from './bytes.js';
import type { Item } from './item.js';
import { serializable } from './json.js';
import type { Lock, LockOptions, TryLockOptions } from './lock.js';
import type { CallOptions } from './options.js';
import { slot } from './slot.js';
import type { Table } from './table.js';

/** The leader of an election. */
export interface Leader {
  /** The value with which it has campaigned. */
  value: Buffer;
  /** The fencing token of its lock. */
  token: bigint;
}

/** An election. The leader is the holder of a lock, and resigns by releasing it. */
export class Election {
  /** @internal */
  constructor(
    private readonly table: Table,
    readonly key: Buffer,
  ) {}

  /** Waits until this client is the leader. `value` tells other clients who that is. */
  async campaign(value: Bytes, options: Omit<LockOptions, 'value'> = {}): Promise<Lock> {
    check.bytes(value, 'value');
    check.campaignOptions(options, 'options');
    return this.table.lock(this.key, { ...options, value });
  }

  /** As `campaign`, but returns null if another client is still the leader after `waitMs`. */
  async tryCampaign(value: Bytes, options: Omit<TryLockOptions, 'value'> = {}): Promise<Lock | null> {
    check.bytes(value, 'value');
    check.tryCampaignOptions(options, 'options');
    return this.table.tryLock(this.key, { ...options, value });
  }

  /** The current leader, or null if there is none. */
  async leader(options: CallOptions = {}): Promise<Leader | null> {
    check.callOptions(options, 'options');
    return leaderOf(await this.table.get(this.key, options));
  }

  /** The current leader or null, and then each change. The deadline applies to each outage. */
  async *observe(options: CallOptions = {}): AsyncGenerator<Leader | null, void, undefined> {
    check.callOptions(options, 'options');
    const { key } = this;
    let leader: Leader | null = null;
    /** The token of the last result. 0: there was no leader. */
    let reported: bigint | undefined;
    let isSynced = false;
    for await (const event of this.table.watch({
      ...options,
      key,
      withItems: true,
      restartIfCompacted: true,
    })) {
      if (event.kind === 'synced') {
        isSynced = true;
      } else if (event.kind === 'restart') {
        [leader, isSynced] = [null, false];
      } else if (event.kind !== 'clear' || (event.firstSlot <= slot(key) && slot(key) <= event.lastSlot)) {
        leader = leaderOf('item' in event ? event.item : null);
      }
      const token = leader?.token ?? 0n;
      if (!isSynced || token === reported) continue;
      reported = token;
      yield leader;
    }
  }
}

function leaderOf(item: Item | null): Leader | null {
  return item && serializable({ value: item.value, token: item.version });
}
