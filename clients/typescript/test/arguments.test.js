// Calls as plain JavaScript can make them. No node listens, so a call that is sent has another error.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { inspect } from 'node:util';

import { Client, UnavailableError } from 'trilith';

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
  }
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
    () => db.add('k', 1, { ttlMs: 5 }),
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

test('valid calls are sent', async () => {
  await assert.rejects(db.put('😀', '', { ttlMs: undefined, if: { version: 1 } }), UnavailableError);
  await assert.rejects(db.patch('k', { merge: { a: null, b: undefined, c: new Date() } }), UnavailableError);
});

test('a printed client has no password', () => {
  const client = new Client(NO_NODE, { user: 'ann', password: 'marked' });
  assert.doesNotMatch(inspect(client, { depth: null, showHidden: true }) + JSON.stringify(client), /marked/);
});
