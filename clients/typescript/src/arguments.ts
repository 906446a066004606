// Checks the arguments of calls before anything is sent, because JavaScript does not check their types.
// Errors name an argument, but never show its value: it may be a secret.

import { isUint8Array } from 'node:util/types';

import type { TableOptions } from './client.js';
import { InvalidArgumentError } from './errors.js';
import type { LockOptions, TryLockOptions } from './lock.js';
import type { AddOptions, Condition, GetOptions, PutJsonOptions, PutOptions } from './operation.js';
import type { CallOptions, Options } from './options.js';
import type { PageOptions } from './pages.js';
import type { CountOptions, IndexOptions, QueryCondition, QueryOptions, ScanOptions } from './table.js';
import type { WatchOptions } from './watch.js';

/** Throws if a value is not valid for the argument with this name. */
type Check = (value: unknown, name: string) => void;
/** A check for each field of a type, so that a new option cannot be forgotten here. */
type Fields<T> = Record<keyof T, Check>;

function is(expected: string, holds: (value: unknown) => boolean): Check {
  return (value, name) => {
    if (!holds(value)) throw new TypeError(`${name} must be ${expected}`);
  };
}

function integer(min: bigint, max: bigint): Check {
  return is(`a bigint or a safe integer from ${min} to ${max}`, (value) => {
    const isInteger = typeof value === 'bigint' || Number.isSafeInteger(value);
    return isInteger && (value as bigint) >= min && (value as bigint) <= max;
  });
}

function choice(...names: string[]): Check {
  return is(`one of ${names.join(', ')}`, (value) => names.includes(value as string));
}

function list(element: Check): Check {
  return (value, name) => {
    if (!Array.isArray(value)) throw new TypeError(`${name} must be an array`);
    for (const [index, each] of value.entries()) element(each, `${name}[${index}]`);
  };
}

/** An object with some of these fields. Of the `exclusive` groups of fields, it uses at most one. */
function options<T>(fields: Fields<T>, ...exclusive: (keyof T)[][]): Check {
  return (value, name) => {
    object(value, name);
    const given = value as T;
    for (const field in given) {
      if (!Object.hasOwn(fields, field)) {
        throw new TypeError(`${name}.${field} is unknown: use ${Object.keys(fields).join(', ')}`);
      }
      if (given[field] !== undefined) fields[field](given[field], `${name}.${field}`);
    }
    const isUsed = (field: keyof T) => given[field] !== undefined && given[field] !== false;
    const used = exclusive.flatMap((group) => group.find(isUsed) ?? []);
    if (used.length > 1) throw new TypeError(`${name} cannot combine ${used.join(' and ')}`);
  };
}

/** An object of one of several forms: required fields, of which the first selects it, and optional ones. */
function oneOf(...forms: [required: Record<string, Check>, optional?: Record<string, Check>][]): Check {
  const tags = forms.map(([required]) => Object.keys(required)[0]!);
  const checks = forms.map(([required, optional]) => options({ ...required, ...optional }));
  return (value, name) => {
    object(value, name);
    const given = value as Record<string, unknown>;
    const index = tags.findIndex((tag) => tag in given);
    if (index < 0) throw new TypeError(`${name} must have one of ${tags.join(', ')}`);
    checks[index]!(value, name);
    for (const field in forms[index]![0]) {
      if (given[field] === undefined) throw new TypeError(`${name}.${field} is missing`);
    }
  };
}

const isObject = (value: unknown) => Object.prototype.toString.call(value) === '[object Object]';
// UTF-8 cannot encode half of a surrogate pair.
const isText = (value: unknown) => typeof value === 'string' && value.isWellFormed();

export const text = is('a well-formed string', isText);
export const bytes = is(
  'a well-formed string or a Uint8Array: store other values with putJson',
  (value) => isText(value) || isUint8Array(value),
);
export const addend = integer(-(2n ** 63n), 2n ** 63n - 1n);
const object = is('an object', isObject);
const flag = is('true or false', (value) => typeof value === 'boolean');
const onlyTrue = is('true', (value) => value === true);
const unsigned = integer(0n, 2n ** 64n - 1n);
// `JSON.stringify` writes a version as decimal text.
const version: Check = (value, name) =>
  unsigned(typeof value === 'string' && /^\d+$/.test(value) ? BigInt(value) : value, name);
const amount = is('a number that is not negative', (value) => typeof value === 'number' && value >= 0);
const finite = is('a finite number', (value) => typeof value === 'number' && Math.abs(value) < 2 ** 53);
const ttl: Check = (value, name) => {
  finite(value, name);
  if ((value as number) <= 0) throw new InvalidArgumentError('a TTL must be greater than zero');
};

