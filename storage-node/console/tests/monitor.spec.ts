// Tests of what an on-call engineer needs, with real faults: a lost node, a disk that hangs, and slow operations.

import { expect, type Page, test } from '@playwright/test';

import { pidOf, repairNodes, setDiskHangs, urlOf } from './cluster';
import { awaitHealthy, createTable, limit, open, put, startLoad } from './page';

/** The first screen must name a problem within this time. */
const named = { timeout: limit(10_000) };

const problems = (page: Page) => page.getByRole('list', { name: 'Active problems' });

/** Waits until the cluster has recorded an event. */
async function awaitEvent(page: Page, text: RegExp, after: number) {
  const events = async () => (await page.request.get(`${urlOf(1)}/api/v1/cluster/events`, { params: { after } })).text();
  await expect.poll(events).toMatch(text);
}

async function expectInTimeline(page: Page, name: RegExp) {
  await open(page, '/events');
  await expect(page.getByRole('row', { name }).first()).toBeVisible();
}

// The cluster must recover before each test.
test.beforeEach(({ page }) => awaitHealthy(page));
test.afterEach(repairNodes);

test('a killed node is named, leads to its page, and is an event later', async ({ page }) => {
  await createTable(page, 3);
  await awaitHealthy(page);
  await open(page, '/');
  await expect(page.getByRole('status')).toContainText('Healthy');
  // Elections that take less than five seconds are no alarm.
  await page.evaluate(() => {
    const observer = new MutationObserver(() => {
      if (document.querySelector('.severity.critical')) document.body.dataset.wasCritical = 'true';
    });
    observer.observe(document.body, { childList: true, subtree: true, characterData: true });
  });
  const { nodes } = await (await page.request.get(`${urlOf(1)}/api/v1/cluster/status`)).json();
  const { leaders } = nodes.find(({ name }: { name: string }) => name === 'node-2');
  expect(leaders, 'the loss of the node causes elections').toBeGreaterThan(0);
  const since = Date.now();
  // Stop the node before it is killed. Otherwise it restarts before it counts as unreachable.
  process.kill(pidOf(2), 'SIGSTOP');
  await expect(problems(page)).toContainText('node-2 is unreachable', named);
  await problems(page).getByRole('link', { name: 'node-2' }).click();
  await expect(page.getByRole('heading', { name: 'node-2', level: 1 })).toBeVisible();
  await expect(page.getByText(/Unreachable for/)).toBeVisible();
  expect(await page.evaluate(() => document.body.dataset.wasCritical)).toBeUndefined();

  await awaitEvent(page, /node-2 is unreachable/, since);
  // `trilith dev` restarts the node.
  process.kill(pidOf(2), 'SIGKILL');
  await awaitHealthy(page);
  await open(page, '/');
  await expect(page.locator('.timeline li').filter({ hasText: 'node-2 is unreachable' }).first()).toBeVisible();
});

test('the list of nodes shows their load, and a node shows its used and free cores', async ({ page }) => {
  const stopLoad = startLoad([await createTable(page)], 20);
  const cells = (node: string) => page.getByRole('region', { name: 'Nodes' }).getByRole('row', { name: node }).getByRole('cell');
  try {
    await open(page, '/nodes');
    await expect(cells('node-1').nth(1)).toHaveText(/^[1-9][\d,.]*\/s$/);
    await expect(cells('node-3').nth(2)).toHaveText(/^[\d.]+ used, ([\d.]+|none) free$/);
  } finally {
    stopLoad();
  }
  process.kill(pidOf(3), 'SIGSTOP');
  await expect(cells('node-3').first()).toContainText('Unreachable');
  for (const column of [1, 2]) await expect(cells('node-3').nth(column)).toHaveText('–');
  await open(page, '/nodes/node-1');
  await expect(page.getByRole('figure', { name: 'Processor' }).getByRole('listitem')).toHaveText([/used cores \d/, /free cores \d/]);
});

test('a disk that hangs is named', async ({ page }) => {
  const table = await createTable(page);
  const { leader } = await (await page.request.get(`${urlOf(1)}/api/v1/cluster/status`)).json();
  const node = leader.name === 'node-3' ? 'node-2' : 'node-3';
  await open(page, '/');
  const [since, event] = [Date.now(), new RegExp(`disk of ${node} does not complete`, 'i')];
  setDiskHangs(node, true);
  // Writes reach the disks of all nodes. Those that wait for the broken one may fail.
  const write = () => page.request.put(`${urlOf(1)}/api/v1/tables/${table}/kv/a`, { data: { value: 1 }, timeout: 500 }).catch(() => {});
  const load = setInterval(() => void write(), 200);
  try {
    // It is a problem after five seconds.
    await expect(problems(page)).toContainText(`the disk of ${node} does not complete a write`, { ignoreCase: true, timeout: limit(15_000) });
    await problems(page).getByRole('link', { name: node }).first().click();
    await expect(page.getByRole('heading', { name: node, level: 1 })).toBeVisible();
    await awaitEvent(page, event, since);
  } finally {
    clearInterval(load);
    setDiskHangs(node, false);
  }
  await awaitHealthy(page);
  await expectInTimeline(page, event);
});

