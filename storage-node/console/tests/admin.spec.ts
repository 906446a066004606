// Tests of the views that change the cluster, and of what all views have in common.

import { randomBytes } from 'node:crypto';
import { mkdirSync } from 'node:fs';

import AxeBuilder from '@axe-core/playwright';
import { expect, test } from '@playwright/test';

import { flushTable, pidOf, repairNodes, urlOf } from './cluster';
import { awaitHealthy, createTable, open, put, takePicture, uniqueName } from './page';

test.afterEach(repairNodes);

test('create, fill, search and drop a table', async ({ page }) => {
  const name = uniqueName('people');
  await open(page, '/tables');
  await page.getByRole('button', { name: 'Create table' }).click();
  await page.getByLabel('Name').fill(name);
  await page.getByRole('button', { name: 'Create', exact: true }).click();
  await expect(page.getByRole('heading', { name })).toBeVisible();

  await page.getByRole('button', { name: 'New item' }).click();
  await page.getByLabel('Key', { exact: true }).fill('ann');
  await page.getByLabel('Value').fill('{"city":"Graz","number":12345678901234567890.10}');
  await page.getByRole('button', { name: 'Create' }).click();
  await page.getByRole('button', { name: 'ann' }).click();
  // All digits are kept.
  await expect(page.getByLabel('Value')).toHaveValue('{"city":"Graz","number":12345678901234567890.10}');
  await expect(page.getByRole('cell', { name: '{"city":"Graz","number":12345678901234567890.10}' })).toBeVisible();

  await open(page, `/tables/${name}`);
  await expect(page.getByRole('definition').first()).toHaveText('1');
  await page.getByRole('link', { name: 'Indexes' }).click();
  await page.getByLabel('New index').fill('by-city');
  await page.getByLabel('JSON path').fill('$.city');
  await page.getByRole('button', { name: 'Create index' }).click();
  await expect(page.getByRole('row', { name: /by-city/ })).toContainText('Ready');
  await page.getByRole('link', { name: 'by-city' }).click();
  await page.getByLabel('Search text').fill('Graz');
  await page.getByRole('button', { name: 'Search' }).click();
  await expect(page.getByText('Index by-city')).toBeVisible();
  await expect(page.getByRole('button', { name: 'ann' })).toBeVisible();

  await open(page, `/tables/${name}/settings`);
  await page.getByLabel('Default TTL (seconds)').fill('3600');
  await page.getByRole('button', { name: 'Apply' }).click();
  const ttl = async () => (await (await page.request.get(`${urlOf(2)}/api/v1/tables/${name}`)).json()).table.ttl;
  await expect.poll(ttl).toBe(3600);
  await page.getByRole('button', { name: 'Drop table' }).click();
  const dialog = page.getByRole('dialog');
  await expect(dialog.getByRole('button', { name: 'Drop table' })).toBeDisabled();
  await dialog.getByRole('textbox').fill(name);
  await dialog.getByRole('button', { name: 'Drop table' }).click();
  await expect(page.getByRole('heading', { name: 'Tables' })).toBeVisible();
  await expect(page.getByRole('link', { name, exact: true })).toHaveCount(0);
});

test('the list of tables shows their sizes and keys', async ({ page }) => {
  const table = await createTable(page, 1);
  for (let key = 0; key < 12; key++) await put(page, table, `${key}`, randomBytes(20_000).toString('hex'));
  flushTable(table);
  await expect.poll(async () => (await (await page.request.get(`${urlOf(1)}/api/v1/tables/${table}`)).json()).approximateBytes).toBeGreaterThan(100 << 10);
  await open(page, `/tables?filter=${table}`);
  const cells = page.getByRole('row', { name: table }).getByRole('cell');
  await expect(cells.nth(0)).toHaveText(/^(\d{3} KiB|[\d.]+ MiB)$/);
  await expect(cells.nth(1)).toHaveText('12');
});

test('drain and undrain a node', async ({ page }) => {
  await awaitHealthy(page);
  await open(page, '/nodes');
  await page.getByRole('link', { name: 'node-3' }).click();
  await page.getByRole('button', { name: 'Check restart safety' }).click();
  await expect(page.getByRole('dialog')).toContainText('Safe now');
  await page.getByRole('button', { name: 'Close' }).click();
  await page.getByRole('button', { name: 'Drain', exact: true }).click();
  await page.getByRole('dialog').getByRole('button', { name: 'Drain' }).click();
  await page.getByRole('button', { name: 'Undrain' }).click();
  await page.getByRole('dialog').getByRole('button', { name: 'Undrain' }).click();
  await expect(page.getByText('Serving')).toBeVisible();
});

