// Measures what an open console costs the nodes of a cluster with 1,000 partitions. It takes minutes, and needs an
// idle machine: `make bench-limits PARTS=console WIDTHS=wide ARGS=cost`.

import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout } from 'node:timers/promises';

import { expect, test } from '@playwright/test';

import { startCluster, trilith, urlOf } from './cluster';

const offset = 8_200;
const NODES = [1, 2, 3];
const VIEWS = ['/', '/top', '/partitions', '/tables/table-1'];
/** Each request of a view is repeated within this time, except that for the heat map. */
const MEASURED_MS = 30_000;
const TICK_MS = 10;

test.skip(process.env.E2E_LIMITS !== 'yes', 'it is a benchmark: make bench-limits');

/** The processor time of each node in the next period, in percent of a core. */
async function processorPercent(data: string): Promise<number[]> {
  const ticks = (node: number) => {
    const pid = readFileSync(join(data, `node-${node}`, 'pid'), 'utf8').trim();
    const [user, system] = readFileSync(`/proc/${pid}/stat`, 'utf8').split(' ').slice(13, 15);
    return Number(user) + Number(system);
  };
  const before = NODES.map(ticks);
  await setTimeout(MEASURED_MS);
  return NODES.map((node, at) => (100 * TICK_MS * (ticks(node) - (before[at] ?? 0))) / MEASURED_MS);
}

async function hibernatingReplicas(node: number): Promise<number> {
  const metrics = await (await fetch(`${urlOf(node, offset)}/metrics`)).text();
  return Number(/^trilith_replicas_hibernating (\d+)/m.exec(metrics)?.[1]);
}

test('an open console costs a node less than 1 % of a core', async ({ page }) => {
  const { data, stop } = await startCluster(offset);
  try {
    // Two cores cannot hold a thousand elections at the same time.
    for (let table = 1; table <= 10; table++) {
      trilith(data, 'table', 'create', `table-${table}`, '--partitions', '100', '--buckets', '128', '--timeout', '1m');
      for (const node of NODES) await expect.poll(() => hibernatingReplicas(node), { timeout: 60_000, intervals: [500] }).toBeGreaterThanOrEqual(100 * table);
    }
    const idle = await processorPercent(data);
    console.log(`without a console: ${idle.map((percent) => percent.toFixed(2)).join(', ')} % of a core`);
    for (const view of VIEWS) {
      await page.goto(`${urlOf(1, offset)}/console${view}`);
      await expect(page.getByText(/node-1 · updated/)).toBeVisible();
      await expect(page.getByText('Loading…')).toHaveCount(0);
      const cost = (await processorPercent(data)).map((percent, at) => percent - (idle[at] ?? 0));
      console.log(`${view}: ${cost.map((percent) => percent.toFixed(2)).join(', ')} % more`);
      expect.soft(Math.max(...cost), view).toBeLessThan(1);
    }
  } finally {
    await stop();
  }
});
