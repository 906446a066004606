// Runs calls that it reads as JSON lines from standard input, for the tests that all clients share. See
// clients/contract/README.md.

import { once } from 'node:events';
import { createInterface } from 'node:readline';

import * as trilith from 'trilith';
import type {
  CallOptions,
  Compare,
  Condition,
  Content,
  IndexOptions,
  Item,
  Leader,
  Lock,
  Operation,
  Page,
  Reply,
  Table,
  WatchEvent,
} from 'trilith';

import { failureOfStatus } from './node_modules/trilith/dist/messages.js';
import { errorOf } from './node_modules/trilith/dist/failure.js';
import {
  AttemptFailure,
  AttemptHistory,
  type Effect,
  decide,
  finalError,
} from './node_modules/trilith/dist/retry.js';

/** Bytes: text, or an object if they are not valid UTF-8. */
type JsonBytes = string | { hex: string };
type JsonCondition = { absent: true } | { exists: true } | { version: number };
type JsonCompare =
  | { guard: string }
  | ({ key: JsonBytes } & (
      JsonCondition | { version_below: number } | { value: JsonBytes } | { matches: string }
    ));
interface JsonStatus {
  code: number;
  message: string;
  details?: string;
}
type JsonFailure = 'not_sent' | 'no_response' | JsonStatus;

interface JsonOperation {
  op: string;
  key: JsonBytes;
  value: JsonBytes;
  ttl_ms?: number;
  content?: Content;
  if?: JsonCondition;
  json?: unknown;
  stale?: boolean;
  paths?: string[];
  touch_ms?: number;
  by: number;
  merge?: string;
  json_patch?: string;
}

interface Request extends Omit<JsonOperation, 'if'> {
  id: number;
  table?: string;
  cancel_after_ms?: number;
  deadline_ms?: number;
  if?: JsonCondition | JsonCompare[];
  operations: JsonOperation[];
  atomic?: boolean;
  then: JsonOperation[];
  else?: JsonOperation[];
  arguments: (JsonBytes | number)[];
  start?: JsonBytes;
  end?: JsonBytes;
  prefix?: JsonBytes;
  limit?: number;
  reverse?: boolean;
  keys_only?: boolean;
  filter?: string;
  snapshot_ms?: number;
  cursor?: JsonBytes;
  page?: boolean;
  index: string;
  equals?: string;
  in?: string[];
  missing?: boolean;
  from?: string;
  to?: string;
  with_items?: boolean;
  token?: JsonBytes;
  restart_if_compacted?: boolean;
  before?: boolean;
  events: number;
  handle: string;
  wait_ms?: number;
  partitions?: number;
  default_ttl_ms?: number;
  json_only?: boolean;
  if_absent?: boolean;
  path: string;
  type?: IndexOptions['type'];
  unique?: boolean;
  effect: Effect;
  earlier: JsonFailure[];
  failure: JsonFailure;
  at_deadline?: boolean;
  status: JsonStatus;
}

/** An operation of another language, such as a fork. */
class Unsupported extends trilith.TrilithError {
  readonly code = 'Unsupported';
}

const { TRILITH_DRIVER_DEADLINE_MS, TRILITH_DRIVER_ATTEMPT_MS } = process.env;
const client = new trilith.Client(process.argv[2], {
  ...(TRILITH_DRIVER_DEADLINE_MS && { deadlineMs: Number(TRILITH_DRIVER_DEADLINE_MS) }),
  ...(TRILITH_DRIVER_ATTEMPT_MS && { attemptTimeoutMs: Number(TRILITH_DRIVER_ATTEMPT_MS) }),
});
const locks = new Map<string, Lock>();
const calls = new Set<Promise<void>>();
for await (const line of createInterface({ input: process.stdin })) {
  const call = answer(JSON.parse(line) as Request);
  calls.add(call);
  void call.then(() => calls.delete(call));
}
// A call that waits for the loss of a lock does not keep the process alive.
const keepAlive = setInterval(() => {}, 60_000);
await Promise.all(calls);
clearInterval(keepAlive);
client.close();

