import * as check from './arguments.js';
import { Attempts } from './attempts.js';
import { runBatch } from './batch.js';
import { type Bytes, toBuffer } from './bytes.js';
import { type Argument, type Reply, encodeArgument, guessKey, replyOf } from './command.js';
import type { Core } from './core.js';
import { Election } from './election.js';
import { CommandError, InternalError, InvalidArgumentError, TrilithError } from './errors.js';
import { Item } from './item.js';
import { type Lock, type LockOptions, type TryLockOptions, acquire } from './lock.js';
import {
  type CompareMessage,
  MAX_READ_BYTES,
  type ModifyRequest,
  type QueryRequest,
  type SequenceMessage,
  methods,
  unlessDefault,
  unlessEmpty,
} from './messages.js';
import {
  type AddOptions,
  type AddResult,
  type Condition,
  type DeleteResult,
  type EncodedOperation,
  type GetOptions,
  type Operation,
  type Patch,
  type PutJsonOptions,
  type PutOptions,
  type PutResult,
  type ResultsOf,
  addMessage,
  addResult,
  addResultOfTxn,
  conditionError,
  conditionMessage,
  deleteResult,
  encode,
  getMessage,
  patchMessage,
  putMessage,
  putResult,
} from './operation.js';
import type { CallOptions } from './options.js';
import { type Page, type PageOptions, firstPage, itemsOf, pages } from './pages.js';
import type { Effect } from './retry.js';
import { Watch, type WatchOptions } from './watch.js';

/**
 * A condition on a key: it does not exist, exists, has this version, a lower version or this value, or its
 * JSON value matches a filter such as `$.balance >= 10`.
 */
export type Compare = { key: Bytes } & (
  Condition | { versionBelow: bigint | string } | { value: Bytes } | { matches: string }
);

/**
 * A transaction: if all conditions hold, `then` is run, otherwise `else`. All keys must be in one slot,
 * unless the table allows any keys.
 */
export interface Txn<Then extends readonly Operation[], Else extends readonly Operation[]> {
  if?: readonly Compare[];
  then?: Then;
  else?: Else;
}

export type TxnResult<Then extends readonly Operation[], Else extends readonly Operation[]> =
  | { succeeded: true; results: ResultsOf<Then, never> }
  | { succeeded: false; results: ResultsOf<Else, never> };

export interface ScanOptions extends PageOptions {
  /** The first key. Default: the beginning of the table. */
  start?: Bytes;
  /** The end of the range, excluded. Default: the end of the table. */
  end?: Bytes;
  /** Return only keys with this prefix. */
  prefix?: Bytes;
  /** Return only items with a JSON value that matches this filter, such as `$.age >= 18`. */
  filter?: string;
  /** JSON paths to return instead of the whole values. */
  paths?: readonly string[];
}

/** Which items of an index a query returns. Values are text, which is parsed as the type of the index. */
export interface QueryCondition {
  /** Items with this value. */
  equals?: string;
  /** Items with one of these values. */
  in?: readonly string[];
  /** Items whose value has this prefix. Only for indexes of strings. */
  prefix?: string;
  /** Items with this value or a higher one. */
  from?: string;
  /** Items with a lower value than this one. */
  to?: string;
  /** Items without a value. */
  missing?: boolean;
}

export interface QueryOptions extends QueryCondition, PageOptions {}

export interface CountOptions extends QueryCondition, CallOptions, Pick<PageOptions, 'stale'> {}

export interface IndexOptions extends CallOptions {
  /** The type of the indexed values. Values of other types are not in the index. Default: `string`. */
  type?: 'string' | 'number' | 'bool' | 'timestamp';
  /** Keys with the same `{tag}` must have different values. */
  unique?: boolean;
}

/** The keys of a table. */
export class Table {
  /** @internal */
  constructor(
    /** @internal */
    readonly core: Core,
    readonly name: string,
  ) {}

  /** Reads an item. The read is linearizable: it sees every write that was acknowledged before. */
  async get(key: Bytes, options: GetOptions & CallOptions = {}): Promise<Item | null> {
    check.bytes(key, 'key');
    check.getOptions(options, 'options');
    const message = () => getMessage(this.name, key, options);
    const { item } = await this.attempts(key, 'read_only', options).unary(methods.get, message);
    return item && new Item(item);
  }

