// A tour of the client. It needs a cluster, for example that of `make run`.
// `docs/developing/clients.md` shows the same tour in all languages.

import assert from 'node:assert/strict';

// [connect]
import { OutcomeUnknownError, connect } from 'trilith';

// The endpoints are in TRILITH_ENDPOINT. Otherwise this is a node on this machine.
const db = await connect();

// [values]
await db.put('tour/greeting', 'hello', { ttlMs: 60_000 });
assert.equal((await db.get('tour/greeting'))?.text, 'hello');
assert.equal(await db.get('tour/nothing'), null);

// [json]
await db.putJson('tour/user', { name: 'Ann', age: 31 });
const user = (await db.get('tour/user'))?.json<{ name: string; age: number }>();
assert.equal(user?.age, 31);

// [condition]
await db.put('tour/stock', '5', { if: { absent: true } });
const stock = await db.get('tour/stock');
if (stock) {
  const { applied } = await db.put('tour/stock', '4', { if: { version: stock.version } });
  assert(applied, 'another client has changed the item in the meantime');
}

// [counter]
const { number: visits } = await db.add('tour/visits');
assert(visits > 0n);

// [batch]
const results = await db.batch([
  { put: 'tour/a', value: '1' },
  { put: 'tour/b', value: '2' },
  { get: 'tour/a' },
]);
for (const result of results) if (result instanceof Error) throw result;

// [txn]
const [a, b] = ['tour/{bank}/a', 'tour/{bank}/b'];
await db.put(a, '100');
const transfer = await db.txn({
  if: [{ key: a, matches: '$ >= 10' }],
  then: [
    { add: a, by: -10 },
    { add: b, by: 10 },
  ],
});
assert(transfer.succeeded && transfer.results[0].number === 90n);

// [scan]
for await (const item of db.scan({ prefix: 'tour/' })) {
  assert(item.key.toString().startsWith('tour/'));
}
assert.equal(await db.deletePrefix('tour/{bank}/'), 2);

// [watch]
const watch = db.watch({ prefix: 'tour/' });
await watch.start();
await db.put('tour/greeting', 'bye');
for await (const event of watch) {
  assert(event.kind === 'put' && event.item.text === 'bye');
  break;
}

// [lock]
const lock = await db.lock('tour/{report}/lock');
try {
  // The write is applied only if this client still holds the lock.
  const then = [{ put: 'tour/{report}/result', value: 'done' }];
  assert((await db.txn({ if: [lock.guard], then })).succeeded);
} finally {
  await lock.release();
}

// [election]
const election = db.election('tour/leader');
const leadership = await election.campaign('server-1');
assert.equal(String((await election.leader())?.value), 'server-1');
// A leader works until `leadership.signal` aborts, or until it resigns.
await leadership.release();

// [command]
await db.command(['RPUSH', 'tour/jobs', 'resize']);
const job = await db.command(['LPOP', 'tour/jobs']);
assert.equal(String(job), 'resize');

// [unknown]
try {
  await db.put('tour/order', 'paid');
} catch (error) {
  if (!(error instanceof OutcomeUnknownError)) throw error;
  // No node responded in time. The write may have been applied, or may still be.
  await db.get('tour/order');
}
// [end]
