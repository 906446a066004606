import * as check from './arguments.js';
import { Attempts } from './attempts.js';
import { runBatch } from './batch.js';
import { type Bytes, toBuffer } from './bytes.js';
import { type Argument, type Reply, encodeArgument, guessKey, replyOf } from './command.js';
import type { Core } from './core.js';
import { CommandError } from './errors.js';
import { Item } from './item.js';
import {
  type CompareMessage,
  type ModifyRequest,
  type RetryMessage,
  methods,
  unlessDefault,
  unlessEmpty,
} from './messages.js';
import {
  type Condition,
  type DeleteResult,
  type Operation,
  type PutOptions,
  type PutResult,
  type ResultsOf,
  conditionMessage,
  isWrite,
  keyOf,
  operationMessage,
  putMessage,
  resultOf,
  resultsOf,
} from './operation.js';
import type { CallOptions } from './options.js';
import { type PageOptions, pages } from './pages.js';
import type { Effect } from './retry.js';
import { Watch, type WatchOptions } from './watch.js';

export interface GetOptions extends CallOptions {
  /** Read from any replica. The item may be out of date. */
  stale?: boolean;
  /**
   * JSON paths to return instead of the whole value, such as `$.address.city`. If a single path selects
   * nothing, the value is empty.
   */
  paths?: readonly string[];
}

/**
 * A change of parts of a JSON value: a Merge Patch (RFC 7396) or a JSON Patch (RFC 6902). A string is JSON
 * text, and other values are converted to it.
 */
export type Patch = { merge: unknown } | { json: unknown };

export interface BatchResult<O extends readonly Operation[]> {
  /** False if the batch was atomic and a condition did not hold. Nothing was written then. */
  applied: boolean;
  /** One result for each operation, in their order: a value or an error. */
  results: ResultsOf<O>;
}

/** A condition on a key: it does not exist, exists, or has this version or value. */
export type Compare = { key: Bytes } & (Condition | { value: Bytes });

/**
 * A transaction: if all conditions hold, `then` is run, otherwise `else`. All keys must be in one slot, unless the
 * table allows any keys.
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
export interface QueryOptions extends PageOptions {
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

/** The keys of a table. */
export class Table {
  /** @internal */
  constructor(
    /** @internal */
    readonly core: Core,
    readonly name: string,
  ) {}

  /** Reads an item. The read is linearizable: it sees every write that was acknowledged before. */
  async get(key: Bytes, options: GetOptions = {}): Promise<Item | null> {
    check.bytes(key, 'key');
    check.getOptions(options, 'options');
    const { item } = await this.attempts(key, 'read_only', options).unary(methods.get, () => ({
      // A spread of `keyMessage` would take 3 % of the call's time.
      table: this.name,
      key: unlessEmpty(key),
      stale: unlessDefault(options.stale),
      paths: options.paths,
    }));
    return item && new Item(item);
  }

  /** Writes a key. The result says whether the condition held. */
  async put(key: Bytes, value: Bytes, options: PutOptions & CallOptions = {}): Promise<PutResult> {
    check.bytes(key, 'key');
    check.bytes(value, 'value');
    check.putOptions(options, 'options');
    const { applied, version } = await this.attempts(key, 'sequenced', options).unary(
      methods.put,
      (retry) => ({
        table: this.name,
        ...putMessage(key, value, options),
        retry,
      }),
    );
    return { applied, version: BigInt(version) };
  }

  /** Deletes a key. The result says whether it existed and whether the condition held. */
  async delete(key: Bytes, options: { if?: Condition } & CallOptions = {}): Promise<DeleteResult> {
    check.bytes(key, 'key');
    check.conditionOptions(options, 'options');
    const { deleted, version } = await this.attempts(key, 'sequenced', options).unary(
      methods.delete,
      (retry) => ({
        ...this.keyMessage(key),
        condition: conditionMessage(options.if),
        retry,
      }),
    );
    return { deleted, version: BigInt(version) };
  }

  /** Checks whether a key exists. */
  async exists(key: Bytes, options: CallOptions = {}): Promise<boolean> {
    check.bytes(key, 'key');
    check.callOptions(options, 'options');
    const message = () => this.keyMessage(key);
    return (await this.attempts(key, 'read_only', options).unary(methods.exists, message)).exists;
  }

  /** Adds to an integer value, and returns the result as `number`. A missing item counts as 0. */
  async add(
    key: Bytes,
    by: bigint | number = 1,
    options: CallOptions = {},
  ): Promise<{ number: bigint; version: bigint }> {
    check.bytes(key, 'key');
    check.addend(by, 'by');
    check.callOptions(options, 'options');
    const { number, version } = await this.modify(key, { add: String(by) }, options);
    return { number: BigInt(number), version: BigInt(version) };
  }