  /** Writes a key. The result says whether the condition held. */
  async put(key: Bytes, value: Bytes, options: PutOptions & CallOptions = {}): Promise<PutResult> {
    check.bytes(key, 'key');
    check.bytes(value, 'value');
    check.putOptions(options, 'options');
    const message = (sequence?: SequenceMessage) => ({
      table: this.name,
      ...putMessage(key, value, options),
      sequence,
    });
    const response = this.attempts(key, 'sequenced', options).unary(methods.put, message);
    return putResult(await response.catch(conditionError));
  }

  /** Writes a value as JSON. `json()` of the item returns it again. */
  async putJson(key: Bytes, value: unknown, options: PutJsonOptions & CallOptions = {}): Promise<PutResult> {
    check.json(value, 'value');
    check.writeOptions(options, 'options');
    return this.put(key, JSON.stringify(value), { ...options, content: 'json' });
  }

  /** Deletes a key. The result says whether it existed and whether the condition held. */
  async delete(key: Bytes, options: { if?: Condition } & CallOptions = {}): Promise<DeleteResult> {
    check.bytes(key, 'key');
    check.conditionOptions(options, 'options');
    const condition = conditionMessage(options.if);
    const message = (sequence?: SequenceMessage) => ({ ...this.keyMessage(key), condition, sequence });
    const response = this.attempts(key, 'sequenced', options).unary(methods.delete, message);
    return deleteResult(await response.catch(conditionError));
  }

  /**
   * Deletes all keys with a prefix, and returns their number. This is not atomic: it deletes page by page,
   * and the first error ends it. The deadline applies to each page.
   */
  async deletePrefix(prefix: Bytes, options: CallOptions = {}): Promise<number> {
    check.bytes(prefix, 'prefix');
    check.callOptions(options, 'options');
    if (prefix.length === 0) throw new InvalidArgumentError('the prefix must not be empty');
    let deleted = 0;
    for await (const { items } of this.scanPages({ ...options, prefix, keysOnly: true })) {
      const deletes = items.map(({ key }) => ({ delete: key }));
      for (const result of await this.batch(deletes, options)) {
        if (result instanceof TrilithError) throw result;
        if (result.deleted) deleted += 1;
      }
    }
    return deleted;
  }

  /** Checks whether a key exists. */
  async exists(key: Bytes, options: CallOptions = {}): Promise<boolean> {
    check.bytes(key, 'key');
    check.callOptions(options, 'options');
    const message = () => this.keyMessage(key);
    return (await this.attempts(key, 'read_only', options).unary(methods.exists, message)).exists;
  }

  /** Adds to an integer value, and returns the result as `number`. A missing item counts as 0. */
  async add(key: Bytes, by: bigint | number = 1, options: AddOptions & CallOptions = {}): Promise<AddResult> {
    check.bytes(key, 'key');
    check.addend(by, 'by');
    check.writeOptions(options, 'options');
    const request = addMessage(key, by, options);
    if ('modify' in request) return addResult(await this.modify(key, request.modify, options));
    const message = (sequence?: SequenceMessage) => ({ table: this.name, ...request.txn, sequence });
    return addResultOfTxn(await this.attempts(key, 'sequenced', options).unary(methods.txn, message), by);
  }

  /** Changes parts of a JSON value atomically. The result says whether the condition held. */
  async patch(key: Bytes, patch: Patch, options: { if?: Condition } & CallOptions = {}): Promise<PutResult> {
    check.bytes(key, 'key');
    check.patch(patch, 'patch');
    check.conditionOptions(options, 'options');
    return putResult(await this.modify(key, patchMessage(key, patch, options.if), options));
  }