test('a slow table is named, and leads to its slow operations', async ({ page }) => {
  const table = await createTable(page);
  await put(page, table, 'first', 1);
  await open(page, '/');
  // Without a majority, all operations wait until the nodes continue.
  const others = [pidOf(2), pidOf(3)];
  others.forEach((pid) => process.kill(pid, 'SIGSTOP'));
  const write = (_: unknown, key: number) => page.request.put(`${urlOf(1)}/api/v1/tables/${table}/kv/${key}`, { data: { value: 1 } });
  const writes = Array.from({ length: 40 }, write);
  await new Promise((done) => setTimeout(done, 3_000));
  others.forEach((pid) => process.kill(pid, 'SIGCONT'));
  await Promise.all(writes);
  // Writes that fail meanwhile are another problem of the same table.
  const slow = problems(page).getByRole('listitem').filter({ hasText: `perations on ${table} are slow` });
  await expect(slow).toBeVisible(named);
  await expect(slow.getByRole('link', { name: 'Show in Top' })).toHaveAttribute('href', '/console/top');
  await slow.getByRole('link', { name: table }).click();
  await expect(page.getByRole('region', { name: 'Slow operations' }).getByRole('row', { name: /put/ }).first()).toBeVisible();
  await awaitHealthy(page);
  await expectInTimeline(page, new RegExp(`perations on ${table} are slow`));
});

test('the curves of the last hour are the same after a restart of a node', async ({ page }) => {
  const table = await createTable(page);
  for (let key = 0; key < 20; key++) await put(page, table, `${key}`, 1);
  const metrics = async (until: number) => {
    const response = await page.request.get(`${urlOf(1)}/api/v1/tables/${table}/metrics`, { params: { until } });
    return response.json();
  };
  const sum = (values: (number | null)[]) => values.reduce<number>((total, value) => total + (value ?? 0), 0);
  let before = await metrics(Date.now());
  await expect(async () => {
    // The newest step may not be on disk yet.
    before = await metrics((await metrics(Date.now())).axis.times.at(-2));
    expect(sum(before.operations.writesPerSecond)).toBeGreaterThanOrEqual(2);
  }).toPass();
  const uptime = async () => {
    const { nodes } = await (await page.request.get(`${urlOf(1)}/api/v1/cluster/nodes`)).json();
    return nodes.find(({ name }: { name: string }) => name === 'node-2').uptimeSeconds;
  };
  const uptimeBefore = await uptime();
  process.kill(pidOf(2), 'SIGKILL');
  await expect.poll(uptime).toBeLessThan(uptimeBefore);
  await awaitHealthy(page);
  const until = before.axis.times.at(-1);
  const after = await metrics(until);
  // The first steps are no longer in the last hour.
  const common = after.axis.times.length;
  for (const [name, curve] of Object.entries(before.operations)) {
    if (Array.isArray(curve)) expect(after.operations[name], name).toEqual(curve.slice(-common));
  }
  await open(page, `/tables/${table}`);
  await expect(page.getByRole('figure', { name: 'Throughput' })).toBeVisible();
});

test('the page says that its node is gone, and opens the same view on another one', async ({ page }) => {
  await open(page, '/nodes?filter=node', 3);
  await expect(page.getByText(/node-3 · updated/)).toBeVisible();
  process.kill(pidOf(3), 'SIGSTOP');
  try {
    await expect(page.getByRole('alert').first()).toContainText('Connection to node-3 lost', { timeout: limit(5_000) });
    await expect(page.locator('header .pill')).toContainText('Unknown');
    await expect(page.getByRole('rowheader', { name: 'node-1' })).toBeVisible();
    await page.getByRole('alert').getByRole('link', { name: 'node-1' }).click();
    await expect(page.getByText(/node-1 · updated/)).toBeVisible();
    expect(page.url()).toBe(`${urlOf(1)}/console/nodes?filter=node`);
  } finally {
    process.kill(pidOf(3), 'SIGCONT');
  }
});

test('a browser that was asleep for a day shows new data, and no lost connection', async ({ page }) => {
  await page.clock.install();
  await open(page, '/tables');
  await expect(page.getByText(/node-1 · updated/)).toBeVisible();
  const setHidden = (value: boolean) =>
    page.evaluate((value) => {
      Object.defineProperty(document, 'hidden', { value, configurable: true });
      document.dispatchEvent(new Event('visibilitychange'));
    }, value);
  await setHidden(true);
  const table = await createTable(page);
  await page.clock.fastForward('24:00:00');
  await setHidden(false);
  await expect(page.getByText('node-1 · updated now')).toBeVisible({ timeout: limit(3_000) });
  await expect(page.getByRole('alert')).toHaveCount(0);
  await expect(page.getByRole('link', { name: table })).toBeVisible();
});