  /** Changes parts of a JSON value atomically. The result says whether the condition held. */
  async patch(key: Bytes, patch: Patch, options: { if?: Condition } & CallOptions = {}): Promise<PutResult> {
    check.bytes(key, 'key');
    check.patch(patch, 'patch');
    check.conditionOptions(options, 'options');
    const bytes = (json: unknown) => Buffer.from(typeof json === 'string' ? json : JSON.stringify(json));
    const change = 'merge' in patch ? { merge_patch: bytes(patch.merge) } : { json_patch: bytes(patch.json) };
    const condition = conditionMessage(options.if);
    const { applied, version } = await this.modify(key, { ...change, condition }, options);
    return { applied, version: BigInt(version) };
  }

  /**
   * Runs many operations. The list may have any length, and operations on the same key keep their order. With
   * `atomic`, all of them are run or none, and all keys must be in one slot, unless the table allows any keys.
   */
  async batch<const O extends readonly Operation[]>(
    operations: O,
    options: { atomic?: boolean } & CallOptions = {},
  ): Promise<BatchResult<O>> {
    check.operations(operations, 'operations');
    check.batchOptions(options, 'options');
    if (!options.atomic) {
      const results = await runBatch(this.core, this.name, operations, options);
      return { applied: true, results: results as ResultsOf<O> };
    }
    const attempts = this.attempts(operations[0] && keyOf(operations[0]), effectOf(operations), options);
    const { applied, results } = await attempts.unary(methods.batch, (retry) => ({
      table: this.name,
      operations: operations.map(operationMessage),
      atomic: true,
      retry,
    }));
    return { applied, results: resultsOf(results) };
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
    const { if: compares = [], then = [], else: otherwise = [] } = txn;
    const operations = [...then, ...otherwise];
    const firstKey = compares[0]?.key ?? (operations[0] && keyOf(operations[0]));
    const { succeeded, results } = await this.attempts(firstKey, effectOf(operations), options).unary(
      methods.txn,
      (retry) => ({
        table: this.name,
        compares: compares.map(compareMessage),
        then: then.map(operationMessage),
        otherwise: otherwise.map(operationMessage),
        retry,
      }),
    );
    return { succeeded, results: results.map(resultOf) } as TxnResult<Then, Else>;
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
    const message = (retry?: RetryMessage) => ({ table: this.name, arguments: words, retry });
    const reply = replyOf((await attempts.unary(methods.command, message)).reply);
    if (reply instanceof CommandError) throw reply;
    return reply;
  }

  /** Reads items of the whole table in key order. */
  scan(options: ScanOptions = {}): AsyncGenerator<Item, void, undefined> {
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

  /**
   * Reads items of the whole table that an index selects, in index order. Without a condition: all in the
   * index.
   */
  query(index: string, options: QueryOptions = {}): AsyncGenerator<Item, void, undefined> {
    check.text(index, 'index');
    check.queryOptions(options, 'options');
    const { equals, in: values, prefix, from, to, missing } = options;
    const request = {
      table: this.name,
      index,
      ...(equals !== undefined && { equals }),
      ...(values && { in: { values } }),
      ...(prefix !== undefined && { prefix }),
      ...((from !== undefined || to !== undefined) && { range: { from, to } }),
      ...(missing && { missing }),
    };
    return pages(this.core, methods.query, request, options);
  }

  /** Watches changes as they happen. */
  watch(options: WatchOptions = {}): Watch {
    check.watchOptions(options, 'options');
    return new Watch(this.core, this.name, options);
  }

  private async modify(key: Bytes, change: ModifyRequest, options: CallOptions) {
    const message = (retry?: RetryMessage) => ({ ...this.keyMessage(key), ...change, retry });
    return this.attempts(key, 'sequenced', options).unary(methods.modify, message);
  }

  private keyMessage(key: Bytes) {
    return { table: this.name, key: unlessEmpty(key) };
  }

  private attempts(key: Bytes | undefined, effect: Effect, options: CallOptions): Attempts {
    const target = key === undefined ? undefined : { table: this.name, key: toBuffer(key) };
    return new Attempts(this.core, effect, options, target);
  }
}

function effectOf(operations: readonly Operation[]): Effect {
  return operations.some(isWrite) ? 'sequenced' : 'read_only';
}

function compareMessage(compare: Compare): CompareMessage {
  const key = unlessEmpty(compare.key);
  if ('version' in compare) return { key, version_equals: String(compare.version) };
  if ('value' in compare) return { key, value_equals: toBuffer(compare.value) };
  return 'absent' in compare ? { key, absent: true } : { key, exists: true };
}
