// Tests of the view Top, and of its findings in other views.

import { expect, type Page, test } from '@playwright/test';

import type { Schemas } from '../src/api/client';
import { urlOf } from './cluster';
import { awaitHealthy, createTable, open, put } from './page';

const list = (page: Page, name: string) => page.getByRole('region', { name, exact: true });
const firstRow = (page: Page, name: string) => list(page, name).getByRole('row').nth(1);

let timers: NodeJS.Timeout[] = [];

/** Reads a key until the test ends. */
function startReading(table: string, key: string, perSecond: number) {
  const read = () =>
    fetch(`${urlOf(1)}/api/v1/tables/${table}/kv/${key}`)
      .then((response) => response.text())
      .catch(() => {});
  timers.push(setInterval(read, 1_000 / perSecond));
}

/** Replaces the load by 100 requests per second on three healthy nodes, with these changes. */
async function mockTop(page: Page, changes: Partial<Schemas['Top']>, third: Partial<Schemas['TopNode']> = {}) {
  const node = { callsPerSecond: 33, processorUsedCores: 1, processorFreeCores: 0, processorDelaySeconds: 0.0002, syncSeconds: 0.001, waits: [] };
  const nodes = [1, 2, 3].map((number) => ({ ...node, name: `node-${number}`, states: ['busy', 'slow_reads'], ...(number === 3 && third) }));
  const json = { missingNodes: [], total: usage(100), tables: [], keys: [], operations: [], users: [], clients: [], nodes, ...changes };
  await page.route('**/api/v1/cluster/top?*', (route) => route.fulfill({ json }));
}

const usage = (calls: number, executionSecondsPerSecond = 0) => ({ callsPerSecond: calls, bytesPerSecond: calls, secondsPerSecond: 1, executionSecondsPerSecond });

test.beforeEach(({ page }) => awaitHealthy(page));
test.afterEach(() => {
  timers.forEach(clearInterval);
  timers = [];
});

test('the overview leads to a hot key, and to its item', async ({ page }) => {
  const table = await createTable(page);
  await put(page, table, 'popular', 1);
  startReading(table, 'popular', 80);
  await open(page, '/');
  await expect(list(page, 'Findings')).toContainText(`The key "popular" of ${table} is hot`);
  await list(page, 'Findings').getByRole('link', { name: 'Show in Top' }).first().click();
  await expect(page.getByRole('heading', { name: 'Top', level: 1 })).toBeVisible();
  await expect(list(page, 'Findings')).toContainText(`The key "popular" of ${table} is hot`);
  await expect(list(page, 'Where requests wait').getByRole('rowheader')).toHaveCount(3);
  await expect(firstRow(page, 'Tables')).toContainText(table);
  await expect(firstRow(page, 'Operations')).toContainText('get');
  await expect(firstRow(page, 'Users')).toContainText('anonymous');
  await expect(firstRow(page, 'Clients')).toContainText('127.0.0.1');
  await firstRow(page, 'Keys').getByRole('link', { name: 'popular' }).click();
  await expect(page.getByLabel('Value', { exact: true })).toHaveValue('1');
});

test('the URL keeps the table and the order', async ({ page }) => {
  const table = await createTable(page);
  const idle = await createTable(page);
  await put(page, table, 'small', 1);
  await put(page, table, 'large', 'x'.repeat(50_000));
  startReading(table, 'small', 60);
  startReading(table, 'large', 20);
  await open(page, `/tables/${table}`);
  await page.getByRole('link', { name: 'who causes the load' }).click();
  await expect(firstRow(page, 'Keys')).toContainText('small');
  await page.getByLabel('Order').selectOption('bytes');
  await expect(page).toHaveURL(new RegExp(`/top\\?table=${table}&order=bytes$`));
  await page.reload();
  await expect(firstRow(page, 'Keys')).toContainText('large');

  await open(page, `/top?table=${idle}`);
  await expect(list(page, 'Keys')).toContainText('No key that you may read stands out');
  await page.getByRole('link', { name: 'Show all tables' }).click();
  await expect(firstRow(page, 'Tables')).toContainText(table);
});

test('an even load shows no warning and no arbitrary keys', async ({ page }) => {
  await mockTop(page, { keys: [{ table: 'orders', key: 'a', usage: usage(0.2) }] });
  await open(page, '/top');
  await expect(page.getByText('No node, key, user or script stands out')).toBeVisible();
  await expect(page.getByText('slow_reads (normal state)')).toBeVisible();
  await expect(list(page, 'Where requests wait')).toContainText('none free');
  await expect(page.locator('main .warning')).toHaveCount(0);
  await expect(list(page, 'Keys')).toContainText('No key that you may read stands out');
});

test('the page of a node shows only its own finding, and Top begins with the measure of a finding', async ({ page }) => {
  const operations = [
    { operation: 'GET', usage: usage(98) },
    { operation: 'EVAL', script: '0123456789abcdef', usage: usage(2, 1) },
  ];
  await mockTop(page, { total: usage(100, 1), operations }, { syncSeconds: 0.03 });
  await open(page, '/nodes/node-3');
  await expect(list(page, 'Findings').locator('strong')).toHaveText([/^The disk of node-3 is slow/]);
  await list(page, 'Findings').getByRole('link', { name: 'Show in Top' }).click();
  await expect(list(page, 'Where requests wait').getByRole('rowheader', { name: 'node-3' })).toContainText('slow disk');
  await expect(firstRow(page, 'Operations')).toContainText('EVAL');
  await page.getByLabel('Order').selectOption('calls');
  await expect(firstRow(page, 'Operations')).toContainText('GET');
});
