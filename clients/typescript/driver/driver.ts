// Runs calls that it reads as JSON lines from standard input, for the tests that all clients share. See
// clients/contract/README.md.

import { createInterface } from 'node:readline';

import * as trilith from 'trilith';
import type { CallOptions, Compare, Condition, Content, Item, Operation, Reply, Table } from 'trilith';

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
}

interface Request extends Omit<JsonOperation, 'if'> {
  id: number;
  table?: string;
  cancel_after_ms?: number;
  if?: JsonCondition | ({ key: JsonBytes } & (JsonCondition | { value: JsonBytes }))[];
  stale?: boolean;
  paths?: string[];
  by: number;
  merge?: string;
  json_patch?: string;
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
  index: string;
  equals?: string;
  from?: string;
  to?: string;
  with_items?: boolean;
  events: number;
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
const calls = new Set<Promise<void>>();
for await (const line of createInterface({ input: process.stdin })) {
  const call = answer(JSON.parse(line) as Request);
  calls.add(call);
  void call.then(() => calls.delete(call));
}
await Promise.all(calls);
client.close();

async function answer(request: Request) {
  const { id, table, cancel_after_ms } = request;
  const options: CallOptions =
    cancel_after_ms === undefined ? {} : { signal: AbortSignal.timeout(cancel_after_ms) };
  try {
    print({ id, ok: await run(table ? client.table(table) : client, request, options) });
  } catch (error) {
    print({ id, ...failed(error) });
  }
}

async function run(table: Table, request: Request, options: CallOptions): Promise<unknown> {
  const key = bytes(request.key ?? '');
  const condition = Array.isArray(request.if) ? undefined : conditionOf(request.if);
  const { limit, reverse } = request;
  switch (request.op) {
    case 'get':
      return itemOf(await table.get(key, { ...options, stale: request.stale, paths: request.paths }));
    case 'put': {
      const { ttl_ms: ttlMs, content } = request;
      return table.put(key, bytes(request.value), { ...options, ttlMs, content, if: condition });
    }
    case 'delete':
      return table.delete(key, { ...options, if: condition });
    case 'exists':
      return table.exists(key, options);
    case 'add':
      return table.add(key, request.by, options);
    case 'patch': {
      const { merge, json_patch: json } = request;
      return table.patch(key, merge === undefined ? { json } : { merge }, { ...options, if: condition });
    }
    case 'batch': {
      const { applied, results } = await table.batch(request.operations.map(operationOf), {
        ...options,
        atomic: request.atomic,
      });
      return { applied, results: results.map(resultOf) };
    }
    case 'txn': {
      const compares = (Array.isArray(request.if) ? request.if : []).map((compare): Compare => {
        const key = bytes(compare.key);
        return 'value' in compare ? { key, value: bytes(compare.value) } : { key, ...conditionOf(compare)! };
      });
      const txn = { if: compares, then: request.then.map(operationOf), else: request.else?.map(operationOf) };
      const { succeeded, results } = await table.txn(txn, options);
      return { succeeded, results: results.map(resultOf) };
    }
    case 'command': {
      const command = request.arguments.map((each) => (typeof each === 'object' ? bytes(each) : each));
      return replyOf(await table.command(command, options));
    }
    case 'scan': {
      const { keys_only: keysOnly, filter } = request;
      const [start, end, prefix] = [request.start, request.end, request.prefix].map((edge) =>
        bytes(edge ?? ''),
      );
      return all(table.scan({ ...options, start, end, prefix, limit, reverse, keysOnly, filter }));
    }
    case 'query': {
      const { index, equals, prefix, from, to } = request;
      return all(
        table.query(index, { ...options, equals, prefix: prefix as string, from, to, limit, reverse }),
      );
    }
    case 'watch': {
      const prefix = bytes(request.prefix ?? '');
      const watch = table.watch({ ...options, prefix, withItems: request.with_items });
      await watch.start();
      print({ id: request.id, watching: true });
      const events: object[] = [];
      for await (const event of watch) {
        if (event.kind === 'synced' || event.kind === 'restart') continue;
        const value = 'item' in event ? { value: event.item.value, content: event.item.content } : {};
        events.push({ kind: event.kind, key: 'key' in event ? event.key : '', ...value });
        if (events.length >= request.events) break;
      }
      return events;
    }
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

async function all(items: AsyncIterable<Item>): Promise<object[]> {
  const result = [];
  for await (const { key, value, version, content } of items) result.push({ key, value, version, content });
  return result;
}

function operationOf({ op, key, value, ttl_ms: ttlMs, content, if: condition }: JsonOperation): Operation {
  switch (op) {
    case 'get':
      return { get: bytes(key) };
    case 'exists':
      return { exists: bytes(key) };
    case 'put':
      return { put: bytes(key), value: bytes(value), ttlMs, content, if: conditionOf(condition) };
    case 'delete':
      return { delete: bytes(key), if: conditionOf(condition) };
    default:
      throw new trilith.InvalidArgumentError(`not possible in a batch: ${op}`);
  }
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
  throw error;
}

function itemOf(item: Item | null): object | null {
  return item && { value: item.value, version: item.version, ttl_ms: item.ttlMs };
}

function bytes(value: JsonBytes): Buffer {
  return typeof value === 'string' ? Buffer.from(value) : Buffer.from(value.hex, 'hex');
}

function json(bytes: Buffer): JsonBytes {
  const text = bytes.toString();
  return Buffer.from(text).equals(bytes) ? text : { hex: bytes.toString('hex') };
}

/** Prints a line. Bytes and versions can be anywhere in it. */
function print(line: object) {
  const text = JSON.stringify(line, function (this: Record<string, unknown>, name, value: unknown) {
    // Buffers have a conversion of their own, which has been applied to `value`.
    const original = this[name];
    if (Buffer.isBuffer(original)) return json(original);
    return typeof original === 'bigint' ? Number(original) : value;
  });
  process.stdout.write(`${text}\n`);
}
