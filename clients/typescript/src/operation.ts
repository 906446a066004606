// Operations as values, for batches and transactions, and their results.

import { type Bytes, toBuffer } from './bytes.js';
import type { TrilithError } from './errors.js';
import { errorOf } from './failure.js';
import { type Content, Item } from './item.js';
import {
  type ConditionMessage,
  type ContentMessage,
  type OperationMessage,
  type PutRequest,
  type ResultMessage,
  unlessEmpty,
} from './messages.js';

/** The condition of a write: the key must not exist, must exist, or must have this version. */
export type Condition = { absent: true } | { exists: true } | { version: bigint };

export interface PutOptions {
  /** The time to live. Default: that of the table. */
  ttlMs?: number;
  /** What the value is. Default: `bytes`. */
  content?: Content;
  /** Write only if this holds. */
  if?: Condition;
}

/** One operation on one key. */
export type Operation =
  | { get: Bytes }
  | { exists: Bytes }
  | ({ put: Bytes; value: Bytes } & PutOptions)
  | { delete: Bytes; if?: Condition };

export interface PutResult {
  /** Whether the condition held, so that the value was written. */
  applied: boolean;
  /** The new version. If the condition did not hold: the current one, or 0 if the key does not exist. */
  version: bigint;
}

export interface DeleteResult {
  /** Whether the key existed and the condition held, so that it was deleted. */
  deleted: boolean;
  /** If the condition did not hold: the current version, or 0 if the key does not exist. */
  version: bigint;
}

/** The result of an operation. */
export type ResultOf<O> = O extends { put: Bytes }
  ? PutResult
  : O extends { delete: Bytes }
    ? DeleteResult
    : O extends { get: Bytes }
      ? Item | null
      : boolean;

/** The results of a list of operations, in their order. `Failed` is the result of one that failed. */
export type ResultsOf<O extends readonly Operation[], Failed = TrilithError> = {
  -readonly [I in keyof O]: ResultOf<O[I]> | Failed;
};

export function keyOf(operation: Operation): Buffer {
  if ('get' in operation) return toBuffer(operation.get);
  if ('put' in operation) return toBuffer(operation.put);
  return toBuffer('delete' in operation ? operation.delete : operation.exists);
}

export function isWrite(operation: Operation): boolean {
  return 'put' in operation || 'delete' in operation;
}

/** The approximate size in a request. */
export function sizeOf(operation: Operation): number {
  return 64 + keyOf(operation).length + ('put' in operation ? toBuffer(operation.value).length : 0);
}

export function conditionMessage(condition: Condition | undefined): ConditionMessage | undefined {
  return condition && 'version' in condition ? { version: String(condition.version) } : condition;
}

/** The fields of a put, except for the table. */
export function putMessage(key: Bytes, value: Bytes, options: PutOptions): PutRequest {
  return {
    key: unlessEmpty(key),
    value: unlessEmpty(value),
    condition: conditionMessage(options.if),
    // 0 would be the default of the table.
    ttl_ms: options.ttlMs === undefined ? undefined : Math.max(1, Math.round(options.ttlMs)),
    content:
      options.content === 'bytes'
        ? undefined
        : (options.content?.toUpperCase() as ContentMessage | undefined),
  };
}

export function operationMessage(operation: Operation): OperationMessage {
  if ('put' in operation) return { put: putMessage(operation.put, operation.value, operation) };
  const key = unlessEmpty(keyOf(operation));
  if ('delete' in operation) return { delete: { key, condition: conditionMessage(operation.if) } };
  return 'get' in operation ? { get: { key } } : { exists: { key } };
}

/** Converts the result of an operation, unless it failed. */
export function resultOf({ get, put, delete: deleted, exists }: ResultMessage): ResultOf<Operation> {
  if (get) return get.item && new Item(get.item);
  if (put) return { applied: put.applied, version: BigInt(put.version) };
  if (deleted) return { deleted: deleted.deleted, version: BigInt(deleted.version) };
  return exists!.exists;
}

/** Converts the results of operations that were run atomically. */
export function resultsOf<O extends readonly Operation[]>(results: ResultMessage[]): ResultsOf<O> {
  return results.map((result) =>
    result.failure ? errorOf(result.failure) : resultOf(result),
  ) as ResultsOf<O>;
}
