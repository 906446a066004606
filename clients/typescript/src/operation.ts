// Operations as values, for batches and transactions, and their results.

import { type Bytes, toBuffer } from './bytes.js';
import { InvalidArgumentError, type TrilithError } from './errors.js';
import { type Content, Item } from './item.js';
import {
  type ConditionMessage,
  type ContentMessage,
  type GetRequest,
  type ModifyRequest,
  type ModifyResponse,
  type OperationMessage,
  type PutRequest,
  type ResultMessage,
  type TxnRequest,
  type TxnResponse,
  ttlMessage,
  unlessDefault,
  unlessEmpty,
} from './messages.js';

/** The condition of a write: the key must not exist, must exist, or must have this version. */
export type Condition = { absent: true } | { exists: true } | { version: bigint };

export interface GetOptions {
  /** Read from any replica. The item may be out of date. */
  stale?: boolean;
  /**
   * JSON paths to return instead of the whole value, such as `$.address.city`. If a single path selects
   * nothing, the value is empty.
   */
  paths?: readonly string[];
  /** Extend a shorter time to live of the item to this time. */
  touchMs?: number;
}

export interface PutJsonOptions {
  /** The time to live. Default: that of the table. */
  ttlMs?: number;
  /** Write only if this holds. */
  if?: Condition;
}

export interface PutOptions extends PutJsonOptions {
  /** What the value is. Default: `bytes`. */
  content?: Content;
}

export interface AddOptions {
  /** The time to live of a counter that this addition creates. Not with `if`, or in an atomic batch. */
  ttlMs?: number;
  /** Add only if this holds. */
  if?: Condition;
}

/**
 * A change of parts of a JSON value: a Merge Patch (RFC 7396) or a JSON Patch (RFC 6902). A string is JSON
 * text, and other values are converted to it.
 */
export type Patch = { merge: unknown } | { json: unknown };

/** One operation on one key. */
export type Operation =
  | ({ get: Bytes } & GetOptions)
  | { exists: Bytes }
  | ({ put: Bytes; value: Bytes } & PutOptions)
  | ({ putJson: Bytes; value: unknown } & PutJsonOptions)
  | { delete: Bytes; if?: Condition }
  | ({ add: Bytes; by?: bigint | number } & AddOptions)
  | ({ patch: Bytes; if?: Condition } & Patch);

export interface PutResult {
  /** Whether the condition held, so that the value was written. */
  applied: boolean;
  /** The new version. If the condition did not hold: the current one, or 0 if the key does not exist. */
  version: bigint;
}

export interface AddResult extends PutResult {
  /** The new value of the counter, if the addition was applied. */
  number: bigint;
}

export interface DeleteResult {
  /** Whether the key existed and the condition held, so that it was deleted. */
  deleted: boolean;
  /** If the condition did not hold: the current version, or 0 if the key does not exist. */
  version: bigint;
}

/** The result of an operation. */
export type ResultOf<O> = O extends { put: Bytes } | { putJson: Bytes } | { patch: Bytes }
  ? PutResult
  : O extends { add: Bytes }
    ? AddResult
    : O extends { delete: Bytes }
      ? DeleteResult
      : O extends { get: Bytes }
        ? Item | null
        : boolean;

/** The results of a list of operations, in their order. `Failed` is the result of one that failed. */
export type ResultsOf<O extends readonly Operation[], Failed = TrilithError> = {
  -readonly [I in keyof O]: ResultOf<O[I]> | Failed;
};

/** An operation that is ready to be sent. Every attempt sends the same, even if a JSON value changes. */
export interface EncodedOperation {
  key: Buffer;
  message: OperationMessage;
  isWrite: boolean;
  /** The approximate size in a request. */
  size: number;
  /** Converts the result, unless it is a failure. */
  resultOf: (result: ResultMessage) => ResultOf<Operation>;
}