  /**
   * Runs many operations, and returns a value or an error for each. The list may have any length, and
   * operations on the same key keep their order. With `atomic`, the batch fails like a transaction instead,
   * and all keys must be in one slot, unless the table allows any keys.
   */
  async batch<const O extends readonly Operation[], Atomic extends boolean = false>(
    operations: O,
    options: { atomic?: Atomic } & CallOptions = {},
  ): Promise<ResultsOf<O, Atomic extends true ? never : TrilithError>> {
    check.operations(operations, 'operations');
    check.batchOptions(options, 'options');
    const encoded = operations.map(encode);
    if (!options.atomic) {
      return (await runBatch(this.core, this.name, encoded, options)) as ResultsOf<O, never>;
    }
    if (encoded.some(({ message }) => 'txn' in message)) {
      throw new InvalidArgumentError('an add with a TTL cannot be in an atomic batch: use a transaction');
    }
    const attempts = this.attempts(encoded[0]?.key, effectOf(encoded), options);
    const response = await attempts.unary(methods.batch, (sequence) => ({
      table: this.name,
      operations: encoded.map(({ message }) => message),
      atomic: true,
      max_read_bytes: MAX_READ_BYTES,
      sequence,
    }));
    return response.results.map((result, index) => encoded[index]!.resultOf(result)) as ResultsOf<O, never>;
  }

  /**
   * Compares keys, then runs one of two lists of operations. If an operation fails or its own condition does
   * not hold, nothing is applied, and the error names the `operation`.
   */
  async txn<const Then extends readonly Operation[] = [], const Else extends readonly Operation[] = []>(
    txn: Txn<Then, Else>,
    options: CallOptions = {},
  ): Promise<TxnResult<Then, Else>> {
    check.txn(txn, 'txn');
    check.callOptions(options, 'options');
    const compares = txn.if ?? [];
    const [then, otherwise] = [(txn.then ?? []).map(encode), (txn.else ?? []).map(encode)];
    const operations = [...then, ...otherwise];
    const attempts = this.attempts(compares[0]?.key ?? operations[0]?.key, effectOf(operations), options);
    const request = {
      table: this.name,
      compares: compares.map(compareMessage),
      then: then.map(({ message }) => message),
      otherwise: otherwise.map(({ message }) => message),
      max_read_bytes: MAX_READ_BYTES,
    };
    const response = await attempts.unary(methods.txn, (sequence) => ({ ...request, sequence }));
    const run = response.succeeded ? then : otherwise;
    const results = response.results.map((result, index) => run[index]!.resultOf(result));
    return { succeeded: response.succeeded, results } as TxnResult<Then, Else>;
  }

  /**
   * Runs a Redis command on keys, or a script, atomically. Like every write it is applied once. An error of
   * the command is a `CommandError`.
   */
  async command(command: readonly Argument[], options: CallOptions = {}): Promise<Reply> {
    check.command(command, 'command');
    check.callOptions(options, 'options');
    const words = command.map(encodeArgument);
    // The client does not know which commands write.
    const attempts = this.attempts(guessKey(words), 'sequenced', options);
    const message = (sequence?: SequenceMessage) => ({ table: this.name, arguments: words, sequence });
    const reply = replyOf((await attempts.unary(methods.command, message)).reply);
    if (reply instanceof CommandError) throw reply;
    return reply;
  }

  /** Reads items of the whole table in key order. */
  scan(options: ScanOptions = {}): AsyncGenerator<Item, void, undefined> {
    return itemsOf(this.scanPages(options));
  }

  /** Reads one page of a scan, with at most `limit` items, and the cursor of the next one. */
  async scanPage(options: ScanOptions = {}): Promise<Page> {
    return firstPage(this.scanPages(options));
  }

  /**
   * Reads items of the whole table that an index selects, in index order. Without a condition: all in the
   * index.
   */
  query(index: string, options: QueryOptions = {}): AsyncGenerator<Item, void, undefined> {
    check.queryOptions(options, 'options');
    return itemsOf(pages(this.core, methods.query, this.queryMessage(index, options), options));
  }

  /** Reads one page of a query, with at most `limit` items, and the cursor of the next one. */
  async queryPage(index: string, options: QueryOptions = {}): Promise<Page> {
    check.queryOptions(options, 'options');
    return firstPage(pages(this.core, methods.query, this.queryMessage(index, options), options));
  }

  /** Counts the items that an index selects. */
  async count(index: string, options: CountOptions = {}): Promise<number> {
    check.countOptions(options, 'options');
    const request = { ...this.queryMessage(index, options), count: true };
    for await (const { count } of pages(this.core, methods.query, request, options)) return Number(count);
    throw new InternalError('a count had no response');
  }

