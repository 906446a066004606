// Tests of the viewer for hashes, lists, sets, sorted sets and streams.

import { readFileSync } from 'node:fs';

import AxeBuilder from '@axe-core/playwright';
import { expect, type Page, test } from '@playwright/test';

import { decodeReply } from '../src/api/commands';
import { urlOf } from './cluster';
import { createTable, open, put, takePicture } from './page';

async function command(page: Page, table: string, name: string, ...rest: (string | number | Buffer)[]) {
  const encoded = rest.map((argument) => Buffer.from(typeof argument === 'number' ? String(argument) : argument).toString('base64'));
  const response = await page.request.post(`${urlOf(2)}/api/v1/tables/${table}/command`, { data: { command: [name, ...encoded], encoding: 'base64' } });
  expect(response.status(), await response.text()).toBe(200);
  return (await response.json()).reply;
}

const range = (start: number, end: number) => Array.from({ length: end - start }, (_, offset) => String(start + offset));
const panel = (page: Page) => page.getByRole('region', { name: 'Item', exact: true });
const elements = (page: Page) => page.getByRole('region', { name: 'Elements', exact: true });
const button = (page: Page, name: string) => panel(page).getByRole('button', { name, exact: true });

/** Clicks a button, and waits for the rows with these names. */
async function turn(page: Page, name: string, rows: string[]) {
  await button(page, name).click();
  await expect(elements(page).getByRole('rowheader')).toHaveText(rows);
}

test('each string of a reply is text or binary by itself', () => {
  const text = (text: string) => ({ kind: 'text', text });
  const bytes = (text: string) => ({ kind: 'bytes', text });
  expect(decodeReply(['w6Q=', '/wA=', 'AAE=', '77u/YQ==', 1.5, null], true)).toEqual([text('ä'), bytes('/wA='), bytes('AAE='), text('\ufeffa'), 1.5, null]);
  expect(decodeReply(['w6Q=', '\0\x01', 'a\n'], false)).toEqual([text('w6Q='), bytes('AAE='), text('a\n')]);
  expect(decodeReply([{ bGFn: 3 }], true)).toEqual([[text('lag'), 3]]);
});

test('lists, sorted sets and streams are paged in both directions', async ({ page }) => {
  const table = await createTable(page);
  await command(page, table, 'RPUSH', 'jobs', ...range(0, 120).map((n) => `job-${n}`));
  await command(page, table, 'ZADD', 'scores', ...range(0, 119).flatMap((n) => [`${n}.5`, `player-${n}`]), '+inf', 'champion');
  const fill = "for n = 0, 119 do redis.call('xadd', KEYS[1], '1-' .. n, 'order', n, 'status', 'paid') end";
  await command(page, table, 'EVAL', fill, 1, 'orders');
  await command(page, table, 'XGROUP', 'CREATE', 'orders', 'billing', 0);
  await command(page, table, 'XREADGROUP', 'GROUP', 'billing', 'worker', 'COUNT', 3, 'STREAMS', 'orders', '>');
  const types = [
    { key: 'jobs', type: 'List (120 elements)', prefix: '', lastRow: '119 job-119' },
    { key: 'scores', type: 'Sorted set (120 members)', prefix: '', lastRow: '119 champion inf' },
    { key: 'orders', type: 'Stream (120 entries)', prefix: '1-', lastRow: '1-119 order: 119, status: paid' },
  ];
  for (const { key, type, prefix, lastRow } of types) {
    const rows = (start: number, end: number) => range(start, end).map((n) => prefix + n);
    await open(page, `/tables/${table}/data`);
    await page.getByRole('row', { name: `${key} ${type}` }).getByRole('button').click();
    await turn(page, 'Next', rows(50, 100));
    await turn(page, 'Next', rows(100, 120));
    await expect(button(page, 'Next')).toBeDisabled();
    await expect(elements(page).getByRole('row').last()).toHaveAccessibleName(lastRow);
    await turn(page, 'Previous', rows(50, 100));
    await turn(page, 'Last', rows(70, 120));
    await turn(page, 'First', rows(0, 50));
    await expect(button(page, 'Previous')).toBeDisabled();
    await expect(page.getByRole('textbox')).toHaveCount(0);
  }
  await expect(page.getByRole('region', { name: 'Consumer groups' }).getByRole('row').last()).toHaveAccessibleName('billing 1 3 117 1-2');
  await takePicture(page, 'table-data-stream');
  const { violations } = await new AxeBuilder({ page }).analyze();
  expect(violations.map(({ id, nodes }) => `${id} ${nodes[0]?.html}`)).toEqual([]);
  await button(page, 'order: 0, status: paid').click();
  await expect(page.getByRole('dialog').getByRole('rowheader')).toHaveText(['order', 'status']);
});

