// Calls as plain JavaScript can make them. No node listens, so a call that is sent has another error.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { inspect } from 'node:util';

import { Client, ConditionNotMetError, InvalidArgumentError, UnavailableError } from 'trilith';

import { Item } from './node_modules/trilith/dist/item.js';
import { methods } from './node_modules/trilith/dist/messages.js';
import { encode } from './node_modules/trilith/dist/operation.js';

const NO_NODE = '127.0.0.1:9';
const db = new Client(NO_NODE, { deadlineMs: 50 });
const VERSION = '18446744073709551615';
const throughJson = (value) => JSON.parse(JSON.stringify(value));

test('values that cannot be stored are rejected', async () => {
  for (const value of [{ a: 1 }, 42, true, undefined, null, [], new ArrayBuffer(1), '\ud800']) {
    await assert.rejects(db.put('k', value), TypeError);
    await assert.rejects(db.put(value, 'v'), TypeError);
    await assert.rejects(db.batch([{ put: 'k', value }]), TypeError);
    await assert.rejects(db.txn({ else: [{ put: 'k', value }] }), TypeError);
  }
  for (const by of [1.5, NaN, '1', 2 ** 53, 2n ** 63n]) await assert.rejects(db.add('k', by), TypeError);
  for (const a of [NaN, new Map(), new Date(NaN), Buffer.from('1'), [undefined], () => 1]) {
    await assert.rejects(db.patch('k', { merge: { a } }), TypeError);
    await assert.rejects(db.putJson('k', { a }), TypeError);
    await assert.rejects(db.putJson('k', a), TypeError);
    await assert.rejects(db.batch([{ putJson: 'k', value: { a } }]), TypeError);
  }
  await assert.rejects(db.putJson('k', undefined), TypeError);
});

test('unknown and invalid options are rejected', async () => {
  const calls = [
    () => db.put('k', 'v', { ttl: 5 }),
    () => db.put('k', 'v', 5),
    () => db.put('k', 'v', { ttlMs: NaN }),
    () => db.put('k', 'v', { content: 'xml' }),
    () => db.put('k', 'v', { if: {} }),
    () => db.put('k', 'v', { if: { absent: false } }),
    () => db.put('k', 'v', { if: { version: undefined } }),
    () => db.put('k', 'v', { if: { exists: true, version: 1n } }),
    () => db.put('k', 'v', { if: { version: '' } }),
    () => db.put('k', 'v', { if: { version: '0x10' } }),
    () => db.put('k', 'v', { if: { version: '18446744073709551616' } }),
    () => db.delete('k', { version: 1n }),
    () => db.putJson('k', 1, { content: 'text' }),
    () => db.add('k', 1, { ttl: 5 }),
    () => db.batch([{ add: 'k', by: 1.5 }]),
    () => db.batch([{ patch: 'k' }]),
    () => db.batch([{ patch: 'k', merge: {}, json: [] }]),
    () => db.txn({ if: [{ key: 'k', matches: 10 }] }),
    () => db.deletePrefix(undefined),
    () => db.count('i', { limit: 1 }),
    () => db.lock('k', { waitMs: 5 }),
    () => db.tryLock('k', { ttl: 5 }),
    () => db.election('k').campaign(),
    () => db.election('k').tryCampaign('v', { value: 'w' }),
    () => db.createTable('t', { partitions: 1.5 }),
    () => db.createIndex('i', '$.a', { type: 'text' }),
    () => db.get('k', { paths: '$.a' }),
    () => db.patch('k', { a: 1 }),
    () => db.batch([{ put: 'k', value: 'v', ttl: 5 }]),
    () => db.batch([], { atomically: true }),
    () => db.txn({ when: [{ key: 'k', absent: true }], then: [{ delete: 'k' }] }),
    () => db.txn({ if: [{ key: 'k' }] }),
    () => db.command('GET', 'k'),
    () => db.command(['SET', 'k', undefined]),
    () => db.command(['HSET', 'k', { a: 1 }]),
    () => db.scan('prefix'),
    () => db.scan({ prefix: 7 }),
    () => db.query('i', { equals: 'a', from: 'b' }),
    () => db.watch({ prefx: 'a' }),
    () => db.table(undefined),
    () => new Client(NO_NODE, { ca: 'ca.crt' }),
  ];
  for (const call of calls) await assert.rejects(async () => call(), TypeError, String(call));
});

