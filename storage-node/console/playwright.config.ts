import { defineConfig, devices } from '@playwright/test';

// Use the installed browser, so that nothing is downloaded.
const launchOptions = { executablePath: process.env.CHROMIUM ?? '/usr/bin/chromium', args: ['--no-sandbox'] };

export default defineConfig({
  testDir: 'tests',
  globalSetup: './tests/cluster.ts',
  // All tests share one cluster, and some of them stop a node.
  workers: 1,
  fullyParallel: false,
  reporter: 'line',
  // These only end hangs: see `limit` in tests/page.ts.
  timeout: 600_000,
  expect: { timeout: 240_000 },
  use: { launchOptions, trace: 'retain-on-failure' },
  outputDir: process.env.CONSOLE_TEST_RESULTS ?? 'test-results',
  projects: [
    { name: 'wide', use: { viewport: { width: 1280, height: 860 } } },
    { name: 'narrow', use: { ...devices['Pixel 7'], launchOptions } },
  ],
});
