// Tests of the data explorer and the item editor.

import { statSync } from 'node:fs';

import { expect, type Page, type Route, test } from '@playwright/test';

import { urlOf } from './cluster';
import { createTable, open, put, uniqueName } from './page';

test('next and previous page', async ({ page }) => {
  const table = await createTable(page);
  const items = Object.fromEntries(Array.from({ length: 120 }, (_, n) => [`k${String(n).padStart(3, '0')}`, n]));
  await page.request.post(`${urlOf(1)}/api/v1/tables/${table}/kv/batch`, { data: items });
  await open(page, `/tables/${table}/data`);
  await page.getByRole('button', { name: 'Next' }).click();
  await expect(page.getByRole('button', { name: 'k050' })).toBeVisible();
  await page.getByRole('button', { name: 'Previous' }).click();
  await expect(page.getByRole('button', { name: 'k000' })).toBeVisible();
  await page.goBack();
  await expect(page.getByRole('button', { name: 'k050' })).toBeVisible();
  await page.reload();
  await expect(page.getByRole('button', { name: 'k050' })).toBeVisible();
  await page.getByRole('button', { name: 'First page' }).click();
  await expect(page.getByRole('button', { name: 'k000' })).toBeVisible();
});

test('a key with a percent sign opens itself', async ({ page }) => {
  const table = await createTable(page);
  await page.request.post(`${urlOf(1)}/api/v1/tables/${table}/kv/batch`, { data: { 'ann%40x': 'escaped', 'ann@x': 'plain' } });
  await open(page, `/tables/${table}/data`);
  const opened = page.waitForRequest((request) => /key=ann|kv\/ann/.test(request.url()));
  await page.getByRole('button', { name: 'ann%40x' }).click();
  expect((await opened).url()).toContain('ann%2540x');
});

test('a search has an address, which also selects the item', async ({ page }) => {
  const table = await createTable(page);
  for (const age of [17, 18, 40]) await put(page, table, `user:${age}`, { age });
  await open(page, `/tables/${table}/data`);
  await page.getByLabel('Condition').selectOption('range');
  await page.getByRole('searchbox', { name: 'From' }).fill('user:18');
  await page.getByLabel('JSON filter').fill('$.age < 50');
  await page.getByLabel('Order').selectOption('Descending');
  await page.getByRole('button', { name: 'Search' }).click();
  await expect(page.getByRole('rowheader')).toHaveText(['user:40', 'user:18']);
  await page.getByRole('button', { name: 'user:18' }).click();
  await expect(page.getByLabel('Value')).toHaveValue('{"age":18}');
  await page.reload();
  await expect(page.getByLabel('Value')).toHaveValue('{"age":18}');
  await expect(page.getByRole('rowheader')).toHaveText(['user:40', 'user:18']);
  await expect(page.getByRole('searchbox', { name: 'From' })).toHaveValue('user:18');
  await page.keyboard.press('Escape');
  await expect(page.getByLabel('Value')).toHaveCount(0);
});

test('indexes can be searched with all operators, and counted', async ({ page }) => {
  const table = await createTable(page);
  for (const age of [17, 18, 40]) await put(page, table, `user:${age}`, { age });
  await put(page, table, 'user:unknown', {});
  const index = `${urlOf(1)}/api/v1/tables/${table}/indexes/by-age`;
  expect((await page.request.put(index, { data: { path: '$.age', type: 'number' } })).ok()).toBe(true);
  await expect.poll(async () => (await (await page.request.get(index)).json()).state).toBe('ready');
  const found = async (query: string, keys: string[]) => {
    await open(page, `/tables/${table}/data?index=by-age&${query}`);
    await expect(page.getByRole('rowheader')).toHaveText(keys);
  };
  await found('value=18', ['user:18']);
  await found('op=in&value=17,40', ['user:17', 'user:40']);
  await found('op=missing', ['user:unknown']);
  await found('op=range&value=18&to=99&order=desc', ['user:40', 'user:18']);
  await page.getByRole('button', { name: 'Count all' }).click();
  await expect(page.getByText('2 results', { exact: true })).toBeVisible();
});

