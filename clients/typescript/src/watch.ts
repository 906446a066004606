import { Attempts } from './attempts.js';
import { type Bytes, toBuffer } from './bytes.js';
import type { ResponseStream } from './connection.js';
import type { Core } from './core.js';
import { CompactedError } from './errors.js';
import { Item } from './item.js';
import { serializable } from './json.js';
import {
  type EventMessage,
  type WatchRequest,
  type WatchResponse,
  methods,
  unlessDefault,
  unlessEmpty,
} from './messages.js';
import type { CallOptions } from './options.js';
import { AttemptFailure } from './retry.js';

/** How often nodes report the position of a watch while there are no events. */
const PROGRESS_MS = 5_000;

/** The options of a watch. The deadline applies to each outage. */
export interface WatchOptions extends CallOptions {
  /** Watch only this key. */
  key?: Bytes;
  /** Watch only keys with this prefix. */
  prefix?: Bytes;
  /** Watch only keys from this one on. */
  start?: Bytes;
  /** Watch only keys before this one. */
  end?: Bytes;
  /** Without a token: return all current items first, then their changes. */
  withItems?: boolean;
  /** Return items without their values. */
  keysOnly?: boolean;
  /** Return the previous item of each change too. The table must record it. */
  before?: boolean;
  /** Continue after the position of an earlier watch of this table. */
  token?: Uint8Array;
  /** Restart with all items if the changes after the position are no longer available, instead of failing. */
  restartIfCompacted?: boolean;
}

/** What the events of a key have in common. */
interface KeyEvent {
  key: Buffer;
  /** Increases with each change of the key. */
  revision: bigint;
  /** The previous item, if there was one and the watch has the option `before`. */
  before: Item | undefined;
}

/** A change of a table, or of the watch itself. */
export type WatchEvent =
  /** The key was written. `item`: it existed when the watch started. */
  | ({ kind: 'put' | 'item'; item: Item } & KeyEvent)
  | ({ kind: 'delete' | 'expire' } & KeyEvent)
  /** All keys in this range of slots were deleted. See `slot`. */
  | { kind: 'clear'; firstSlot: number; lastSlot: number }
  /** All current items have been returned. */
  | { kind: 'synced' }
  /** The watch starts again with all items. Discard everything that was received before. */
  | { kind: 'restart' };

/**
 * The changes of a table, for `for await`. If a node fails, another one continues, and no event is lost or
 * repeated. A watch ends with its loop, or if its signal aborts.
 */
export class Watch implements AsyncIterable<WatchEvent> {
  /**
   * The position for another watch, which continues after the events that this one has returned. It may
   * return some of the last ones again. Undefined while the initial items are incomplete.
   */
  token: Buffer | undefined;
  private needsItems: boolean;
  private hasPartialItems = false;
  private hasRestarted = false;
  private position: Buffer | undefined;
  private stream: ResponseStream<WatchResponse> | undefined;
  private first: Promise<WatchResponse> | undefined;

  /** @internal */
  constructor(
    private readonly core: Core,
    private readonly table: string,
    private readonly options: WatchOptions,
  ) {
    this.needsItems = Boolean(options.withItems) && !options.token?.length;
    this.position = this.token = options.token && toBuffer(options.token);
  }

  /** Starts the watch now instead of with its loop. Changes after this are certainly included. */
  async start(): Promise<void> {
    this.first ??= this.next();
    try {
      await this.first;
    } catch (error) {
      this.first = undefined;
      throw error;
    }
  }

  async *[Symbol.asyncIterator](): AsyncGenerator<WatchEvent, void, undefined> {
    try {
      for (;;) {
        const response = await (this.first ?? this.next());
        this.first = undefined;
        const events = response.events.map(eventOf).map(serializable);
        if (this.hasRestarted) events.unshift({ kind: 'restart' });
        if (response.items_sent) events.push({ kind: 'synced' });
        this.hasRestarted = false;
        const last = events.pop();
        yield* events;
        this.token = this.position;
        if (last) yield last;
      }
    } finally {
      this.stream?.cancel();
      this.stream = undefined;
    }
  }

  /** Waits for the next response. */
  private async next(): Promise<WatchResponse> {
    // The deadline begins with the outage.
    let attempts: Attempts | undefined;
    for (;;) {
      let timeoutMs = 2 * PROGRESS_MS + this.core.settings.attemptTimeoutMs;
      if (!this.stream) {
        attempts ??= new Attempts(this.core, 'read_only', this.options);
        const connection = await attempts.connect();
        this.stream = connection.stream(methods.watch, this.request(), this.options.signal);
        // A node responds immediately to the request.
        timeoutMs = attempts.timeoutMs;
      }
      const { stream } = this;
      const response =
        (await stream.next(timeoutMs)) ?? new AttemptFailure('no_response', 'the node closed the watch');
      if (!(response instanceof AttemptFailure)) {
        this.core.connections.trust(stream.connection.address);
        this.accept(response);
        return response;
      }
      this.stream = undefined;
      if (response.error instanceof CompactedError && this.options.restartIfCompacted) {
        this.position = undefined;
        [this.needsItems, this.hasPartialItems, this.hasRestarted] = [true, false, true];
        continue;
      }
      if (this.hasPartialItems) [this.hasPartialItems, this.hasRestarted] = [false, true];
      attempts ??= new Attempts(this.core, 'read_only', this.options);
      await attempts.fail(response, stream.connection);
    }
  }

  private accept({ events, token, items_sent }: WatchResponse) {
    if (items_sent) this.needsItems = false;
    this.hasPartialItems = this.needsItems && (this.hasPartialItems || events.length > 0);
    if (token.length > 0) this.position = token;
  }

  private request(): WatchRequest {
    const { key, prefix, start, end, keysOnly, before } = this.options;
    const range = { start: unlessEmpty(start), end: unlessEmpty(end) };
    return {
      begin: {
        table: this.table,
        token: unlessEmpty(this.position),
        with_items: unlessDefault(this.needsItems),
        interests: [
          {
            ...(key !== undefined && { key: toBuffer(key) }),
            ...(prefix !== undefined && { prefix: toBuffer(prefix) }),
            ...((range.start || range.end) && { range }),
            without_values: unlessDefault(keysOnly),
            before: unlessDefault(before),
          },
        ],
        progress_ms: PROGRESS_MS,
      },
    };
  }
}

function eventOf({ kind, key, item, before, revision, first_slot, last_slot }: EventMessage): WatchEvent {
  const common = { key, revision: BigInt(revision), before: before ? new Item(before) : undefined };
  switch (kind) {
    case 'KIND_PUT':
    case 'KIND_ITEM':
      return { kind: kind === 'KIND_PUT' ? 'put' : 'item', ...common, item: new Item(item!) };
    case 'KIND_DELETE':
    case 'KIND_EXPIRE':
      return { kind: kind === 'KIND_DELETE' ? 'delete' : 'expire', ...common };
    case 'KIND_CLEAR':
      return { kind: 'clear', firstSlot: first_slot, lastSlot: last_slot };
  }
}