test('the pages of a hash or a set have each element once', async ({ page }) => {
  const table = await createTable(page);
  const names = range(0, 150);
  await command(page, table, 'HSET', 'hash', ...names.flatMap((name) => [name, `value-${name}`]));
  await command(page, table, 'SADD', 'set', ...names);
  for (const key of ['hash', 'set']) {
    await open(page, `/tables/${table}/data?key=${key}`);
    const rows = elements(page).getByRole('rowheader');
    const pages: string[][] = [];
    for (const number of [0, 1, 2]) {
      if (number > 0) await button(page, 'Next').click();
      await expect(rows.first()).not.toHaveText(pages.at(-1)?.[0] ?? '');
      pages.push(await rows.allTextContents());
    }
    expect(pages.flat().sort()).toEqual(names.toSorted());
    await expect(button(page, 'Next')).toBeDisabled();
    await turn(page, 'Previous', pages[1] ?? []);
    await turn(page, 'First', pages[0] ?? []);
  }
});

test('a binary key has binary and text elements', async ({ page }) => {
  const table = await createTable(page);
  await command(page, table, 'HSET', Buffer.from([255, 254]), 'näme', Buffer.from([0, 255, 1]), 'markup', '<img src=x>');
  await open(page, `/tables/${table}/data`);
  await page.getByRole('button', { name: '0xfffe' }).click();
  await expect(elements(page).getByRole('button')).toHaveText(['näme', 'Binary (3 B) 00 ff 01', 'markup', '<img src=x>']);
  await button(page, 'Binary (3 B) 00 ff 01').click();
  const download = page.waitForEvent('download');
  await button(page, 'Download').click();
  expect([...readFileSync(await (await download).path())]).toEqual([0, 255, 1]);
});

test('a page has fewer elements if they are too large for one reply', async ({ page }) => {
  const table = await createTable(page);
  for (const letter of 'abc') await command(page, table, 'RPUSH', 'large', letter.repeat(6 << 20));
  await open(page, `/tables/${table}/data?key=large`);
  await expect(elements(page).getByRole('rowheader')).toHaveText(['0', '1']);
  await turn(page, 'Next', ['2']);
  await elements(page).getByRole('button').click();
  await expect(page.getByRole('dialog')).toContainText('Text (6 MiB)');
});

test('a collection shrinks, changes its type, and vanishes while it is open', async ({ page }) => {
  const table = await createTable(page);
  await command(page, table, 'RPUSH', 'key', ...range(0, 200));
  await open(page, `/tables/${table}/data?key=key`);
  await turn(page, 'Last', range(150, 200));
  await command(page, table, 'LTRIM', 'key', 0, 59);
  await turn(page, 'Previous', range(10, 60));
  await expect(panel(page)).toContainText('List (60 elements)');

  await command(page, table, 'DEL', 'key');
  await command(page, table, 'SADD', 'key', 'member');
  await turn(page, 'Previous', ['member']);
  await expect(page.getByRole('alert')).toHaveCount(0);

  await command(page, table, 'DEL', 'key');
  await button(page, 'Refresh').click();
  await expect(page.getByRole('alert')).toContainText('There is no such key');
  await expect(elements(page)).toHaveCount(0);
});

test('an edit cannot overwrite a collection', async ({ page }) => {
  const table = await createTable(page);
  await put(page, table, 'key', 1);
  await open(page, `/tables/${table}/data?key=key`);
  await page.getByLabel('Value').fill('2');
  await command(page, table, 'DEL', 'key');
  await command(page, table, 'SADD', 'key', 'member');
  await button(page, 'Save').click();
  await expect(page.getByRole('alert')).toContainText('Set (1 member). A value cannot overwrite a collection');
  await expect(button(page, 'Overwrite')).toHaveCount(0);
  await turn(page, 'Discard', ['member']);
});

test('the TTL of a collection is set and removed, and the collection is deleted', async ({ page }) => {
  const table = await createTable(page);
  await command(page, table, 'HSET', 'session', 'user', 'ann');
  await open(page, `/tables/${table}/data?key=session`);
  await page.getByLabel('TTL (seconds)').fill('7200');
  await button(page, 'Set TTL').click();
  await expect(panel(page)).toContainText('2 h');
  await button(page, 'Remove TTL').click();
  await expect(button(page, 'Remove TTL')).toHaveCount(0);
  expect(await command(page, table, 'TTL', 'session')).toBe(-1);
  await button(page, 'Delete').click();
  await page.getByRole('dialog').getByRole('button', { name: 'Delete' }).click();
  await expect(page.getByText('No results')).toBeVisible();
});
