// Takes the screenshots for the README and `docs/operating/console.md`: a healthy cluster under load, an incident, and the loss of the
// majority. It takes four minutes: `CONSOLE_PICTURES=FOLDER make test-console WIDTHS=wide ARGS=pictures`.
// `ARGS='pictures --grep README'` takes only the picture of the README. The others need an idle machine.

import { mkdirSync } from 'node:fs';
import { setTimeout } from 'node:timers/promises';

import { expect, type Page, test } from '@playwright/test';

import { flushTable, killNode, pidOf, repairNodes, setDiskHangs, startCluster, trilith, urlOf } from './cluster';
import { awaitHealthy, open, startLoad, takePicture } from './page';

const TABLES = { orders: 3, products: 1, sessions: 1 };
const REQUESTS_PER_SECOND = 120;
/** The length of the curves in the picture of the healthy cluster. */
const HISTORY_MS = 120_000;
const INCIDENT_VIEWS = {
  overview: '/',
  top: '/top',
  events: '/events',
  slow: '/slow',
  partitions: '/partitions',
  nodes: '/nodes',
  'nodes-node-2': '/nodes/node-2',
  'nodes-node-3': '/nodes/node-3',
  'slow-table': '/tables/orders',
};
const WIDE = { width: 1280, height: 860 };
const PHONE = { width: 412, height: 840 };

test.skip(!process.env.CONSOLE_PICTURES, 'it runs only with CONSOLE_PICTURES=FOLDER');
// A trace would take processor time from the nodes.
test.use({ trace: 'off' });

async function take(page: Page, name: string, view: string, size = WIDE, awaited?: string) {
  await page.setViewportSize(size);
  await open(page, view);
  await expect(page.getByText(/· updated/)).toBeVisible();
  if (awaited) await expect(page.getByText(awaited).first()).toBeVisible();
  await expect(page.getByText('Loading…')).toHaveCount(0);
  // The list of tables fetches its sizes one by one.
  await expect(page.getByRole('region', { name: 'Tables', exact: true }).locator('td.number', { hasText: '–' })).toHaveCount(0);
  await takePicture(page, name);
}

async function takeBackups(page: Page) {
  const cluster = `${urlOf(1)}/api/v1/cluster`;
  const folder = `${process.env.CONSOLE_TEST_DATA}/backups`;
  const size = { ...WIDE, height: 480 };
  mkdirSync(folder);
  await page.request.patch(`${cluster}/settings`, { data: { settings: { backup_store: `file://${folder}` } } });
  await take(page, 'backups-none', '/backups', size, 'There is no backup');
  await page.getByRole('button', { name: 'Back up now' }).click();
  await page.getByRole('button', { name: 'Test', exact: true }).click();
  await page.getByRole('dialog').getByRole('button', { name: 'Test' }).click();
  await expect(page.getByRole('region', { name: 'Last restore test' })).toContainText('Passed');
  await page.request.patch(`${cluster}/settings`, { data: { settings: { backup_schedule: '0 3 * * *', backup_test_schedule: '0 5 * * 0' } } });
  await take(page, 'backups', '/backups', size, 'Backups are scheduled');
}

let stopLoad = () => {};

// The load continues between the tests, so that the curves have no gap.
test.beforeAll(async ({ browser }) => {
  const page = await browser.newPage();
  for (const [name, partitions] of Object.entries(TABLES)) await page.request.post(`${urlOf(1)}/api/v1/tables`, { data: { name, partitions } });
  await awaitHealthy(page);
  await page.close();
  stopLoad = startLoad(Object.keys(TABLES), REQUESTS_PER_SECOND);
});
test.afterAll(() => stopLoad());
test.afterEach(repairNodes);

test('a healthy cluster', async ({ page }) => {
  await setTimeout(HISTORY_MS);
  await awaitHealthy(page);
  await take(page, 'healthy', '/', { ...WIDE, height: 728 }, 'Throughput by node');
});

test('backups and tables', async ({ page }) => {
  Object.keys(TABLES).forEach(flushTable);
  await takeBackups(page);
  await take(page, 'tables', '/tables', { ...WIDE, height: 410 });
});

test('node-2 is lost, the disk of node-3 is slow, and then node-3 is lost too', async ({ page }) => {
  killNode(2);
  for (let round = 0; round < 5; round++) {
    await setTimeout(6_000);
    setDiskHangs('node-3', true);
    await setTimeout(2_000);
    setDiskHangs('node-3', false);
  }
  await take(page, 'overview-phone', '/', PHONE);
  for (const [name, view] of Object.entries(INCIDENT_VIEWS)) await take(page, name, view, ['/', '/top'].includes(view) ? { ...WIDE, height: 1_100 } : WIDE);

  process.kill(pidOf(3), 'SIGSTOP');
  await take(page, 'no-majority', '/', WIDE, 'no metadata leader');
  await take(page, 'events-no-majority', '/events', { ...WIDE, height: 480 }, 'node-3 is unreachable');
});

test('data, settings and rebalancing', async ({ page }) => {
  await awaitHealthy(page);
  await page.request.post(`${urlOf(1)}/api/v1/tables`, { data: { name: 'people', partitions: 6 } });
  await take(page, 'table-load-test', '/tables/people/load-test', { ...WIDE, height: 520 });
  await page.getByLabel('Items', { exact: true }).fill('100');
  await page.getByRole('button', { name: 'Generate' }).click();
  await expect(page.getByText('100 items written')).toBeVisible();
  const item = '/tables/people/data?key=people%2F00000001';
  await take(page, 'table-data-key-a', item, WIDE, 'Indent');
  await take(page, 'table-data-key-a-phone', item, PHONE, 'Indent');
  await take(page, 'settings', '/settings');

  // A node that returns leads no partitions.
  killNode(2);
  await open(page, '/');
  await expect(page.getByRole('list', { name: 'Active problems' })).toContainText('node-2 is unreachable');
  repairNodes();
  await expect(page.getByRole('status')).toContainText('Not balanced; 3 nodes');
  await take(page, 'rebalancing', '/rebalancing', { ...WIDE, height: 600 }, 'Start rebalancing');
});

test('a cluster that has grown to six nodes, for the README', async ({ page }) => {
  const offset = 8_300;
  const added = ['node-4', 'node-5', 'node-6'];
  const { data, stop } = await startCluster(offset, ['--nodes', '6']);
  try {
    for (const node of added) trilith(data, 'node', 'drain', node, '--wait');
    trilith(data, 'table', 'create', 'carts', '--partitions', '23');
    for (const node of added) trilith(data, 'node', 'undrain', node);
    await page.setViewportSize({ ...WIDE, height: 440 });
    await page.goto(`${urlOf(1, offset)}/console/rebalancing`);
    await expect(page.getByText(/moves would balance the cluster/)).toBeVisible();
    await expect(page.getByText('Healthy')).toBeVisible();
    await takePicture(page, 'scale-out');
  } finally {
    await stop();
  }
});
