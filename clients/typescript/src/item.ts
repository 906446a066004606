import { jsonOf } from './json.js';
import type { ItemMessage } from './messages.js';

/** What a value is. It is stored with the item, and does not change how it is stored. */
export type Content = 'bytes' | 'text' | 'json';

/** The type of a collection. Its value is empty, and only `command` reads and changes its elements. */
export type Collection = 'hash' | 'list' | 'set' | 'sorted_set' | 'stream';

/** A key with its value. */
export class Item {
  readonly key: Buffer;
  readonly value: Buffer;
  /** Increases with each write of the key. Never reused, not even after a delete. */
  readonly version: bigint;
  readonly content: Content | Collection;
  /** The remaining time to live. Undefined: the item does not expire. */
  readonly ttlMs: number | undefined;
  /** The number of elements of a collection, or the length of a value that was left out. Otherwise 0. */
  readonly size: number;

  /** @internal */
  constructor({ key, value, version, content, ttl_ms, size }: ItemMessage) {
    this.key = key;
    this.value = value;
    this.version = BigInt(version);
    this.content = content.replace('CONTENT_KIND_', '').toLowerCase() as Content | Collection;
    this.ttlMs = ttl_ms === undefined ? undefined : Number(ttl_ms);
    this.size = Number(size);
  }

  /** The value as UTF-8 text. */
  get text(): string {
    return this.value.toString();
  }

  /** The value, parsed as JSON. */
  json<T = unknown>(): T {
    return JSON.parse(this.text) as T;
  }

  /**
   * The form for `JSON.stringify`. The version is text, because it has 64 bits. Bytes that are not UTF-8 are
   * in `keyBase64` or `valueBase64`.
   */
  toJSON(): object {
    return jsonOf(this);
  }
}