test('arguments that a request cannot represent are rejected', async () => {
  const calls = [
    () => db.add('k', 1, { ttlMs: 5, if: { exists: true } }),
    () => db.batch([{ add: 'k', ttlMs: 5 }], { atomic: true }),
    () => db.deletePrefix(''),
    () => db.tryLock('k', { ttlMs: 999 }),
    () => new Client(NO_NODE, { userFolder: '/no/such/folder' }),
  ];
  for (const call of calls) await assert.rejects(async () => call(), InvalidArgumentError, String(call));
});

test('an item can be converted to JSON', () => {
  const [key, value] = [Buffer.from('k'), Buffer.from([255])];
  const item = new Item({ key, value, version: VERSION, content: 'CONTENT_KIND_BYTES', size: '0' });
  const json = { key: 'k', valueBase64: '/w==', version: VERSION, content: 'bytes', size: 0 };
  assert.deepEqual(throughJson(item), json);
});

test('the results of writes can be converted to JSON', () => {
  const version = VERSION;
  const detail = { reason: 'REASON_CONDITION_NOT_MET', condition_not_met: { current_version: version } };
  const failure = { code: 10, message: 'why', detail };
  const added = { applied: true, version, number: '1' };
  const cases = [
    [{ put: 'k', value: 'v' }, { put: { version } }, { applied: true, version }],
    [{ put: 'k', value: 'v' }, { failure }, { applied: false, version }],
    [{ patch: 'k', merge: {} }, { modify: { version } }, { applied: true, version }],
    [{ delete: 'k' }, { delete: { deleted: true } }, { deleted: true, version: '0' }],
    [{ delete: 'k' }, { failure }, { deleted: false, version }],
    [{ add: 'k' }, { modify: { version, number: '1' } }, added],
    [{ add: 'k', ttlMs: 5 }, { txn: { results: [{ put: { version } }] } }, added],
  ];
  for (const [operation, response, json] of cases) {
    assert.deepEqual(throughJson(encode(operation).resultOf(response)), json);
  }
});

test('leaders and errors can be converted to JSON', async (t) => {
  t.mock.method(db, 'get', async () => ({ value: Buffer.from('ann'), version: 7n }));
  assert.deepEqual(throughJson(await db.election('k').leader()), { value: 'ann', token: '7' });
  const json = { code: 'ConditionNotMet', message: 'why', currentVersion: '7' };
  assert.deepEqual(throughJson(new ConditionNotMetError('why', 7n)), json);
});

test('an event can be converted to JSON', async (t) => {
  const watch = db.watch();
  const events = [{ kind: 'KIND_DELETE', key: Buffer.from('k'), revision: VERSION }];
  t.mock.method(watch, 'next', async () => ({ events }));
  const { value } = await watch[Symbol.asyncIterator]().next();
  assert.deepEqual(throughJson(value), { kind: 'delete', key: 'k', revision: VERSION });
});

test('a version from JSON is a condition and a compare', async () => {
  await assert.rejects(db.put('k', 'v', { if: { version: VERSION } }), UnavailableError);
  await assert.rejects(db.txn({ if: [{ key: 'k', version: VERSION }] }), UnavailableError);
  await assert.rejects(db.txn({ if: [{ key: 'k', versionBelow: VERSION }] }), UnavailableError);
});

test('a condition is sent with its meaning', () => {
  const { requestSerialize, requestDeserialize } = methods.delete;
  const cases = [
    [{ absent: true }, { is: 'exists', exists: false }],
    [{ exists: true }, { is: 'exists', exists: true }],
    [{ version: 0n }, { is: 'version', version: '0' }],
    [{ version: VERSION }, { is: 'version', version: VERSION }],
  ];
  for (const [condition, sent] of cases) {
    const { message } = encode({ delete: 'k', if: condition });
    assert.deepEqual(requestDeserialize(requestSerialize(message.delete)).condition, sent);
  }
});

test('valid calls are sent', async () => {
  await assert.rejects(db.putJson('k', null), UnavailableError);
  await assert.rejects(db.tryLock('k'), UnavailableError);
  await assert.rejects(db.put('😀', '', { ttlMs: undefined, if: { version: 1 } }), UnavailableError);
  await assert.rejects(db.patch('k', { merge: { a: null, b: undefined, c: new Date() } }), UnavailableError);
});

test('a printed client has no password', () => {
  const client = new Client(NO_NODE, { user: 'ann', password: 'marked' });
  assert.doesNotMatch(inspect(client, { depth: null, showHidden: true }) + JSON.stringify(client), /marked/);
});