async function answer(request: Request) {
  const { id, table, cancel_after_ms, deadline_ms: deadlineMs } = request;
  const signal = cancel_after_ms === undefined ? undefined : AbortSignal.timeout(cancel_after_ms);
  const options: CallOptions = { deadlineMs, signal };
  try {
    print({ id, ok: await run(table ? client.table(table) : client, request, options) });
  } catch (error) {
    print({ id, ...failed(error) });
  }
}

async function run(table: Table, request: Request, options: CallOptions): Promise<unknown> {
  const key = bytes(request.key ?? '');
  const condition = Array.isArray(request.if) ? undefined : conditionOf(request.if);
  const { ttl_ms: ttlMs, index, stale, paths, keys_only: keysOnly } = request;
  const [start, end, prefix] = [request.start, request.end, request.prefix].map(optionalBytes);
  switch (request.op) {
    case 'get': {
      const item = await table.get(key, { ...options, stale, paths, touchMs: request.touch_ms });
      return item && request.json ? { ...itemOf(item), json: item.json() } : itemOf(item);
    }
    case 'put': {
      const write = { ...options, ttlMs, if: condition };
      if (request.json !== undefined) return table.putJson(key, request.json, write);
      return table.put(key, bytes(request.value), { ...write, content: request.content });
    }
    case 'delete_prefix':
      return table.deletePrefix(prefix!, options);
    case 'delete':
      return table.delete(key, { ...options, if: condition });
    case 'exists':
      return table.exists(key, options);
    case 'add':
      return table.add(key, request.by, { ...options, ttlMs, if: condition });
    case 'patch': {
      const { merge, json_patch: json } = request;
      return table.patch(key, merge === undefined ? { json } : { merge }, { ...options, if: condition });
    }
    case 'batch': {
      const results = await table.batch(request.operations.map(operationOf), {
        ...options,
        atomic: request.atomic,
      });
      return { results: results.map(resultOf) };
    }
    case 'txn': {
      const compares = (Array.isArray(request.if) ? request.if : []).map(compareOf);
      const txn = { if: compares, then: request.then.map(operationOf), else: request.else?.map(operationOf) };
      const { succeeded, results } = await table.txn(txn, options);
      return { succeeded, results: results.map(resultOf) };
    }
    case 'command': {
      const command = request.arguments.map((each) => (typeof each === 'object' ? bytes(each) : each));
      return replyOf(await table.command(command, options));
    }
    case 'scan': {
      const scan = { ...options, ...pageOptions(request), start, end, prefix, paths, filter: request.filter };
      return request.page ? pageOf(await table.scanPage(scan)) : all(table.scan(scan));
    }
    case 'query': {
      const query = { ...options, ...pageOptions(request), ...queryCondition(request) };
      return request.page ? pageOf(await table.queryPage(index, query)) : all(table.query(index, query));
    }
    case 'count':
      return table.count(index, { ...options, ...queryCondition(request), stale });
    case 'watch': {
      const { with_items: withItems, restart_if_compacted: restartIfCompacted, before } = request;
      const keys = { key: optionalBytes(request.key), prefix, start, end };
      const token = optionalBytes(request.token);
      const watch = table.watch({
        ...options,
        ...keys,
        withItems,
        token,
        restartIfCompacted,
        keysOnly,
        before,
      });
      await watch.start();
      print({ id: request.id, watching: true });
      const events: object[] = [];
      for await (const event of watch) if (events.push(eventOf(event)) >= request.events) break;
      return { events, token: watch.token ?? '' };
    }
    case 'lock':
    case 'campaign': {
      const lock = await acquire(table, request, { ...options, ttlMs });
      if (lock) locks.set(request.handle, lock);
      return lock && lock.token;
    }
    case 'held':
      return locks.get(request.handle)!.held;
    case 'lost': {
      const { signal } = locks.get(request.handle)!;
      if (!signal.aborted) await once(signal, 'abort', options).catch(() => options.signal?.throwIfAborted());
      return true;
    }
    case 'release':
      return locks.get(request.handle)!.release(options);
    case 'lock_scope': {
      await using lock = await table.lock(key, { ...options, ttlMs });
      return lock.token;
    }
    case 'leader':
      return table.election(key).leader(options);
    case 'observe': {
      const leaders: (Leader | null)[] = [];
      for await (const leader of table.election(key).observe(options)) {
        if (leaders.length === 0) print({ id: request.id, watching: true });
        if (leaders.push(leader) >= request.events) break;
      }
      return leaders;
    }
    case 'create_table': {
      const { partitions, default_ttl_ms: defaultTtlMs, json_only: jsonOnly, if_absent: ifAbsent } = request;
      await client.createTable(table.name, { ...options, partitions, defaultTtlMs, jsonOnly, ifAbsent });
      return null;
    }
    case 'list_tables':
      return client.listTables(options);
    case 'delete_table':
      await client.deleteTable(table.name, options);
      return null;
    case 'create_index':
      await table.createIndex(index, request.path, {
        ...options,
        type: request.type,
        unique: request.unique,
      });
      return null;
    case 'delete_index':
      await table.deleteIndex(index, options);
      return null;
    case 'slot':
      return trilith.slot(key);
    case 'decide': {
      const history = new AttemptHistory();
      const failure = failureOf(request.failure);
      for (const earlier of [...request.earlier.map(failureOf), failure]) history.record(earlier);
      const decision = (request.at_deadline ? finalError : decide)(request.effect, history, failure);
      if (decision instanceof trilith.TrilithError) return decision.code;
      return typeof decision === 'number' ? `${decision} ms` : decision;
    }
    case 'error': {
      const { code, message, details } = request.status;
      const error = errorOf(
        failureOfStatus(code, message, details ? Buffer.from(details, 'base64') : undefined),
      );
      return { error: error.code, ...error };
    }
    case 'memory':
      // The pipes are standard input and output.
      return process.getActiveResourcesInfo().filter((resource) => resource !== 'PipeWrap').length;
    default:
      throw new Unsupported(request.op);
  }
}

