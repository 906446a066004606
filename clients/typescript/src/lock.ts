// Locks: a key with a TTL, which its holder renews. The rules are in clients/contract/README.md.

import { setTimeout as sleep } from 'node:timers/promises';

import { Attempts, MAX_TIMER_MS } from './attempts.js';
import { type Bytes, toBuffer } from './bytes.js';
import {
  ConditionNotMetError,
  DeadlineExceededError,
  InvalidArgumentError,
  OutcomeUnknownError,
  TrilithError,
  UnavailableError,
} from './errors.js';
import { jsonOf, serializable } from './json.js';
import { type SequenceMessage, methods, unlessEmpty } from './messages.js';
import { conditionError } from './operation.js';
import type { CallOptions } from './options.js';
import { backoffMs } from './retry.js';
import type { Table } from './table.js';

/** It is JSON, because a table may allow nothing else. */
const DEFAULT_VALUE = '{}';
const DEFAULT_TTL_MS = 10_000;
/** A shorter TTL would not outlast the election of another leader. */
const MIN_TTL_MS = 1_000;
/** The maximum time for which a node waits for the deletion of a key. */
const AWAIT_DELETION_MS = 500;

/** The options of a lock. The deadline applies to each request, and the signal cancels only the wait. */
export interface LockOptions extends CallOptions {
  /** How long the lock outlasts a holder that has failed. At least 1 second. Default: 10 seconds. */
  ttlMs?: number;
  /** The value of the key, such as the name of the holder. Default: `{}`. */
  value?: Bytes;
}

export interface TryLockOptions extends LockOptions {
  /** How long to wait while another client holds the lock. Default: 0. */
  waitMs?: number;
}

/**
 * A lock that this client has acquired. It is renewed in the background until it is released or lost. A
 * holder can be paused at any time, so protect writes with `guard`, or with `token` in other systems.
 */
export class Lock {
  private readonly loss = new AbortController();
  /** Aborts when the lock is lost or released, or its client is closed. The reason says which. */
  readonly signal: AbortSignal = this.loss.signal;
  private expiryTimer: NodeJS.Timeout | undefined;
  private isReleased = false;

  /** @internal */
  constructor(
    private readonly table: Table,
    readonly key: Buffer,
    /** The fencing token. Each holder of this key has a higher one than all holders before. */
    readonly token: bigint,
    private readonly ttlMs: number,
    /** When the last successful put or renewal was first sent. */
    private renewedAt: number,
  ) {
    table.core.locks.add(this);
    this.watchExpiry();
    void this.keepRenewing();
  }

  /** Whether the lock is still valid. This reads the clock, so it is right at once after a pause. */
  get held(): boolean {
    if (this.remainingMs <= 0) this.lose('it was not renewed within its TTL');
    return !this.signal.aborted;
  }

  /** The compare for a transaction that must be applied only while this holder has the lock. */
  get guard(): { key: Buffer; version: bigint } {
    return serializable({ key: this.key, version: this.token });
  }

  /** The form for `JSON.stringify`. */
  toJSON(): object {
    return jsonOf({ key: this.key, token: this.token });
  }

  /** Stops the renewal and deletes the key. Returns whether this call has deleted it. */
  async release(options: CallOptions = {}): Promise<boolean> {
    this.lose('it was released');
    if (this.isReleased) return false;
    const { deleted } = await this.table.delete(this.key, { ...options, if: { version: this.token } });
    this.isReleased = true;
    return deleted;
  }

  /** Releases the lock at the end of `await using`. If that fails, the key expires after its TTL. */
  async [Symbol.asyncDispose](): Promise<void> {
    try {
      await this.release();
    } catch (error) {
      if (!(error instanceof TrilithError)) throw error;
    }
  }

  /** @internal */
  lose(why: string) {
    if (this.signal.aborted) return;
    clearTimeout(this.expiryTimer);
    this.table.core.locks.delete(this);
    this.loss.abort(new DOMException(`the lock is lost: ${why}`, 'AbortError'));
  }

  private get remainingMs(): number {
    return this.renewedAt + this.ttlMs - performance.now();
  }

  /** Signals the end of the validity, even while a renewal hangs. */
  private watchExpiry() {
    if (!this.held) return;
    const timeMs = Math.min(Math.ceil(this.remainingMs), MAX_TIMER_MS);
    this.expiryTimer = setTimeout(() => this.watchExpiry(), timeMs).unref();
  }