test('a key of 4 KiB takes one line', async ({ page }) => {
  const table = await createTable(page);
  const key = `${'begin'.padEnd(4_093, 'x')}end`;
  await put(page, table, key, 1);
  await open(page, `/tables/${table}/data`);
  const row = page.getByRole('row', { name: /begin.*…x*end/ });
  expect((await row.boundingBox())?.height).toBeLessThan(40);
  await row.getByRole('button').click();
  await page.getByText('Whole key').click();
  await expect(page.getByText(key, { exact: true })).toBeVisible();
});

test('a value of 8 MiB has a preview, and can be downloaded', async ({ page }) => {
  const table = await createTable(page);
  // As JSON, it has two quotation marks.
  await put(page, table, 'large', 'x'.repeat((8 << 20) - 2));
  await open(page, `/tables/${table}/data`);
  await page.getByRole('button', { name: 'large' }).click();
  await expect(page.getByText(/Too large to edit \(8(\.0)? MiB\)/)).toBeVisible();
  const download = page.waitForEvent('download');
  await page.getByRole('button', { name: 'Download' }).click();
  expect(statSync(await (await download).path()).size).toBeGreaterThanOrEqual((8 << 20) - 2);
});

/** Edits an item in the console, without saving, while another client writes it. Returns the table. */
async function editDuringConcurrentWrite(page: Page) {
  const table = await createTable(page);
  await put(page, table, 'shared', { by: 'initial' });
  await open(page, `/tables/${table}/data`);
  await page.getByRole('button', { name: 'shared' }).click();
  await page.getByLabel('Value').fill('{"by":"me"}');
  await put(page, table, 'shared', { by: 'another client' });
  return table;
}

test('a concurrent change of an item is a conflict', async ({ page }) => {
  await editDuringConcurrentWrite(page);
  await page.getByRole('button', { name: 'Save' }).click();
  await expect(page.getByRole('alert')).toContainText('Conflict: the item was changed since you opened it');
  await expect(page.getByRole('alert')).toContainText('{"by":"another client"}');
  await expect(page.getByLabel('Value')).toHaveValue('{"by":"me"}');
  await page.getByRole('button', { name: 'Overwrite' }).click();
  await page.getByRole('button', { name: 'Save' }).click();
  await expect(page.getByRole('cell', { name: '{"by":"me"}' })).toBeVisible();
});

test('saving again after a lost response is not a conflict', async ({ page }) => {
  const table = await createTable(page);
  await put(page, table, 'ann', { n: 0 });
  await open(page, `/tables/${table}/data`);
  await page.getByRole('button', { name: 'ann' }).click();
  await page.getByLabel('Value').fill('{"n":1}\n');
  const loseResponse = async (route: Route) => {
    await route.fetch();
    await route.abort();
  };
  await page.route(/\/kv\?key=ann/, (route) => (route.request().method() === 'PUT' ? loseResponse(route) : route.continue()), { times: 1 });
  await page.getByRole('button', { name: 'Save' }).click();
  await expect(page.getByRole('alert')).toContainText('it is not known whether');
  await page.getByLabel('Value').fill('{"n":2}');
  await page.getByRole('button', { name: 'Save' }).click();
  await expect(page.getByRole('cell', { name: '{"n":2}' })).toBeVisible();
  await expect(page.getByRole('alert')).toHaveCount(0);
});

test('an edit survives concurrent changes while the page is hidden', async ({ page }) => {
  const table = await editDuringConcurrentWrite(page);
  // This event is sent when the browser tab becomes visible again.
  await page.evaluate(() => document.dispatchEvent(new Event('visibilitychange')));
  await expect(page.getByRole('alert')).toContainText('{"by":"another client"}');
  await expect(page.getByLabel('Value')).toHaveValue('{"by":"me"}');
  // Saving fails until the user has chosen to overwrite.
  const rejected = page.waitForResponse((response) => response.request().method() === 'PUT');
  await page.getByRole('button', { name: 'Save' }).click();
  expect((await rejected).status()).toBe(412);
  await page.getByRole('button', { name: 'Overwrite' }).click();
  await page.getByRole('button', { name: 'Save' }).click();
  await expect(page.getByRole('cell', { name: '{"by":"me"}' })).toBeVisible();
  await expect(page.getByRole('alert')).toHaveCount(0);

  await page.getByLabel('Value').fill('{"by":"me again"}');
  await page.request.delete(`${urlOf(2)}/api/v1/tables/${table}/kv/shared`);
  await page.getByRole('button', { name: 'Save' }).click();
  await page.getByRole('button', { name: 'Recreate' }).click();
  await page.getByRole('button', { name: 'Create', exact: true }).click();
  await expect(page.getByRole('cell', { name: '{"by":"me again"}' })).toBeVisible();
});

