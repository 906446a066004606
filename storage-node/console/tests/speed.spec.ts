// Tests how fast the console loads.

import { readFileSync } from 'node:fs';
import { gzipSync } from 'node:zlib';

import { expect, test } from '@playwright/test';

import { awaitHealthy, limit, open } from './page';

// A trace records the screen and the DOM, which adds about 200 ms to a page load on two cores. Playwright
// can disable it only for a whole file.
test.use({ trace: 'off' });

// The cluster must recover from earlier tests.
test.beforeEach(({ page }) => awaitHealthy(page));

test('the first screen shows a healthy cluster within a second', async ({ page }) => {
  await open(page, '/');
  await expect(page.getByRole('status')).toContainText('Healthy: 3 nodes');
  const start = Date.now();
  await page.reload();
  await expect(page.getByRole('status')).toContainText('Healthy: 3 nodes');
  expect(Date.now() - start).toBeLessThan(limit(1_000));
  for (const node of ['node-1', 'node-2', 'node-3']) await expect(page.getByRole('rowheader', { name: node })).toBeVisible();
  const files = ['console.js', 'console.css', 'index.html'].map((name) => gzipSync(readFileSync(`dist/${name}`)).length);
  expect(files.reduce((sum, length) => sum + length)).toBeLessThan(200 << 10);
});