export function encode(operation: Operation): EncodedOperation {
  if ('get' in operation) {
    const get = getMessage(undefined, operation.get, operation);
    return encoded(operation.get, { get }, ({ get }) => get!.item && new Item(get!.item));
  }
  if ('exists' in operation) {
    const exists = { key: unlessEmpty(operation.exists) };
    return encoded(operation.exists, { exists }, ({ exists }) => exists!.exists);
  }
  if ('delete' in operation) {
    const request = { key: unlessEmpty(operation.delete), condition: conditionMessage(operation.if) };
    return encoded(operation.delete, { delete: request }, (result) => deleteResult(result.delete!));
  }
  if ('putJson' in operation) {
    const { putJson: put, value, ...options } = operation;
    return encode({ ...options, put, value: JSON.stringify(value), content: 'json' });
  }
  if ('put' in operation) {
    const put = putMessage(operation.put, operation.value, operation);
    return encoded(operation.put, { put }, ({ put }) => putResult(put!), put.value);
  }
  if ('patch' in operation) {
    const modify = patchMessage(operation.patch, operation, operation.if);
    const patch = modify.merge_patch ?? modify.json_patch;
    return encoded(operation.patch, { modify }, ({ modify }) => putResult(modify!), patch);
  }
  const { add: key, by = 1 } = operation;
  const message = addMessage(key, by, operation);
  return encoded(key, message, ({ modify, txn }) => (txn ? addResultOfTxn(txn, by) : addResult(modify!)));
}

function encoded(
  key: Bytes,
  message: OperationMessage,
  resultOf: EncodedOperation['resultOf'],
  value?: Buffer,
): EncodedOperation {
  const bytes = toBuffer(key);
  const isWrite = !('get' in message || 'exists' in message);
  return { key: bytes, message, isWrite, size: 64 + bytes.length + (value?.length ?? 0), resultOf };
}

export function conditionMessage(condition: Condition | undefined): ConditionMessage | undefined {
  return condition && 'version' in condition ? { version: String(condition.version) } : condition;
}

export function getMessage(table: string | undefined, key: Bytes, options: GetOptions): GetRequest {
  const { stale, paths, touchMs } = options;
  return { table, key: unlessEmpty(key), stale: unlessDefault(stale), paths, touch_ms: ttlMessage(touchMs) };
}

/** The fields of a put, except for the table. */
export function putMessage(key: Bytes, value: Bytes, options: PutOptions): PutRequest {
  return {
    key: unlessEmpty(key),
    value: unlessEmpty(value),
    condition: conditionMessage(options.if),
    ttl_ms: ttlMessage(options.ttlMs),
    content:
      options.content === 'bytes'
        ? undefined
        : (options.content?.toUpperCase() as ContentMessage | undefined),
  };
}

export function patchMessage(key: Bytes, patch: Patch, condition: Condition | undefined): ModifyRequest {
  const bytes = (json: unknown) => Buffer.from(typeof json === 'string' ? json : JSON.stringify(json));
  const change = 'merge' in patch ? { merge_patch: bytes(patch.merge) } : { json_patch: bytes(patch.json) };
  return { key: unlessEmpty(key), ...change, condition: conditionMessage(condition) };
}

/** An addition with a TTL is a transaction, because the TTL applies only to a new counter. */
export function addMessage(
  key: Bytes,
  by: bigint | number,
  { ttlMs, if: condition }: AddOptions,
): { modify: ModifyRequest } | { txn: TxnRequest } {
  const modify = { key: unlessEmpty(key), add: String(by), condition: conditionMessage(condition) };
  if (ttlMs === undefined) return { modify };
  if (condition) throw new InvalidArgumentError('an add with a TTL cannot have a condition');
  const then = [{ put: putMessage(key, modify.add, { ttlMs }) }];
  return { txn: { compares: [{ key: modify.key, absent: true }], then, otherwise: [{ modify }] } };
}

export function putResult({ applied, version }: { applied: boolean; version: string }): PutResult {
  return { applied, version: BigInt(version) };
}

export function deleteResult({ deleted, version }: { deleted: boolean; version: string }): DeleteResult {
  return { deleted, version: BigInt(version) };
}

export function addResult(response: ModifyResponse): AddResult {
  return { ...putResult(response), number: BigInt(response.number) };
}

export function addResultOfTxn({ results }: TxnResponse, by: bigint | number): AddResult {
  const { put, modify } = results[0]!;
  return put ? { ...putResult(put), number: BigInt(by) } : addResult(modify!);
}
