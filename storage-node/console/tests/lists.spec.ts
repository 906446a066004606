// Tests of long lists, with generated responses: 100 nodes and 10,000 partitions.

import { expect, type Page, test } from '@playwright/test';

import { open } from './page';

const NODES = 100;
const PARTITIONS = 10_000;

const node = (number: number) => ({ id: `id-${number}`, name: `node-${number}` });

function partition(number: number) {
  return {
    id: number,
    table: `table-${number % 50}`,
    firstBucket: 0,
    lastBucket: 63,
    epoch: 1,
    leader: number === 7_777 ? null : node(number % NODES),
    replicas: [0, 1, 2].map((offset) => ({ id: 3 * number + offset, node: node((number + offset) % NODES), voter: true })),
    approximateBytes: number << 10,
    expiredKeys: 0,
    appliedIndex: 1,
    problem: number === 7_777 ? 'no leader' : null,
  };
}

/** Responds as a node does. The tests of the node check all orders and filters. Returns the requested limits. */
async function servePartitions(page: Page) {
  const byId = Array.from({ length: PARTITIONS }, (_, number) => partition(number));
  const orders: Record<string, typeof byId> = {
    partition: byId,
    '-status': byId.toReversed().toSorted((one, other) => Number(other.problem !== null) - Number(one.problem !== null)),
  };
  const limits = new Set<number>();
  await page.route('**/api/v1/cluster/partitions*', (route) => {
    const { sort = '', filter = '', offset, limit } = Object.fromEntries(new URL(route.request().url()).searchParams);
    limits.add(Number(limit));
    const matching = (orders[sort] ?? []).filter(({ table }) => `${table}/`.includes(filter));
    const partitions = matching.slice(Number(offset), Number(offset) + Number(limit));
    return route.fulfill({ json: { partitions, matching: matching.length, total: PARTITIONS } });
  });
  return limits;
}

test('10,000 partitions sort, filter and scroll, with the unhealthy ones first', async ({ page }) => {
  const limits = await servePartitions(page);
  await open(page, '/partitions');
  const list = page.getByRole('region', { name: 'Partitions' });
  const [first, last] = [list.getByRole('rowheader').first(), list.getByRole('rowheader').last()];
  await expect(first).toHaveText('table-27/7777');
  // Only the visible rows are in the document.
  expect(await list.getByRole('row').count()).toBeLessThan(100);
  await list.evaluate((element) => element.scrollTo(0, element.scrollHeight));
  await expect(last).toHaveText('table-0/0');
  expect(await list.getByRole('row').count()).toBeLessThan(100);

  // The filtered list ends before the scroll position.
  await page.getByLabel('Filter Partitions').pressSequentially('table-3/');
  await expect(page.getByText('200 of 10000')).toBeVisible();
  await expect(last).toHaveText('table-3/3');
  await list.getByRole('button', { name: 'Partition' }).click();
  await list.evaluate((element) => element.scrollTo(0, 0));
  await expect(first).toHaveText('table-3/3');
  await page.reload();
  await expect(page.getByText('200 of 10000')).toBeVisible();
  await expect(first).toHaveText('table-3/3');
  expect([...limits], 'the page asks only for the rows that it may show').toEqual([100]);
});

test('100 nodes are listed, with the unreachable one first', async ({ page }) => {
  await page.route('**/api/v1/cluster/status', async (route) => {
    const status = await (await route.fetch()).json();
    const nodes = Array.from({ length: NODES }, (_, number) => ({ ...status.nodes[0], ...node(number), alive: number !== 42 }));
    await route.fulfill({ json: { ...status, nodes } });
  });
  await open(page, '/nodes');
  const list = page.getByRole('region', { name: 'Nodes' });
  await expect(list.getByRole('rowheader')).toHaveCount(NODES);
  await expect(list.getByRole('rowheader').first()).toHaveText('node-42');
  await list.getByRole('button', { name: 'Node', exact: true }).click();
  await expect(list.getByRole('rowheader').first()).toHaveText('node-0');
});
