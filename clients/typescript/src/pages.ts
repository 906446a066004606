import { Attempts } from './attempts.js';
import type { Bytes } from './bytes.js';
import type { ResponseStream } from './connection.js';
import type { Core } from './core.js';
import { Item } from './item.js';
import { type Method, type PageRequest, type PageResponse, unlessDefault, unlessEmpty } from './messages.js';
import type { CallOptions } from './options.js';
import { AttemptFailure } from './retry.js';

/** The options that scans and queries have in common. The deadline applies to each page. */
export interface PageOptions extends CallOptions {
  /** The maximum number of items. */
  limit?: number;
  /** Return items in descending order. */
  reverse?: boolean;
  /** Return items without their values. */
  keysOnly?: boolean;
  /** Read from any replica. Items may be out of date. */
  stale?: boolean;
  /**
   * Read all pages from one snapshot of each partition. It is held for this time after the first page, and
   * then the scan fails with a `SnapshotExpiredError`.
   */
  snapshotMs?: number;
  /** Continue after the page with this cursor. The other options must be the same, except for `limit`. */
  cursor?: Bytes;
}

/** One page of a scan or query. It can be short or empty although more items follow. */
export interface Page {
  items: Item[];
  /** The option `cursor` for the next page, also in another process. Undefined: this is the last page. */
  cursor: Buffer | undefined;
}

type Responses = AsyncGenerator<PageResponse, void, undefined>;

export async function* itemsOf(responses: Responses): AsyncGenerator<Item, void, undefined> {
  for await (const { items } of responses) for (const item of items) yield new Item(item);
}

export async function firstPage(responses: Responses): Promise<Page> {
  for await (const { items, cursor } of responses) {
    return { items: items.map((item) => new Item(item)), cursor: unlessEmpty(cursor) };
  }
  return { items: [], cursor: undefined };
}

/** Reads page by page. If a node fails, another one continues after the last page that arrived. */
export async function* pages<Request extends PageRequest>(
  core: Core,
  method: Method<Request, PageResponse>,
  request: Request,
  options: PageOptions,
): Responses {
  const { limit = Infinity } = options;
  const common = {
    reverse: unlessDefault(options.reverse),
    keys_only: unlessDefault(options.keysOnly),
    stale: unlessDefault(options.stale),
    snapshot_ms: unlessDefault(options.snapshotMs),
  };
  let left = limit;
  let cursor = unlessEmpty(options.cursor);
  let stream: ResponseStream<PageResponse> | undefined;
  // The timeout of the attempt that opened the stream. Its later pages may be as slow as its first one.
  let streamTimeoutMs = 0;
  try {
    while (left > 0) {
      const attempts = new Attempts(core, 'read_only', options);
      let page: PageResponse | undefined;
      while (!page) {
        const isNew = !stream;
        if (!stream) {
          const connection = await attempts.connect();
          const position = { limit: left === Infinity ? undefined : left, cursor };
          stream = connection.stream(method, { ...request, ...common, ...position }, options.signal);
          streamTimeoutMs = attempts.timeoutMs;
        }
        const timeoutMs = Math.max(streamTimeoutMs, attempts.timeoutMs);
        const response: PageResponse | AttemptFailure | undefined = await stream.next(timeoutMs);
        if (response instanceof AttemptFailure) {
          await attempts.fail(response, stream.connection);
          stream = undefined;
        } else if (response) {
          page = response;
        } else if (isNew) {
          return;
        } else {
          // The node has ended its stream, but the last page had a cursor.
          stream = undefined;
        }
      }
      core.connections.trust(stream!.connection.address);
      yield { ...page, items: page.items.slice(0, left) };
      left -= page.items.length;
      if (page.cursor.length === 0) return;
      cursor = page.cursor;
    }
  } finally {
    stream?.cancel();
  }
}