test('an edit keeps the encoding and the expiry', async ({ page }) => {
  const table = await createTable(page);
  const api = `${urlOf(1)}/api/v1/tables/${table}`;
  await page.request.put(`${api}/kv/state`, { data: { value: 'paid', encoding: 'json' } });
  // A new default TTL of the table applies to new items only.
  expect((await page.request.patch(api, { data: { ttl: 3600 } })).ok()).toBe(true);
  await open(page, `/tables/${table}/data`);
  await page.getByRole('button', { name: 'state' }).click();
  await expect(page.getByLabel('Value')).toHaveValue('"paid"');
  await page.getByLabel('Value').fill('"sent"');
  await page.getByRole('button', { name: 'Save' }).click();
  const stored = async () => (await page.request.get(`${api}/kv/state`)).json();
  await expect.poll(stored).toMatchObject({ value: 'sent', encoding: 'json', ttl: null });
});

test('unsaved changes are kept', async ({ page }) => {
  const table = await createTable(page);
  for (const key of ['one', 'two']) await put(page, table, key, { key });
  await open(page, `/tables/${table}/data`);
  await page.getByRole('button', { name: 'one' }).click();
  await expect(page.getByRole('region', { name: 'Item', exact: true })).toBeFocused();
  await page.getByLabel('Value').fill('{"long":"thought"}');
  await page.getByRole('button', { name: 'Close' }).click();
  await page.getByRole('button', { name: 'two' }).click();
  await expect(page.getByLabel('Value')).toHaveValue('{"key":"two"}');
  await page.getByRole('button', { name: 'Close' }).click();
  await page.getByRole('link', { name: 'Nodes', exact: true }).click();
  await page.goBack();
  await page.getByRole('button', { name: 'one' }).click();
  await expect(page.getByLabel('Value')).toHaveValue('{"long":"thought"}');
  await page.getByRole('button', { name: 'Discard' }).click();
  await expect(page.getByLabel('Value')).toHaveValue('{"key":"one"}');
});

test('a confirmation to overwrite is valid for one key only', async ({ page }) => {
  const table = await createTable(page);
  await put(page, table, 'there', 1);
  await open(page, `/tables/${table}/data`);
  await page.getByRole('button', { name: 'New item' }).click();
  await page.getByLabel('Key', { exact: true }).fill('there');
  await page.getByRole('button', { name: 'Create' }).click();
  await page.getByRole('button', { name: 'Overwrite' }).click();
  await expect(page.getByRole('button', { name: 'Save' })).toBeVisible();
  await page.getByLabel('Key', { exact: true }).fill('elsewhere');
  await expect(page.getByRole('button', { name: 'Create' })).toBeVisible();
});

test('a delete applies only to the version that was confirmed', async ({ page }) => {
  const table = await createTable(page);
  await put(page, table, 'mine', 1);
  await open(page, `/tables/${table}/data`);
  await page.getByRole('button', { name: 'mine' }).click();
  await page.getByRole('button', { name: 'Delete' }).click();
  await put(page, table, 'mine', 2);
  await page.evaluate(() => document.dispatchEvent(new Event('visibilitychange')));
  await expect(page.getByRole('heading', { name: 'Delete mine?' })).toBeVisible();
  await page.getByRole('dialog').getByRole('button', { name: 'Delete' }).click();
  await expect(page.getByRole('dialog').getByRole('alert')).toContainText('condition is not met');
  await page.getByRole('button', { name: 'Cancel' }).click();
  await page.getByRole('button', { name: 'Close' }).click();
  // The same search again shows current data.
  await put(page, table, 'new', 3);
  await page.getByRole('button', { name: 'Search' }).click();
  await expect(page.getByRole('button', { name: 'new', exact: true })).toBeVisible();
});

