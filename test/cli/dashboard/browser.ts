/** Starts Chromium and `shoal dashboard` for the tests and the bench. */
import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { existsSync } from 'node:fs';
import { delimiter, join } from 'node:path';
import { createInterface } from 'node:readline';
import type { Browser, BrowserContextOptions, Page } from 'playwright-core';
import { repositoryRoot } from '../../lab/lab.ts';

const executablePath = (process.env.PATH ?? '')
  .split(delimiter)
  .map((folder) => join(folder, 'chromium'))
  .find(existsSync);

export function browserMissing(): string | undefined {
  return executablePath ? undefined : 'chromium is not installed';
}

/** `mapping` is a rule that gives host names a port on the loopback address. */
export async function launchBrowser(mapping?: string): Promise<Browser> {
  const { chromium } = await import('playwright-core');
  // DNS resolution is disabled, so the browser can contact only the loopback address.
  const args = [
    '--disable-gpu',
    '--disable-quic',
    `--host-resolver-rules=${mapping ? `${mapping}, ` : ''}MAP * ~NOTFOUND, EXCLUDE 127.0.0.1`,
  ];
  return chromium.launch({ executablePath: executablePath!, args });
}

export async function newPage(browser: Browser, options: BrowserContextOptions = {}): Promise<Page> {
  const page = await browser.newPage({ viewport: { width: 1280, height: 800 }, locale: 'en-US', ...options });
  page.setDefaultTimeout(60_000);
  return page;
}

export type RunningDashboard = Awaited<ReturnType<typeof startDashboard>>;

export async function startDashboard(host: string, env: Record<string, string> = {}) {
  const words = [join(repositoryRoot, 'dist/cli/shoal.js'), '-H', host, 'dashboard'];
  const child = spawn(process.execPath, words, { env: { ...process.env, BROWSER: 'true', ...env } });
  const errors = child.stderr.toArray();
  const lines = createInterface(child.stdout)[Symbol.asyncIterator]();
  const nextLink = async (): Promise<string> =>
    (await lines.next()).value ?? assert.fail((await errors).join(''));
  return {
    link: await nextLink(),
    newLink(): Promise<string> {
      child.stdin.write('\n');
      return nextLink();
    },
    stop: () => child.kill(),
  };
}

/** Goes to a view by its address, such as `services/web/logs`. */
export async function show(page: Page, view: string): Promise<void> {
  await page.evaluate(`location.hash = '#/${view}'`);
}

/** Waits for a row of a table that has all of these texts. */
export function rowWith(page: Page, ...texts: (string | RegExp)[]): Promise<void> {
  return texts
    .reduce((rows, hasText) => rows.filter({ hasText }), page.locator('tbody tr'))
    .first()
    .waitFor();
}

/** Checks the accessibility and width of the current view. With SHOAL_SCREENSHOTS=FOLDER, saves a screenshot there as `name`. */
export async function checkView(page: Page, name?: string): Promise<void> {
  const folder = process.env.SHOAL_SCREENSHOTS;
  if (folder && name)
    await page.screenshot({
      path: join(folder, `dashboard-${name}.png`),
      style: '.notice { display: none }',
    });
  if (!(await page.evaluate('"axe" in window')))
    await page.evaluate((await import('axe-core')).default.source);
  const violations = await page.evaluate(
    `axe.run({ preload: false }).then(({ violations }) => violations.map(({ help, nodes }) => help + ': ' + nodes[0].html))`,
  );
  assert.deepEqual(violations, []);
  assert.ok(
    await page.evaluate('document.documentElement.scrollWidth <= innerWidth'),
    'the page is wider than the window',
  );
}