/** `JSON.stringify` turns `NaN` into `null`, with which a patch deletes a member, and a `Map` into `{}`. */
export const json: Check = (value, name) => {
  if (value === undefined) throw new TypeError(`${name} is missing`);
  if (typeof value === 'string') return text(value, name);
  JSON.stringify(value, function (this: Record<string, unknown>, member, part: unknown) {
    const original = this[member];
    const isScalar = typeof part === 'string' || typeof part === 'boolean' || Number.isFinite(part);
    const isContainer = Array.isArray(part) || (isObject(part) && !isUint8Array(original));
    const isLeftOut = part === undefined && !Array.isArray(this);
    if (original === null || isScalar || isContainer || isLeftOut) return part;
    throw new TypeError(`${name} contains a value that JSON cannot represent`);
  });
};

const condition = oneOf([{ absent: onlyTrue }], [{ exists: onlyTrue }], [{ version }]);
const compare = oneOf(
  [{ absent: onlyTrue, key: bytes }],
  [{ exists: onlyTrue, key: bytes }],
  [{ version, key: bytes }],
  [{ versionBelow: version, key: bytes }],
  [{ value: bytes, key: bytes }],
  [{ matches: text, key: bytes }],
);
const call: Fields<CallOptions> = {
  deadlineMs: amount,
  signal: is('an AbortSignal', (value) => 'aborted' in Object(value)),
};
const get: Fields<GetOptions> = { stale: flag, paths: list(text), touchMs: ttl };
const write: Fields<PutJsonOptions & AddOptions> = { ttlMs: ttl, if: condition };
const put: Fields<PutOptions> = { ...write, content: choice('bytes', 'text', 'json') };
const page: Fields<PageOptions> = {
  ...call,
  limit: amount,
  reverse: flag,
  keysOnly: flag,
  stale: flag,
  snapshotMs: amount,
  cursor: bytes,
};
const range = { start: bytes, end: bytes, prefix: bytes };
const query: Fields<QueryCondition> = {
  equals: text,
  in: list(text),
  prefix: text,
  from: text,
  to: text,
  missing: flag,
};
const queryGroups: (keyof QueryCondition)[][] = [['equals'], ['in'], ['prefix'], ['from', 'to'], ['missing']];
const campaign = { ...call, ttlMs: ttl };

export const patch = oneOf([{ merge: json }], [{ json }]);
export const operations = list(
  oneOf(
    [{ get: bytes }, get],
    [{ exists: bytes }],
    [{ put: bytes, value: bytes }, put],
    [{ putJson: bytes, value: json }, write],
    [{ delete: bytes }, { if: condition }],
    [{ add: bytes }, { ...write, by: addend }],
    [{ merge: json, patch: bytes }, { if: condition }],
    [{ json, patch: bytes }, { if: condition }],
  ),
);
export const txn = options({ if: list(compare), then: operations, else: operations });
export const command = list(
  is('a well-formed string, a Uint8Array, a number or a bigint', (value) => {
    return isText(value) || isUint8Array(value) || typeof value === 'number' || typeof value === 'bigint';
  }),
);
export const callOptions = options(call);
export const getOptions = options({ ...call, ...get });
export const writeOptions = options({ ...call, ...write });
export const putOptions = options({ ...call, ...put });
export const conditionOptions = options<CallOptions & { if: Condition }>({ ...call, if: condition });
export const batchOptions = options({ ...call, atomic: flag });
export const scanOptions = options<ScanOptions>({ ...page, ...range, filter: text, paths: list(text) });
export const queryOptions = options<QueryOptions>({ ...page, ...query }, ...queryGroups);
export const countOptions = options<CountOptions>({ ...call, ...query, stale: flag }, ...queryGroups);
export const campaignOptions = options(campaign);
export const tryCampaignOptions = options({ ...campaign, waitMs: amount });
export const lockOptions = options<LockOptions>({ ...campaign, value: bytes });
export const tryLockOptions = options<TryLockOptions>({ ...campaign, value: bytes, waitMs: amount });
export const tableOptions = options<TableOptions>({
  ...call,
  partitions: is(
    'a positive integer',
    (value) => typeof value === 'number' && value > 0 && value >>> 0 === value,
  ),
  defaultTtlMs: ttl,
  jsonOnly: flag,
  ifAbsent: flag,
});
export const indexOptions = options<IndexOptions>({
  ...call,
  type: choice('string', 'number', 'bool', 'timestamp'),
  unique: flag,
});
export const watchOptions = options<WatchOptions>(
  {
    ...call,
    ...range,
    key: bytes,
    withItems: flag,
    keysOnly: flag,
    before: flag,
    token: bytes,
    restartIfCompacted: flag,
  },
  ['key'],
  ['prefix'],
  ['start', 'end'],
);
export const clientOptions = options<Options>({
  deadlineMs: amount,
  attemptTimeoutMs: amount,
  connectTimeoutMs: amount,
  user: text,
  password: text,
  passwordFile: text,
  userFolder: text,
  caFile: text,
  certificateFile: text,
  keyFile: text,
  useMap: flag,
});
