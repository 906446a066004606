// Tests that the console is right during an outage: with a killed node, a paused one, and without a majority.

import { expect, type Locator, type Page, test } from '@playwright/test';

import { killNode, pidOf, repairNodes, urlOf } from './cluster';
import { awaitHealthy, createTable, fact, open, put, startLoad, statusOf } from './page';

const chart = (page: Page, name: string) => page.getByRole('figure', { name, exact: true });
const badge = (page: Page) => page.locator('header .pill');
const eventRows = (page: Page, text: string) => page.getByRole('region', { name: 'Events' }).getByRole('row').filter({ hasText: text });

/** The times in a row of events, in milliseconds since 1970. */
const timesOf = (row: Locator) => row.locator('time').evaluateAll((times: HTMLTimeElement[]) => times.map(({ dateTime }) => Date.parse(dateTime)));

/** Moves the cursor over a chart, from right to left. Returns the text of the first step that ended before a time. */
async function readStepBefore(page: Page, figure: Locator, time: number): Promise<string> {
  const area = figure.locator('.marks');
  await area.evaluate((element) => element.scrollIntoView({ block: 'center' }));
  for (let distance = 1; ; distance++) {
    // New problems move the chart down, so its position is read each time.
    const box = await area.boundingBox();
    if (!box || distance >= box.width) break;
    await page.mouse.move(box.x + box.width - distance, box.y + box.height / 2);
    const { end, text } = await figure.evaluate((element) => ({ end: element.querySelector('time')?.dateTime, text: element.textContent }));
    if (end && Date.parse(end) < time) return text;
  }
  throw new Error('the chart has no step before this time');
}

test.beforeEach(({ page }) => awaitHealthy(page));
test.afterEach(repairNodes);

test('with a killed node, the charts keep their history, and its page shows its replicas', async ({ page }) => {
  const table = await createTable(page, 3);
  await awaitHealthy(page);
  const stopLoad = startLoad([table], 5);
  try {
    // The cursor cannot select each step of a full hour, so several need load.
    const loadedSteps = async () => {
      const { operations } = await (await page.request.get(`${urlOf(1)}/api/v1/tables/${table}/metrics`)).json();
      return operations.writesPerSecond.filter(Boolean).length;
    };
    await expect.poll(loadedSteps).toBeGreaterThanOrEqual(3);
    await open(page, '/');
    const lines = chart(page, 'Throughput by node').getByRole('listitem');
    await expect(lines).toHaveText([/node-1 [\d.]+\/s/, /node-2 [\d.]+\/s/, /node-3 [\d.]+\/s/]);
    await expect(fact(page, 'Live')).toHaveText('3 of 3');
    await expect(fact(page, 'Free')).toHaveText(/^[1-9][\d,.]* [MGT]iB$/);
    const { replicas } = (await statusOf(page)).nodes.find(({ name }) => name === 'node-3') ?? {};
    expect(replicas).toBeGreaterThanOrEqual(3);

    const killedAt = Date.now();
    killNode(3);
    await expect(fact(page, 'Live')).toHaveText('2 of 3');
    await expect(page.getByRole('heading', { name: 'Capacity of 2 nodes' })).toBeVisible();
    await expect(page.getByText('Incomplete: without the metrics of node-3')).toBeVisible();
    await expect(chart(page, 'Throughput').getByRole('img', { name: /^Since .*node-3 is unreachable/ })).toBeVisible();
    await expect(lines).toHaveText([/node-1 [\d.]+\/s/, /node-2 [\d.]+\/s/, /node-3 –/]);
    const before = await readStepBefore(page, chart(page, 'Throughput'), killedAt);
    expect(before).toContain('Incomplete');
    expect(Number(/writes ([\d.]+)\/s/.exec(before)?.[1]), before).toBeGreaterThan(0);

    await open(page, '/nodes/node-3');
    await expect(fact(page, 'Status')).toContainText('Unreachable');
    await expect(fact(page, 'Replicas')).toHaveText(new RegExp(`^${replicas}\\b`));
    await fact(page, 'Replicas').getByRole('link').click();
    await expect(page.getByRole('region', { name: 'Partitions' }).getByRole('row').nth(1)).toContainText('node-3');
  } finally {
    stopLoad();
  }
});