test('an edit keeps the line endings', async ({ page }) => {
  const table = await createTable(page);
  await put(page, table, 'alike', 'one\r\ntwo');
  await put(page, table, 'mixed', 'one\r\ntwo\nthree');
  await open(page, `/tables/${table}/data`);
  await page.getByRole('button', { name: 'alike' }).click();
  await page.getByLabel('Value').fill('one\ntwo\nthree');
  await page.getByRole('button', { name: 'Save' }).click();
  const stored = async () => (await (await page.request.get(`${urlOf(1)}/api/v1/tables/${table}/kv/alike`)).json()).value;
  await expect.poll(stored).toBe('one\r\ntwo\r\nthree');
  await page.getByRole('button', { name: 'Close' }).click();
  await page.getByRole('button', { name: 'mixed' }).click();
  await expect(page.getByText('Mixed line endings')).toBeVisible();
  await expect(page.getByLabel('Value')).toHaveCount(0);
});

test('invalid JSON cannot be saved, and binary values are read-only', async ({ page }) => {
  const table = await createTable(page);
  await put(page, table, 'good', {});
  await page.request.put(`${urlOf(1)}/api/v1/tables/${table}/kv/raw`, {
    headers: { 'content-type': 'application/octet-stream' },
    data: Buffer.from([0, 255, 1, 2]),
  });
  await open(page, `/tables/${table}/data`);
  await page.getByRole('button', { name: 'good' }).click();
  await page.getByLabel('Value').fill('{"oops');
  await expect(page.getByText('Invalid JSON in line 1')).toBeVisible();
  await expect(page.getByRole('button', { name: 'Save' })).toBeDisabled();
  await page.getByRole('button', { name: 'Close' }).click();
  await expect(page.getByRole('cell', { name: 'Binary (4 B)' })).toBeVisible();
  await page.getByRole('button', { name: 'raw' }).click();
  await expect(page.getByRole('region', { name: 'Item', exact: true })).toContainText('00 ff 01 02');
});

test('markup in keys and values is shown as text', async ({ page }) => {
  const table = await createTable(page);
  const markup = '<img src=x onerror="document.title=1">';
  await put(page, table, markup, { markup: `${markup}<script>document.title=1</script>` });
  const errors: string[] = [];
  page.on('pageerror', (error) => errors.push(error.message));
  await open(page, `/tables/${table}/data`);
  await page.getByRole('button', { name: markup }).click();
  await expect(page.getByRole('heading', { name: markup })).toBeVisible();
  expect(await page.title()).not.toBe('1');
  expect(await page.locator('main img, main script').count()).toBe(0);
  expect(errors).toEqual([]);
});

test('live changes are shown', async ({ page }) => {
  const table = await createTable(page);
  await open(page, `/tables/${table}/data`);
  await page.getByLabel(/Live changes/).check();
  const changes = page.getByRole('region', { name: 'Changes' });
  await expect(changes).toContainText('No changes yet');
  await put(page, table, 'new', 7);
  await expect(changes.getByRole('listitem')).toContainText(['put new 7']);
  await page.request.put(`${urlOf(2)}/api/v1/tables/${table}/kv/long`, {
    headers: { 'content-type': 'application/json' },
    data: Buffer.from('{"value":12345678901234567890.10}'),
  });
  await expect(changes.getByRole('listitem')).toContainText(['put long 12345678901234567890.10', 'put new 7']);
  await page.getByRole('button', { name: 'Pause' }).click();
  await put(page, table, 'later', 8);
  await put(page, table, 'last', 9);
  await expect(changes.getByRole('listitem')).toHaveCount(2);
  await page.getByRole('button', { name: 'Resume' }).click();
  await expect(changes.getByRole('listitem')).toHaveCount(4);
});

test('live changes of a missing table do not reconnect', async ({ page }) => {
  await open(page, `/tables/${uniqueName('nothing')}/data`);
  await page.getByLabel(/Live changes/).check();
  await expect(page.getByRole('region', { name: 'Changes' })).toContainText('Connection closed');
});