test('rebalancing returns the leaders of a restarted node', async ({ page }) => {
  await createTable(page, 6);
  await awaitHealthy(page);
  await open(page, '/');
  // Stop the node before it is killed. Otherwise it may restart before others lead its partitions.
  process.kill(pidOf(2), 'SIGSTOP');
  await expect(page.getByRole('list', { name: 'Active problems' }).getByText('node-2 is unreachable', { exact: true })).toBeVisible();
  process.kill(pidOf(2), 'SIGKILL');
  await expect(page.getByRole('status')).toContainText('Not balanced; 3 nodes');
  await open(page, '/rebalancing');
  await expect(page.getByRole('region', { name: 'Planned load' }).getByRole('row', { name: /node-2/ })).toContainText('0 →');
  await page.getByRole('button', { name: 'Start rebalancing' }).click();
  await page.getByRole('dialog').getByRole('button', { name: 'Start rebalancing' }).click();
  await expect(page.getByText('The cluster is balanced')).toBeVisible();
});

test('the keyboard leads to every view, table, node and setting', async ({ page }) => {
  const table = await createTable(page);
  await open(page, '/');
  await expect(page.getByRole('heading', { name: 'Overview' })).toBeVisible();
  await page.keyboard.press('Control+k');
  await page.getByRole('combobox', { name: 'Go to' }).fill(table);
  await expect(page.getByRole('dialog').getByRole('option')).toHaveCount(2);
  await page.keyboard.press('ArrowDown');
  await page.keyboard.press('Enter');
  await expect(page).toHaveURL(new RegExp(`/tables/${table}/data$`));
  await page.keyboard.press('/');
  await expect(page.getByLabel('Search text')).toBeFocused();
  await page.keyboard.press('Control+k');
  await page.getByRole('combobox', { name: 'Go to' }).fill('slow_operation');
  await expect(page.getByRole('dialog').getByRole('option')).toHaveCount(1);
  await page.keyboard.press('Enter');
  await expect(page.getByRole('rowheader', { name: /^slow_operation/ })).toBeVisible();
});

test('change a setting, which the history records', async ({ page }) => {
  await open(page, '/settings');
  await page.getByLabel('Filter Settings').fill('slow');
  await expect(page.getByRole('rowheader', { name: /^max_connections/ })).toHaveCount(0);
  await page.getByRole('button', { name: 'Change slow_operation' }).click();
  const dialog = page.getByRole('dialog');
  await dialog.getByRole('textbox').fill('soon');
  await dialog.getByRole('button', { name: 'Save' }).click();
  await expect(dialog.getByRole('alert')).toContainText('slow_operation');
  const value = `${200 + Math.floor(Math.random() * 500)}ms`;
  await dialog.getByRole('textbox').fill(value);
  await dialog.getByRole('button', { name: 'Save' }).click();
  await expect(dialog).toHaveCount(0);
  await expect(page.getByRole('row', { name: /Change slow_operation/ })).toContainText(value);
  const changes = page.getByRole('region', { name: 'Changes' });
  await expect(changes.getByRole('row').nth(1)).toContainText(value);
  await expect(changes.getByRole('row').nth(1)).toContainText('the console');
});