// Five kills within 15 minutes count as a crash loop, so the next tests pause the node.
test('the page of a lost node shows its last charts', async ({ page }) => {
  // Another node needs some time to copy the metrics.
  const steps = async () => {
    const response = await page.request.get(`${urlOf(1)}/api/v1/cluster/nodes/node-3/metrics`, { params: { after: Date.now() - 120_000 } });
    return (await response.json()).memoryBytes.filter(Boolean).length;
  };
  await expect.poll(steps).toBeGreaterThanOrEqual(8);
  process.kill(pidOf(3), 'SIGSTOP');
  await expect.poll(async () => (await statusOf(page)).nodes.find(({ name }) => name === 'node-3')?.alive).toBe(false);
  await open(page, '/nodes/node-3');
  await expect(page.getByText('The charts end when the node was lost')).toBeVisible();
  for (const name of ['Throughput', 'Disk sync', 'Processor']) await expect(chart(page, name)).toBeVisible();
  await expect(chart(page, 'Memory').getByRole('listitem')).toHaveText(/used –/);
  await expect(page.getByRole('heading', { name: 'Slow operations' })).toHaveCount(0);
  await expect(page.getByRole('alert')).toHaveCount(0);
});

test('the heat map has a time axis and a scale, and marks the steps that lack a node', async ({ page }) => {
  const table = await createTable(page, 3);
  const stopLoad = startLoad([table], 10);
  const map = page.getByRole('figure', { name: 'Heat map' });
  // The view fetches the heat map only once a minute.
  const reloadUntilVisible = (locator: Locator) =>
    expect(async () => {
      await open(page, `/tables/${table}/partitions`);
      await expect(locator).toBeVisible({ timeout: 5_000 });
    }).toPass();
  try {
    await reloadUntilVisible(map);
    await expect(map.locator('time').first()).toHaveText(/^\d\d:\d\d$/);
    await expect(map.getByRole('listitem').filter({ hasText: /[1-9][\d.]*\/s$/ }).first()).toBeVisible();
    // The cluster is younger than the time range, but the first column has data.
    await map.locator('canvas').hover({ position: { x: 131, y: 5 } });
    await expect(map.locator('figcaption')).toHaveText(/\d\/s$/);

    stopLoad();
    process.kill(pidOf(3), 'SIGSTOP');
    await expect(badge(page)).toContainText('Degraded');
    await reloadUntilVisible(map.getByRole('img', { name: /^Incomplete/ }).last());
    await expect(map.getByRole('listitem').filter({ hasText: 'Incomplete' })).toBeVisible();
  } finally {
    stopLoad();
  }
});

test('a lost node is one problem, and the cluster is not called balanced', async ({ page }) => {
  await open(page, '/');
  process.kill(pidOf(3), 'SIGSTOP');
  const problems = page.getByRole('list', { name: 'Active problems' }).getByRole('listitem');
  const all = /node-3 is unreachable.*too few healthy replicas.*does not have all its voters/;
  await expect(problems).toHaveText([all]);
  await expect(page.getByRole('status')).toContainText('Degraded: 1 problem');
  await problems.getByRole('link', { name: 'node-3' }).click();
  await expect(page.getByRole('heading', { name: 'node-3', level: 1 })).toBeVisible();
  await expect(problems).toHaveText([all]);

  await open(page, '/rebalancing');
  await expect(page.getByText('node-3 is unreachable')).toBeVisible();
  await expect(page.getByText('The cluster is balanced')).toHaveCount(0);
});

test('each outage of a node has its own start and end, in the events and in the charts', async ({ page }) => {
  await open(page, '/events');
  const rows = eventRows(page, 'node-3 is unreachable');
  const outages: number[][] = [];
  for (let round = 0; round < 2; round++) {
    process.kill(pidOf(3), 'SIGSTOP');
    await expect(rows.first()).toContainText('continues').finally(() => process.kill(pidOf(3), 'SIGCONT'));
    await expect(rows.first()).not.toContainText('continues');
    outages.push(await timesOf(rows.first()));
    await awaitHealthy(page);
  }
  const [first = [], second = []] = outages;
  const times = [...first, ...second];
  expect(new Set(times).size, 'two starts and two ends').toBe(4);
  expect(times).toEqual(times.toSorted((one, other) => one - other));
  expect(await timesOf(rows.nth(1)), 'the second outage does not change the first').toEqual(first);
  const starts = await timesOf(page.getByRole('rowheader'));
  expect(starts).toEqual(starts.toSorted((one, other) => other - one));

  await open(page, '/');
  for (const outage of outages) {
    const [start, end] = outage.map((ms) => new Date(ms).toTimeString().slice(0, 8));
    await expect(chart(page, 'Throughput').getByRole('img', { name: new RegExp(`${start} to .*${end}: node-3 is unreachable`) })).toBeVisible();
  }
});