function acquire(table: Table, request: Request, options: trilith.LockOptions): Promise<Lock | null> {
  const [key, value, waitMs] = [bytes(request.key), optionalBytes(request.value), request.wait_ms];
  if (request.op === 'lock') {
    const lock = { ...options, value };
    return waitMs === undefined ? table.lock(key, lock) : table.tryLock(key, { ...lock, waitMs });
  }
  const election = table.election(key);
  if (waitMs === undefined) return election.campaign(value!, options);
  return election.tryCampaign(value!, { ...options, waitMs });
}

function pageOptions({
  limit,
  reverse,
  keys_only,
  stale,
  snapshot_ms,
  cursor,
}: Request): trilith.PageOptions {
  return {
    limit,
    reverse,
    keysOnly: keys_only,
    stale,
    snapshotMs: snapshot_ms,
    cursor: optionalBytes(cursor),
  };
}

function queryCondition({ equals, in: values, prefix, from, to, missing }: Request): trilith.QueryCondition {
  return { equals, in: values, prefix: prefix as string | undefined, from, to, missing };
}

async function all(items: AsyncIterable<Item>): Promise<object[]> {
  const result = [];
  for await (const item of items) result.push(entryOf(item));
  return result;
}

function pageOf({ items, cursor }: Page): object {
  return { items: items.map(entryOf), cursor: cursor ?? '' };
}

function entryOf({ key, value, version, content, size }: Item): object {
  return { key, value, version, content, size };
}

function eventOf(event: WatchEvent): object {
  if (event.kind === 'clear')
    return { kind: 'clear', first_slot: event.firstSlot, last_slot: event.lastSlot };
  if (!('key' in event)) return event;
  const { kind, key, revision, before } = event;
  const { value, content, size }: Partial<Item> = 'item' in event ? event.item : {};
  return { kind, key, revision, value, content, size, before: before?.value };
}

