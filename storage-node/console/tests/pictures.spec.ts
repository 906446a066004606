// Takes the screenshots of an incident for `docs/operating/console.md`: a node is lost under load, and then the disk of another one
// is slow. It takes four minutes: `CONSOLE_PICTURES=FOLDER make test-console WIDTHS=wide ARGS=pictures`.

import { setTimeout } from 'node:timers/promises';

import { expect, test } from '@playwright/test';

import { pidOf, setDiskHangs, urlOf } from './cluster';
import { awaitHealthy, open, takePicture } from './page';

const TABLES = { orders: 4, products: 2, sessions: 2 };
const VIEWS = {
  overview: '/',
  events: '/events',
  slow: '/slow',
  partitions: '/partitions',
  nodes: '/nodes',
  'nodes-node-3': '/nodes/node-3',
  tables: '/tables',
  'slow-table': '/tables/orders',
};

test.skip(!process.env.CONSOLE_PICTURES, 'it runs only with CONSOLE_PICTURES=FOLDER');

const send = (table: string, method: 'GET' | 'PUT') => {
  const key = Math.floor(Math.random() ** 3 * 500);
  const body = method === 'PUT' ? JSON.stringify({ value: { id: key, status: 'paid' } }) : null;
  const request = { method, body, headers: { 'content-type': 'application/json' } };
  fetch(`${urlOf(1)}/api/v1/tables/${table}/kv/item-${key}`, request).then((response) => response.text(), () => {});
};

test('an incident', async ({ page }) => {
  for (const [name, partitions] of Object.entries(TABLES)) await page.request.post(`${urlOf(1)}/api/v1/tables`, { data: { name, partitions } });
  await awaitHealthy(page);
  const load = setInterval(() => {
    send('orders', 'PUT');
    for (const table of Object.keys(TABLES)) if (Math.random() < 0.7) send(table, 'GET');
  }, 50);
  try {
    await setTimeout(90_000);
    process.kill(pidOf(2), 'SIGSTOP');
    for (let round = 0; round < 10; round++) {
      await setTimeout(6_000);
      setDiskHangs('node-3', true);
      await setTimeout(2_000);
      setDiskHangs('node-3', false);
    }
    const take = async (name: string, view: string) => {
      await open(page, view);
      await expect(page.getByRole('heading', { level: 1 })).toBeVisible();
      await expect(page.getByText('Loading…')).toHaveCount(0);
      await takePicture(page, name);
    };
    const size = page.viewportSize();
    await page.setViewportSize({ width: 412, height: 840 });
    await take('overview-phone', '/');
    if (size) await page.setViewportSize(size);
    for (const [name, view] of Object.entries(VIEWS)) await take(name, view);
  } finally {
    clearInterval(load);
    process.kill(pidOf(2), 'SIGCONT');
  }
});