test('the badge and the page agree at all times while the metadata leader is paused', async ({ page }) => {
  const leader = Number((await statusOf(page)).leader?.name.at(-1));
  await open(page, '/', leader === 1 ? 2 : 1);
  await expect(badge(page)).toContainText('Healthy');
  const screens: string[][] = [];
  await page.exposeFunction('recordScreen', (texts: string[]) => screens.push(texts));
  await page.evaluate(() => {
    const selectors = ['header .pill', '.health [role=status]', '[aria-label="Node status"] dd'];
    const record = () => Reflect.get(window, 'recordScreen')(selectors.map((selector) => document.querySelector(selector)?.textContent));
    new MutationObserver(record).observe(document.body, { childList: true, subtree: true, characterData: true });
  });
  process.kill(pidOf(leader), 'SIGSTOP');
  try {
    await expect(page.getByRole('list', { name: 'Active problems' })).toContainText(`node-${leader} is unreachable`);
    await expect(page.getByText(new RegExp(`Metadata leader: node-[^${leader}]`))).toBeVisible();
    await expect(badge(page)).toContainText('Degraded');
  } finally {
    process.kill(pidOf(leader), 'SIGCONT');
  }
  await expect(badge(page)).toContainText('Healthy');
  expect(screens.some(([, , live]) => live === '2 of 3')).toBe(true);
  for (const [state, headline, live] of screens) {
    expect(headline).toContain(`${state}:`);
    if (state?.includes('Healthy')) expect(live, headline).toBe('3 of 3');
  }
});

test('without a majority, the overview and the events show the view of their node', async ({ page }) => {
  const table = await createTable(page);
  await put(page, table, 'a', 1);
  await open(page, '/events');
  await expect(eventRows(page, table)).toBeVisible();
  const others = [pidOf(2), pidOf(3)];
  others.forEach((pid) => process.kill(pid, 'SIGSTOP'));
  try {
    await open(page, '/');
    await expect(page.getByText('node-1 cannot reach the metadata leader')).toBeVisible();
    await expect(page.getByRole('status')).toContainText(/Critical: .*no majority/i);
    await expect(badge(page)).toContainText('Critical');
    await expect(fact(page, 'Live')).toHaveText('1 of 3');
    await expect(fact(page, 'Free')).toHaveText('–');
    const problems = page.getByRole('list', { name: 'Active problems' });
    await expect(problems).toContainText('2 nodes are unreachable');
    await expect(problems).toContainText('no metadata leader');
    await expect(chart(page, 'Throughput')).toBeVisible();

    await open(page, '/events');
    await expect(page.getByText('Local view of node-1')).toBeVisible();
    await expect(eventRows(page, table)).toBeVisible();
    for (const node of ['node-2', 'node-3']) await expect(eventRows(page, `${node} is unreachable`).first()).toContainText('continues');
  } finally {
    others.forEach((pid) => process.kill(pid, 'SIGCONT'));
  }
  await expect(page.getByText('Local view of node-1')).toHaveCount(0);
});

test('the axes of a short history repeat no label', async ({ page }) => {
  await page.route('**/api/v1/cluster/metrics?*', (route) => {
    const url = new URL(route.request().url());
    url.searchParams.set('after', String(Date.now() - 90_000));
    return route.continue({ url: url.href });
  });
  // Labels are drawn on a canvas.
  await page.addInitScript(() => {
    const context = CanvasRenderingContext2D.prototype;
    const { clearRect, fillText } = context;
    context.clearRect = function (...area) {
      this.canvas.dataset.labels = '';
      clearRect.apply(this, area);
    };
    context.fillText = function (text, ...position) {
      this.canvas.dataset.labels += `${text}\n`;
      fillText.call(this, text, ...position);
    };
  });
  await open(page, '/');
  await expect(page.locator('canvas[data-labels*=":"]')).toHaveCount(6);
  for (const drawn of await page.locator('canvas').evaluateAll((canvases) => canvases.map(({ dataset }) => dataset.labels ?? ''))) {
    const labels = drawn.trim().split('\n');
    expect(labels.filter((label) => label.includes(':')).length, drawn).toBeGreaterThanOrEqual(2);
    expect(labels).toEqual([...new Set(labels)]);
  }
});
