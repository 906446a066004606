// Operations as values, for batches and transactions, and their results.

import { type Bytes, toBuffer } from './bytes.js';
import { ConditionNotMetError, InvalidArgumentError, type TrilithError } from './errors.js';
import { errorOf } from './failure.js';
import { type Content, Item } from './item.js';
import { serializable } from './json.js';
import {
  type ConditionMessage,
  type DeleteResponse,
  type GetRequest,
  type ModifyRequest,
  type ModifyResponse,
  type OperationMessage,
  type PutRequest,
  type PutResponse,
  type ResultMessage,
  type TxnRequest,
  type TxnResponse,
  ttlMessage,
  unlessDefault,
  unlessEmpty,
} from './messages.js';

/**
 * The condition of a write: the key must not exist, must exist, or must have this version. A version can also
 * be the text that `JSON.stringify` writes.
 */
export type Condition = { absent: true } | { exists: true } | { version: bigint | string };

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
  /** Converts the result. The only failure that it may have is a condition that does not hold. */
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
    const resultOf = (result: ResultMessage) => deleteResult(result.delete ?? conditionErrorIn(result));
    return encoded(operation.delete, { delete: request }, resultOf);
  }
  if ('putJson' in operation) {
    const { putJson: put, value, ...options } = operation;
    return encode({ ...options, put, value: JSON.stringify(value), content: 'json' });
  }
  if ('put' in operation) {
    const put = putMessage(operation.put, operation.value, operation);
    const resultOf = (result: ResultMessage) => putResult(result.put ?? conditionErrorIn(result));
    return encoded(operation.put, { put }, resultOf, put.value);
  }
  if ('patch' in operation) {
    const modify = patchMessage(operation.patch, operation, operation.if);
    const resultOf = (result: ResultMessage) => putResult(result.modify ?? conditionErrorIn(result));
    return encoded(operation.patch, { modify }, resultOf, modify.merge_patch ?? modify.json_patch);
  }
  const { add: key, by = 1 } = operation;
  return encoded(key, addMessage(key, by, operation), (result) =>
    result.txn ? addResultOfTxn(result.txn, by) : addResult(result.modify ?? conditionErrorIn(result)),
  );
}

function conditionErrorIn({ failure }: ResultMessage): ConditionNotMetError {
  return conditionError(errorOf(failure!));
}

/** For `catch`: returns the error of a condition that does not hold, and throws any other one. */
export function conditionError(error: unknown): ConditionNotMetError {
  if (error instanceof ConditionNotMetError) return error;
  throw error;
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
  if (!condition) return undefined;
  if ('version' in condition) return { version: String(condition.version) };
  return { exists: 'exists' in condition };
}

export function getMessage(table: string | undefined, key: Bytes, options: GetOptions): GetRequest {
  const { stale, paths, touchMs } = options;
  return { table, key: unlessEmpty(key), stale: unlessDefault(stale), paths, touch_ms: ttlMessage(touchMs) };
}

/** The fields of a put, except for the table. */
export function putMessage(key: Bytes, value: Bytes, options: PutOptions): PutRequest {
  const { content = 'bytes' } = options;
  return {
    key: unlessEmpty(key),
    value: unlessEmpty(value),
    condition: conditionMessage(options.if),
    ttl_ms: ttlMessage(options.ttlMs),
    content: content === 'bytes' ? undefined : `CONTENT_KIND_${content.toUpperCase()}`,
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
  return { txn: { compares: [{ key: modify.key, exists: false }], then, otherwise: [{ modify }] } };
}

export function putResult(response: PutResponse | ConditionNotMetError): PutResult {
  return response instanceof ConditionNotMetError
    ? serializable({ applied: false, version: response.currentVersion })
    : serializable({ applied: true, version: BigInt(response.version) });
}

export function deleteResult(response: DeleteResponse | ConditionNotMetError): DeleteResult {
  return response instanceof ConditionNotMetError
    ? serializable({ deleted: false, version: response.currentVersion })
    : serializable({ deleted: response.deleted, version: 0n });
}

export function addResult(response: ModifyResponse | ConditionNotMetError): AddResult {
  const number = response instanceof ConditionNotMetError ? 0n : BigInt(response.number);
  return Object.assign(putResult(response), { number });
}

export function addResultOfTxn({ results }: TxnResponse, by: bigint | number): AddResult {
  const { put, modify } = results[0]!;
  return addResult(put ? { version: put.version, number: String(by) } : modify!);
}