  /** Watches changes as they happen. */
  watch(options: WatchOptions = {}): Watch {
    check.watchOptions(options, 'options');
    return new Watch(this.core, this.name, options);
  }

  /** Acquires the lock with this key. Waits while another client holds it, and during outages. */
  async lock(key: Bytes, options: LockOptions = {}): Promise<Lock> {
    check.lockOptions(options, 'options');
    return (await this.tryLock(key, { ...options, waitMs: Infinity }))!;
  }

  /** As `lock`, but returns null if another client still holds the lock after `waitMs`. */
  async tryLock(key: Bytes, options: TryLockOptions = {}): Promise<Lock | null> {
    check.bytes(key, 'key');
    check.tryLockOptions(options, 'options');
    return acquire(this, key, options);
  }

  /** The election whose leader holds the lock with this key. */
  election(key: Bytes): Election {
    check.bytes(key, 'key');
    return new Election(this, toBuffer(key));
  }

  /**
   * Creates an index of the JSON values at a path, such as `$.address.city`. It is built in the background.
   * Until then, queries fail with a `FailedPreconditionError`.
   */
  async createIndex(name: string, path: string, options: IndexOptions = {}): Promise<void> {
    check.text(name, 'name');
    check.text(path, 'path');
    check.indexOptions(options, 'options');
    const kind = options.type ?? 'string';
    const type = kind === 'string' ? undefined : `INDEX_TYPE_${kind.toUpperCase()}`;
    const index = { name, path, type, unique: unlessDefault(options.unique) };
    const message = () => ({ name: this.name, add_indexes: [index] });
    await this.attempts(undefined, 'idempotent', options).unary(methods.alterTable, message);
  }

  /** Deletes an index. The items stay. */
  async deleteIndex(name: string, options: CallOptions = {}): Promise<void> {
    check.text(name, 'name');
    check.callOptions(options, 'options');
    const message = () => ({ name: this.name, drop_indexes: [name] });
    await this.attempts(undefined, 'not_idempotent', options).unary(methods.alterTable, message);
  }

  private scanPages(options: ScanOptions) {
    check.scanOptions(options, 'options');
    const { start, end, prefix, filter, paths } = options;
    const request = {
      table: this.name,
      start: unlessEmpty(start),
      end: unlessEmpty(end),
      prefix: unlessEmpty(prefix),
      filter: unlessDefault(filter),
      paths,
    };
    return pages(this.core, methods.scan, request, options);
  }

  private queryMessage(index: string, condition: QueryCondition): QueryRequest {
    check.text(index, 'index');
    const { equals, in: values, prefix, from, to, missing } = condition;
    return {
      table: this.name,
      index,
      ...(equals !== undefined && { equals }),
      ...(values && { any_of: { values } }),
      ...(prefix !== undefined && { prefix }),
      ...((from !== undefined || to !== undefined) && { range: { start: from, end: to } }),
      ...(missing && { missing: {} }),
    };
  }

  private async modify(key: Bytes, request: ModifyRequest, options: CallOptions) {
    const message = (sequence?: SequenceMessage) => ({ table: this.name, ...request, sequence });
    return this.attempts(key, 'sequenced', options).unary(methods.modify, message).catch(conditionError);
  }

  private keyMessage(key: Bytes) {
    return { table: this.name, key: unlessEmpty(key) };
  }

  private attempts(key: Bytes | undefined, effect: Effect, options: CallOptions): Attempts {
    const target = key === undefined ? undefined : { table: this.name, key: toBuffer(key) };
    return new Attempts(this.core, effect, options, target);
  }
}

function effectOf(operations: readonly EncodedOperation[]): Effect {
  return operations.some(({ isWrite }) => isWrite) ? 'sequenced' : 'read_only';
}

function compareMessage(compare: Compare): CompareMessage {
  const key = unlessEmpty(compare.key);
  if ('version' in compare) return { key, version_equals: String(compare.version) };
  if ('versionBelow' in compare) return { key, version_below: String(compare.versionBelow) };
  if ('matches' in compare) return { key, matches: compare.matches };
  if ('value' in compare) return { key, value_equals: toBuffer(compare.value) };
  return { key, exists: 'exists' in compare };
}