function operationOf(operation: JsonOperation): Operation {
  const { op, ttl_ms: ttlMs, content, json, merge } = operation;
  const [key, condition] = [bytes(operation.key), conditionOf(operation.if)];
  switch (op) {
    case 'get':
      return { get: key, stale: operation.stale, paths: operation.paths, touchMs: operation.touch_ms };
    case 'exists':
      return { exists: key };
    case 'put':
      if (json !== undefined) return { putJson: key, value: json, ttlMs, if: condition };
      return { put: key, value: bytes(operation.value), ttlMs, content, if: condition };
    case 'delete':
      return { delete: key, if: condition };
    case 'add':
      return { add: key, by: operation.by, ttlMs, if: condition };
    case 'patch':
      return {
        patch: key,
        ...(merge === undefined ? { json: operation.json_patch } : { merge }),
        if: condition,
      };
    default:
      throw new trilith.InvalidArgumentError(`not possible in a batch: ${op}`);
  }
}

function compareOf(compare: JsonCompare): Compare {
  if ('guard' in compare) return locks.get(compare.guard)!.guard;
  const key = bytes(compare.key);
  if ('value' in compare) return { key, value: bytes(compare.value) };
  if ('matches' in compare) return { key, matches: compare.matches };
  if ('version_below' in compare) return { key, versionBelow: BigInt(compare.version_below) };
  return { ...conditionOf(compare)!, key };
}

function conditionOf(condition: JsonCondition | undefined): Condition | undefined {
  return condition && 'version' in condition ? { version: BigInt(condition.version) } : condition;
}

function failureOf(failure: JsonFailure): AttemptFailure {
  if (typeof failure === 'string') return new AttemptFailure(failure, failure);
  const { code, message, details } = failure;
  return AttemptFailure.rejected(
    failureOfStatus(code, message, details ? Buffer.from(details, 'base64') : undefined),
  );
}

function resultOf(result: unknown): object {
  if (result instanceof trilith.TrilithError) return failed(result);
  const isItem = result !== null && typeof result === 'object' && 'value' in result;
  return { ok: isItem ? itemOf(result as Item) : result };
}

function replyOf(reply: Reply): unknown {
  if (Array.isArray(reply)) return reply.map(replyOf);
  if (reply instanceof trilith.CommandError) return { error: reply.message };
  if (typeof reply === 'string') return { status: reply };
  if (typeof reply === 'bigint') return { integer: String(reply) };
  return typeof reply === 'number' ? { number: String(reply) } : reply;
}

function failed(error: unknown): object {
  if (error instanceof trilith.CommandError) {
    return { error: error.code, code: error.prefix, message: error.message };
  }
  if (error instanceof trilith.TrilithError) return { error: error.code, message: error.message };
  const { name, message } = error as Error;
  // The reason of `AbortSignal.timeout`.
  if (name === 'TimeoutError') return { error: 'Cancelled', message };
  if (error instanceof TypeError) return { error: 'InvalidArgument', message };
  throw error;
}

function itemOf(item: Item | null): object | null {
  return item && { value: item.value, version: item.version, ttl_ms: item.ttlMs };
}

function bytes(value: JsonBytes): Buffer {
  return typeof value === 'string' ? Buffer.from(value) : Buffer.from(value.hex, 'hex');
}

function optionalBytes(value: JsonBytes | undefined): Buffer | undefined {
  return value === undefined ? undefined : bytes(value);
}

function json(bytes: Buffer): JsonBytes {
  const text = bytes.toString();
  return Buffer.from(text).equals(bytes) ? text : { hex: bytes.toString('hex') };
}

/** Prints a line. Bytes and versions can be anywhere in it. */
function print(line: object) {
  const text = JSON.stringify(line, function (this: Record<string, unknown>, name) {
    // Buffers and results have a conversion of their own, which the contract does not use.
    const original = this[name];
    if (Buffer.isBuffer(original)) return json(original);
    return typeof original === 'bigint' ? Number(original) : original;
  });
  process.stdout.write(`${text}\n`);
}
