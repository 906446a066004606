// Calls as plain JavaScript can make them. No node listens, so a call that is sent has another error.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { inspect } from 'node:util';

import { Client, InvalidArgumentError, UnavailableError } from 'trilith';

import { Item } from './node_modules/trilith/dist/item.js';

const NO_NODE = '127.0.0.1:9';
const db = new Client(NO_NODE, { deadlineMs: 50 });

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
  const item = new Item({ key, value, version: '18446744073709551615', content: 'BYTES', size: '0' });
  const json = { key: 'k', valueBase64: '/w==', version: '18446744073709551615', content: 'bytes', size: 0 };
  assert.deepEqual(JSON.parse(JSON.stringify(item)), json);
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
