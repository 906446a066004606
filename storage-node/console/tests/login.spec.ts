// Tests of the login, on a cluster that requires security.

import { once } from 'node:events';
import { type AddressInfo, connect, createServer, type Socket } from 'node:net';

import AxeBuilder from '@axe-core/playwright';
import { expect, type Page, test } from '@playwright/test';

import { startCluster, trilith, urlOf } from './cluster';
import { limit } from './page';

const offset = 8_100;
const consoleUrl = `${urlOf(1, offset)}/console`;

let cluster: Awaited<ReturnType<typeof startCluster>>;
let secret = '';

/** Creates a user whom all nodes know. Returns the secret. */
async function createUser(name: string, ...grants: string[]): Promise<string> {
  const printed = trilith(cluster.data, 'user', 'create', name, ...grants);
  const secret = printed.split(/\s+/).find((word) => /^[\w-]{43}$/.test(word)) ?? '';
  const authorization = `Basic ${btoa(`${name}:${secret}`)}`;
  for (const node of [1, 2, 3]) {
    const status = async () => (await fetch(`${urlOf(node, offset)}/api/v1/session`, { headers: { authorization } })).status;
    await expect.poll(status).toBe(200);
  }
  return secret;
}

async function logIn(page: Page, secret: string) {
  await page.getByLabel('User').fill('ann');
  await page.getByLabel('Secret').fill(secret);
  await page.getByLabel('Secret').press('Enter');
}

test.beforeAll(async () => {
  cluster = await startCluster(offset, ['--security', 'required']);
  trilith(cluster.data, 'table', 'create', 'orders');
  secret = await createUser('ann', '--grant', 'default=read');
});

test.afterAll(() => cluster.stop());

test('a user logs in, sees the requested view on every node, and logs out', async ({ page }) => {
  await page.goto(`${consoleUrl}/tables`);
  await expect(page.getByLabel('User')).toBeFocused();
  const { violations } = await new AxeBuilder({ page }).analyze();
  expect(violations.map(({ id }) => id)).toEqual([]);
  await logIn(page, 'wrong');
  await expect(page.getByRole('alert')).toContainText('The user name or the secret is wrong');
  await logIn(page, secret);
  await expect(page.getByRole('heading', { name: 'Tables' })).toBeVisible();
  await expect(page.getByRole('link', { name: 'orders', exact: true })).toBeVisible();
  await expect(page.getByRole('banner')).toContainText('ann');
  // Scripts cannot read the session.
  expect(await page.evaluate(() => document.cookie)).toBe('');

  await page.goto(`${urlOf(2, offset)}/console/nodes`);
  await expect(page.getByRole('rowheader', { name: /node-3/ })).toBeVisible();
  await page.getByRole('button', { name: 'Log out' }).click();
  await expect(page.getByRole('heading', { name: 'Log in' })).toBeVisible();
  await page.reload();
  await expect(page.getByRole('heading', { name: 'Log in' })).toBeVisible();
});

test('a user logs in over TLS', async ({ browser }) => {
  // The browser does not know the certificate authority of the cluster.
  const page = await browser.newPage({ ignoreHTTPSErrors: true });
  const response = await page.goto(`${consoleUrl.replace('http:', 'https:')}/tables`);
  expect((await response?.securityDetails())?.protocol).toBe('TLS 1.3');
  await logIn(page, secret);
  await expect(page.getByRole('link', { name: 'orders', exact: true })).toBeVisible();
  expect(await page.context().cookies()).toMatchObject([{ secure: true, httpOnly: true }]);
  await page.close();
});

test('a session that has ended opens the login page, and keeps the view', async ({ page }) => {
  await page.goto(`${consoleUrl}/nodes`);
  await logIn(page, secret);
  await expect(page.getByRole('heading', { name: 'Nodes' })).toBeVisible();
  await page.context().clearCookies();
  await expect(page.getByRole('heading', { name: 'Log in' })).toBeVisible();
  await logIn(page, secret);
  await expect(page.getByRole('heading', { name: 'Nodes' })).toBeVisible();
  expect(page.url()).toBe(`${consoleUrl}/nodes`);
});

test('a view says which right is missing, and live changes use the session', async ({ page }) => {
  await page.goto(`${consoleUrl}/tables/orders/data`);
  await logIn(page, secret);
  await expect(page.getByRole('region', { name: 'No access' })).toContainText('user "ann" has no right');
  await page.goto(`${consoleUrl}/tables/default/data`);
  // The user may only read.
  await expect(page.getByRole('searchbox').first()).toBeVisible();
  await expect(page.getByRole('button', { name: 'New item' })).toHaveCount(0);
  await expect(page.getByRole('link', { name: 'Load test' })).toHaveCount(0);
  await page.getByLabel(/Live changes/).check();
  const changes = page.getByRole('region', { name: 'Changes' });
  await expect(changes).toContainText('No changes yet');
  const key = `new-${test.info().project.name}`;
  trilith(cluster.data, 'put', key, '7');
  await expect(changes.getByRole('listitem')).toContainText([`put ${key} 7`]);
});

test('a user who may only read sees the elements of a collection, and no actions', async ({ page }) => {
  trilith(cluster.data, 'command', 'XADD', 'events', '1-1', 'kind', 'login');
  await page.goto(`${consoleUrl}/tables/default/data?key=events`);
  await logIn(page, secret);
  const item = page.getByRole('region', { name: 'Item', exact: true });
  await expect(item.getByRole('row', { name: '1-1 kind: login' })).toBeVisible();
  await expect(item.getByRole('button', { name: /TTL|Delete/ })).toHaveCount(0);
});

/** A load balancer, like a Service. `use` closes all connections, and selects the node for new ones; 0: none. */
async function startBalancer() {
  const sockets = new Set<Socket>();
  let node = 1;
  const server = createServer((client) => {
    if (node === 0) return void client.destroy();
    const upstream = connect(Number(new URL(urlOf(node, offset)).port), '127.0.0.1');
    for (const socket of [client, upstream]) sockets.add(socket.on('error', () => {}));
    client.pipe(upstream).pipe(client);
  });
  await once(server.listen(0, '127.0.0.1').unref(), 'listening');
  const use = (next: number) => {
    node = next;
    sockets.forEach((socket) => socket.destroy());
  };
  return { url: `http://127.0.0.1:${(server.address() as AddressInfo).port}`, use };
}

test('behind a load balancer, the page reconnects to another node with the same session', async ({ page }) => {
  const balancer = await startBalancer();
  await page.goto(`${balancer.url}/console/nodes`);
  await logIn(page, secret);
  await expect(page.getByText(/node-1 · updated/)).toBeVisible();
  balancer.use(0);
  await expect(page.getByRole('alert').first()).toContainText('Reconnecting…', { timeout: limit(5_000) });
  balancer.use(2);
  await expect(page.getByText(/node-2 · updated/)).toBeVisible();
  await expect(page.getByRole('banner')).toContainText('ann');
  await expect(page.getByRole('heading', { name: 'Nodes' })).toBeVisible();
  balancer.use(0);
});
