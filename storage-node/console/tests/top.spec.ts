// Tests of the view Top, with real load.

import { expect, type Page, test } from '@playwright/test';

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
  await page.getByRole('link', { name: 'who causes the load' }).click();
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
