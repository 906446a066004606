// What the tests of the console share: opening views, and preparing tables and items.

import { expect, type Page, test } from '@playwright/test';

import type { Schemas } from '../src/api/client';
import { urlOf } from './cluster';

/** Returns a limit on real time. Only `make bench-limits` enforces it, because tests must pass on a busy machine. */
export const limit = (milliseconds: number) => (process.env.E2E_LIMITS === 'yes' ? milliseconds : 240_000);

/** Returns a unique name. */
export const uniqueName = (what: string) => `${what}-${test.info().project.name}-${Math.random().toString(36).slice(2, 7)}`;

export async function open(page: Page, view: string, node = 1) {
  await page.goto(`${urlOf(node)}/console${view}`);
}

export async function createTable(page: Page, partitions = 2): Promise<string> {
  const name = uniqueName('things');
  const made = await page.request.post(`${urlOf(1)}/api/v1/tables`, { data: { name, partitions } });
  expect(made.status()).toBe(201);
  return name;
}

export async function put(page: Page, table: string, key: string, value: unknown) {
  const done = await page.request.put(`${urlOf(2)}/api/v1/tables/${table}/kv/${encodeURIComponent(key)}`, { data: { value } });
  expect(done.ok()).toBe(true);
}

/** Sends requests to all nodes, most to the first, and ignores their errors. Returns the function that stops it. */
export function startLoad(tables: string[], perSecond: number): () => void {
  // Low numbers are more frequent.
  const choose = (length: number, skew: number) => Math.floor(Math.random() ** skew * length);
  const send = () => {
    const key = choose(5_000, 3);
    const write = { method: 'PUT', body: JSON.stringify({ value: { id: key, status: 'paid' } }), headers: { 'content-type': 'application/json' } };
    const url = `${urlOf(1 + choose(3, 1.5))}/api/v1/tables/${tables[choose(tables.length, 2)]}/kv/item-${key}`;
    fetch(url, Math.random() < 0.3 ? write : {})
      .then((response) => response.text())
      .catch(() => {});
  };
  const timer = setInterval(send, 1_000 / perSecond);
  return () => clearInterval(timer);
}

export const statusOf = async (page: Page): Promise<Schemas['Status']> => (await page.request.get(`${urlOf(1)}/api/v1/cluster/status`)).json();

/** The value that has this name in a list of facts. */
export const fact = (page: Page, name: string) => page.locator(`dt:text-is("${name}") + dd`);

/** Takes a screenshot for `docs/operating/console.md`: `CONSOLE_PICTURES=folder make test-console`. */
export async function takePicture(page: Page, name: string) {
  const folder = process.env.CONSOLE_PICTURES;
  const suffix = test.info().project.name === 'narrow' ? '-phone' : '';
  if (folder) await page.screenshot({ path: `${folder}/${name}${suffix}.png` });
}

/** Waits until the cluster is balanced and has no problems: earlier tests stop nodes and create tables. */
export async function awaitHealthy(page: Page) {
  const cluster = `${urlOf(1)}/api/v1/cluster`;
  await expect(async () => {
    const { balanced, mapRevision } = await (await page.request.get(`${cluster}/rebalance`)).json();
    if (!balanced) await page.request.post(`${cluster}/rebalance`, { params: { mapRevision } });
    expect(balanced).toBe(true);
    expect(await statusOf(page)).toMatchObject({ health: 'healthy', problems: [] });
  }).toPass();
}
