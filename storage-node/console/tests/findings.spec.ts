// Tests of the findings of the view Top. They need no browser.

import { expect, test } from '@playwright/test';

import type { Schemas } from '../src/api/client';
import { findingsOf } from '../src/top/findings';

type Top = Schemas['Top'];
type Node = Schemas['TopNode'];

function usage(calls: number, size = 200, executionSeconds = 0.00002): Schemas['TopUsage'] {
  return { callsPerSecond: calls, bytesPerSecond: calls * size, secondsPerSecond: calls * 0.005, executionSecondsPerSecond: calls * executionSeconds };
}

const wait = (cause: string, requests: number) => ({ cause, requests, isLimit: false, description: '', rejectionsPerSecond: 0 });

/** Three busy nodes, whose requests wait mostly for their disks. */
function nodes(third: Partial<Node> = {}, all: Partial<Node> = {}): Node[] {
  const processor = { processorUsedCores: 2, processorFreeCores: 2, processorDelaySeconds: 0.0002 };
  const node = { ...processor, callsPerSecond: 10_000, syncSeconds: 0.004, states: [], waits: [wait('disk', 20), wait('replication', 5)], ...all };
  return [{ ...node, name: 'node-1' }, { ...node, name: 'node-2' }, { ...node, name: 'node-3', ...third }];
}

/** The findings of an even load with these changes. */
function findingsWith(changes: Partial<Top>) {
  const total = usage(30_000);
  const rows = { tables: [{ table: 'orders', usage: total }], operations: [{ operation: 'put', usage: total }], users: [{ user: 'shop', usage: total }] };
  return findingsOf({ missingNodes: [], total, ...rows, keys: [], clients: [], nodes: nodes(), ...changes });
}

const messagesOf = (changes: Partial<Top>) => findingsWith(changes).map(({ message }) => message);

test('an even load has no findings', () => {
  expect(messagesOf({})).toEqual([]);
  expect(messagesOf({ keys: [{ table: 'orders', key: 'a', usage: usage(3_000) }] })).toEqual([]);
  expect(messagesOf({ nodes: nodes({ syncSeconds: 0.002 }, { syncSeconds: 0.0002 }) })).toEqual([]);
});

test('an idle cluster has no findings', () => {
  const idle = { tables: [], operations: [], users: [], nodes: nodes({ syncSeconds: 0.05 }, { callsPerSecond: 0, waits: [] }) };
  expect(messagesOf({ ...idle, total: usage(0) })).toEqual([]);
  expect(messagesOf({ ...idle, total: usage(2), keys: [{ table: 'locks', key: 'leader', usage: usage(2) }] })).toEqual([]);
});

test('a hot key is found, with its operation and user if they are certain', () => {
  const keys = [{ table: 'orders', key: 'a', usage: usage(15_000) }];
  const hot = 'The key "a" of orders is hot: it gets 50 % of the requests (15,000/s)';
  expect(messagesOf({ keys })).toEqual([`${hot}, mostly with put and from the user shop.`]);
  // The busiest user may be the one that uses the other keys.
  const users = [{ user: 'shop', usage: usage(18_000) }];
  expect(messagesOf({ keys, users })).toEqual([`${hot}, mostly with put.`]);
  expect(messagesOf({ keys, users, operations: [] })).toEqual([`${hot}.`]);
});

test('a hot key can be cached only if it is mostly read', () => {
  const keys = [{ table: 'orders', key: 'a', usage: usage(27_000) }];
  expect(findingsWith({ keys, operations: [{ operation: 'INCR', usage: usage(27_000) }] })[0]?.advice).toMatch(/^Shard it/);
  expect(findingsWith({ keys, operations: [{ operation: 'GET', usage: usage(27_000, 200, 0) }] })[0]?.advice).toMatch(/^Cache it/);
});

test('large values are found by their user, or else by their table', () => {
  const large = usage(50, 1 << 20);
  const total = { ...usage(30_050), bytesPerSecond: usage(30_000).bytesPerSecond + large.bytesPerSecond };
  const tables = [{ table: 'images', usage: large }];
  expect(messagesOf({ total, tables, users: [{ user: 'ann', usage: large }] })).toEqual([
    'The user ann causes 90 % of the bytes: 1 MiB per request, and 200 B for the others.',
  ]);
  expect(messagesOf({ total, tables, users: [{ user: '', usage: total }] })).toEqual([expect.stringMatching(/^The table images causes/)]);
});

test('large values have the size of a key, and explain their slow operation', () => {
  const sender = usage(200, 1 << 18, 0.002);
  const total = { ...usage(300), bytesPerSecond: usage(100).bytesPerSecond + sender.bytesPerSecond };
  const keys = [
    { table: 'orders', key: 'small', usage: usage(10) },
    { table: 'images', key: 'logo', usage: usage(2, 1 << 20) },
  ];
  const load = { total, keys, users: [{ user: 'ann', usage: sender }] };
  const large = 'The user ann causes 100 % of the bytes: 1 MiB per request for keys such as "logo" of images, and 200 B for the others.';
  expect(messagesOf({ ...load, operations: [{ operation: 'SET', usage: sender }] })).toEqual([large]);
  expect(messagesOf({ ...load, operations: [{ operation: 'SORT', usage: usage(10, 200, 0.06) }] })).toEqual([large, expect.stringMatching(/^The operation SORT/)]);
});

test('a slow script is found, with its table and user', () => {
  const script = usage(10, 200, 0.06);
  const operations = [{ operation: 'EVALSHA', script: '0123456789abcdef', usage: script }];
  const users = [
    { user: 'shop', usage: usage(1_000) },
    { user: 'reports', usage: script },
  ];
  const total = usage(1_010, 200, 0.0006);
  expect(messagesOf({ total, operations, users, tables: [{ table: 'orders', usage: total }] })).toEqual([
    'The script 01234567 is slow: it executes for 60 ms per request and 600 ms per second, mostly on orders and from the user reports.',
  ]);
});

test('a node with a slow disk or too little processor time is found', () => {
  const messagesWith = (third: Partial<Node>) => messagesOf({ nodes: nodes(third) });
  expect(messagesWith({ syncSeconds: 0.04 })).toEqual(['The disk of node-3 is slow: a sync takes 40 ms, and 4 ms on other nodes.']);
  expect(messagesWith({ syncSeconds: null, waits: [wait('disk', 300)] })).toEqual(['Requests on node-3 wait mostly for the disk: 300 at a time.']);
  expect(messagesWith({ processorDelaySeconds: 0.02 })).toEqual(['node-3 is short of processor time: a task waits 20 ms, and 0.2 ms on other nodes.']);
});