  private async keepRenewing() {
    const { table, key, token, ttlMs, signal } = this;
    for (let failed = 0; this.held;) {
      const dueMs = failed > 0 ? backoffMs(failed, Math.random()) : this.remainingMs - (2 * ttlMs) / 3;
      try {
        await sleep(Math.min(Math.max(0, dueMs), MAX_TIMER_MS), undefined, { ref: false, signal });
        if (!this.held) return;
        const sentAt = performance.now();
        if (!(await renew(table, key, token, ttlMs, { deadlineMs: this.remainingMs, signal }))) {
          this.lose('its key has expired, or was changed');
        } else if (this.held) {
          this.renewedAt = sentAt;
        }
        failed = 0;
      } catch {
        // The next renewal may succeed. Otherwise the timer signals the loss.
        failed += 1;
      }
    }
  }
}

/** Acquires a lock. Returns null if another client still holds it after `waitMs`. */
export async function acquire(table: Table, name: Bytes, options: TryLockOptions): Promise<Lock | null> {
  const { value = DEFAULT_VALUE, waitMs = 0, deadlineMs = table.core.settings.deadlineMs, signal } = options;
  const ttlMs = Math.round(options.ttlMs ?? DEFAULT_TTL_MS);
  if (ttlMs < MIN_TTL_MS) throw new InvalidArgumentError('the TTL of a lock must be at least 1 second');
  const key = Buffer.from(toBuffer(name));
  const end = performance.now() + waitMs;

  for (let failed = 0; ;) {
    try {
      let sentAt = performance.now();
      // The end of the wait does not cut the put short: it could leave a lock without a holder.
      const put = await table.put(key, value, { ttlMs, if: { absent: true }, deadlineMs, signal });
      failed = 0;
      if (!put.applied) {
        if (await awaitDeletion(table, key, end, { deadlineMs, signal })) continue;
        return null;
      }
      let isOwn = true;
      if (performance.now() - sentAt >= ttlMs / 3) {
        sentAt = performance.now();
        isOwn = await renew(table, key, put.version, ttlMs, {
          deadlineMs: Math.min(deadlineMs, ttlMs),
          signal,
        });
      }
      if (isOwn && performance.now() - sentAt < ttlMs)
        return new Lock(table, key, put.version, ttlMs, sentAt);
      // A client that is always too slow must not start again forever.
      if (performance.now() >= end + deadlineMs) return null;
    } catch (error) {
      if (signal?.aborted || !isTransient(error)) throw error;
      failed += 1;
      const pauseMs = Math.min(backoffMs(failed, Math.random()), end - performance.now());
      if (pauseMs > 0)
        await sleep(Math.ceil(pauseMs), undefined, { signal }).catch(() => signal?.throwIfAborted());
      if (performance.now() >= end) throw error;
    }
  }
}

/** Waits until a key does not exist. Returns false if the time `end` comes first. */
async function awaitDeletion(table: Table, key: Buffer, end: number, options: CallOptions): Promise<boolean> {
  const { core, name } = table;
  const { deadlineMs = core.settings.deadlineMs, signal } = options;
  const message = () => ({ table: name, key: unlessEmpty(key), await_deletion: true });
  while (performance.now() < end) {
    signal?.throwIfAborted();
    // The end of the wait cancels the request. A timeout would count as a failure of the node.
    const stop = new AbortController();
    const abort = () => stop.abort();
    const timer = setTimeout(abort, Math.min(Math.ceil(end - performance.now()), MAX_TIMER_MS));
    signal?.addEventListener('abort', abort);
    const times = {
      deadlineMs: deadlineMs + AWAIT_DELETION_MS,
      attemptTimeoutMs: core.settings.attemptTimeoutMs + AWAIT_DELETION_MS,
      signal: stop.signal,
    };
    try {
      const attempts = new Attempts(core, 'read_only', times, { table: name, key });
      if (!(await attempts.unary(methods.exists, message)).exists) return true;
    } catch (error) {
      signal?.throwIfAborted();
      if (stop.signal.aborted) return false;
      throw error;
    } finally {
      clearTimeout(timer);
      signal?.removeEventListener('abort', abort);
    }
  }
  return false;
}

/** Extends the TTL of a lock. Returns false if its key has another version, or does not exist. */
async function renew(table: Table, key: Buffer, token: bigint, ttlMs: number, options: CallOptions) {
  const { core, name } = table;
  // A node that hangs must leave time for another one.
  const attemptTimeoutMs = Math.min(core.settings.attemptTimeoutMs, ttlMs / 3);
  const attempts = new Attempts(core, 'sequenced', { ...options, attemptTimeoutMs }, { table: name, key });
  const message = (sequence?: SequenceMessage) => ({
    table: name,
    key: unlessEmpty(key),
    renew: { lifetime: { ttl_ms: ttlMs }, keep_version: true },
    condition: { version: String(token) },
    sequence,
  });
  const response = await attempts.unary(methods.modify, message).catch(conditionError);
  return !(response instanceof ConditionNotMetError);
}

/** An overloaded node is unavailable too. */
function isTransient(error: unknown): boolean {
  return [UnavailableError, DeadlineExceededError, OutcomeUnknownError].some((kind) => error instanceof kind);
}