test('backups are green only with a backup, a schedule and a test, and restore a table under another name', async ({ page }) => {
  const table = await createTable(page);
  await put(page, table, 'ann', { city: 'Graz' });
  const reset = async (setting: string) => {
    const response = await page.request.patch(`${urlOf(1)}/api/v1/cluster/settings`, { data: { settings: { [setting]: null } } });
    expect(response.ok()).toBe(true);
  };
  await reset('backup_store');
  const folder = `${process.env.CONSOLE_TEST_DATA}/${uniqueName('backups')}`;
  mkdirSync(folder);

  await open(page, '/backups');
  await page.getByRole('button', { name: 'Set backup store' }).click();
  const dialog = page.getByRole('dialog');
  await dialog.getByRole('textbox').fill(`file://${folder}`);
  await dialog.getByRole('button', { name: 'Save' }).click();
  const verdict = page.getByRole('status');
  const card = (name: string) => page.getByRole('region', { name, exact: true }).locator('strong');
  await expect(verdict).toContainText('There is no backup');
  await expect(verdict).toHaveClass(/critical/);
  await expect(page.getByText(`Store: file://${folder}`)).toBeVisible();
  for (const name of ['Newest restorable time', 'Schedule', 'Last restore test']) await expect(card(name)).toHaveText('None');

  await page.getByRole('button', { name: 'Back up now' }).click();
  await expect(card('Newest restorable time')).toHaveText(/\d\d:\d\d:\d\d/);
  await expect(verdict.getByRole('listitem')).toHaveText(['No backups are scheduled.', 'No restore test has passed yet.']);
  await expect(verdict).toHaveClass(/warning/);
  await page.getByRole('button', { name: 'Test', exact: true }).click();
  await dialog.getByRole('button', { name: 'Test' }).click();
  await expect(card('Last restore test')).toContainText('Passed');
  await expect(verdict).toHaveClass(/warning/);
  await page.getByRole('button', { name: 'Change backup_schedule' }).click();
  await dialog.getByRole('textbox').fill('0 3 1 1 *');
  await dialog.getByRole('button', { name: 'Save' }).click();
  await expect(card('Schedule')).toContainText('0 3 1 1 *');
  await expect(verdict).toHaveClass(/healthy/);
  await reset('backup_schedule');

  await page.getByRole('region', { name: 'Backups' }).getByRole('button', { name: 'Restore table as…' }).click();
  await dialog.getByRole('combobox', { name: 'Table' }).selectOption(table);
  await dialog.getByRole('textbox').fill(`${table}-copy`);
  await dialog.getByRole('button', { name: 'Restore' }).click();
  await expect(page.getByRole('heading', { name: `${table}-copy` })).toBeVisible();
  await expect(page.getByText('Restored with 1 item as of')).toBeVisible();
  const restored = async () => (await page.request.get(`${urlOf(2)}/api/v1/tables/${table}-copy/kv/ann`)).json();
  await expect.poll(restored).toMatchObject({ value: { city: 'Graz' } });
});

test('generate mock data and run a load test', async ({ page }) => {
  const table = await createTable(page);
  await open(page, `/tables/${table}/load-test`);
  await page.getByLabel('Items', { exact: true }).fill('1200');
  await page.getByRole('button', { name: 'Generate' }).click();
  await expect(page.getByText('1,200 items written')).toBeVisible();
  const found = await page.request.get(`${urlOf(2)}/api/v1/tables/${table}/kv/people%2F00001199`);
  expect((await found.json()).value).toHaveProperty('email');

  await page.getByLabel('Seconds').fill('2');
  await page.getByRole('button', { name: 'Start' }).click();
  await expect(page.getByRole('status', { name: 'Result' })).toContainText('Throughput (ops/s)');
  await page.getByRole('button', { name: 'Start' }).click();
  await expect(page.getByRole('status', { name: 'Result' })).toContainText('Previous:');
});

test('all views are accessible and fit the screen', async ({ page }) => {
  test.slow();
  // The two sizes of the screen also test the two themes.
  if (test.info().project.name === 'narrow') await page.emulateMedia({ colorScheme: 'dark' });
  const table = await createTable(page);
  await put(page, table, 'a', { b: 1 });
  const views = ['/', '/top', '/events', '/slow', '/partitions', '/nodes', '/nodes/node-1', '/tables', '/rebalancing', '/backups', '/settings'];
  const tabs = ['', '/data', '/data?key=a', '/partitions', '/indexes', '/settings', '/load-test'];
  for (const view of [...views, ...tabs.map((tab) => `/tables/${table}${tab}`)]) {
    await open(page, view);
    await expect(page.getByRole('heading', { level: 1 })).toBeVisible();
    await expect(page.getByText('Loading…')).toHaveCount(0);
    await takePicture(page, view.replace(`/tables/${table}`, '/table').slice(1).replaceAll(/\W+/g, '-') || 'start');
    const { violations } = await new AxeBuilder({ page }).analyze();
    expect(violations.map(({ id, nodes }) => `${view}: ${id} ${nodes.map((node) => node.html).join(' ')}`)).toEqual([]);
    // A phone's window grows with its page, so compare with the configured size instead.
    const width = await page.evaluate(() => document.documentElement.scrollWidth);
    expect(width, `${view} is wider than the screen`).toBeLessThanOrEqual(page.viewportSize()?.width ?? 0);
  }
});
