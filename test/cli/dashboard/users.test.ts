/** Tests the page that `shoald --dashboard-addr` serves to users with certificates. */
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { request } from 'node:https';
import { join } from 'node:path';
import type { Browser, Page } from 'playwright-core';
import { freePort, TestDaemon } from '../clusters/daemon.ts';
import { browserMissing, checkView, launchBrowser, newPage, rowWith, show } from './browser.ts';

describe('dashboard: users with certificates', function () {
  this.timeout(180_000);
  let daemon: TestDaemon;
  let browser: Browser;
  let origin: string;

  before(async function () {
    if (browserMissing()) return this.skip();
    const address = `127.0.0.1:${await freePort()}`;
    origin = `https://${address}`;
    daemon = await TestDaemon.start('m1', ['--dashboard-addr', address]);
    await daemon.out('swarm', 'init');
    for (const stack of ['shop', 'bank']) {
      await daemon.shoalWith(
        'services: {web: {image: web, environment: {KEY: swordfish}}}',
        'stack',
        'deploy',
        '-d',
        '-c',
        '-',
        stack,
      );
    }
    browser = await launchBrowser();
  });
  afterEach(() => Promise.all(browser.contexts().map((context) => context.close())));
  after(async () => {
    await browser?.close();
    await daemon?.destroy();
  });

  async function createUser(name: string, ...flags: string[]) {
    const file = join(daemon.folder, name);
    const said = await daemon.out(
      'user',
      'create',
      name,
      ...flags,
      '-o',
      `${file}.tar`,
      '--browser',
      `${file}.p12`,
    );
    return { pfx: readFileSync(`${file}.p12`), passphrase: /password is (\w+)/.exec(said)![1]! };
  }

  async function pageOf(name: string, ...flags: string[]): Promise<Page> {
    const clientCertificates = [{ origin, ...(await createUser(name, ...flags)) }];
    const page = await newPage(browser, { clientCertificates, ignoreHTTPSErrors: true });
    await page.goto(`${origin}/#/services/shop_web`);
    await rowWith(page, 'shop_web.1', 'running');
    return page;
  }

  it('offers no actions to the view role, and ends the session when the user is removed', async () => {
    const page = await pageOf('oncall', '--role', 'view');
    await page.getByRole('banner').getByText('oncall view').waitFor();
    assert.equal(
      await page.getByText(/^(Scale|Restart|Roll back|Update|Terminal|Secrets|Audit log)$/).count(),
      0,
    );
    await show(page, 'services/shop_web/spec');
    assert.doesNotMatch((await page.getByText('"KEY').textContent()) ?? '', /swordfish/);
    await show(page, 'secrets');
    await page.getByText('The role view has no access to this page.').waitFor();
    await page.clock.install();
    await daemon.out('user', 'rm', 'oncall');
    await page.getByRole('alert').getByText('the user was removed').waitFor();
    assert.equal(await page.getByText('Trying again').count(), 0);
    await checkView(page, 'no-access');
    // Each refused request would add a record to the audit log.
    await page.evaluate('requests = 0; fetch = () => new Promise(() => requests++); undefined');
    await page.clock.runFor(60_000);
    assert.equal(await page.evaluate('requests'), 0);
  });

  it('lets the deploy role use its own stack and a terminal, and shows refusals', async () => {
    const page = await pageOf('release', '--role', 'deploy', '--stack', 'shop');
    await page.getByRole('link', { name: 'Terminal' }).click();
    await page.getByRole('textbox', { name: 'Command' }).fill('echo over TLS');
    await page.keyboard.press('Enter');
    await page.locator('.xterm-rows').getByText('over TLS').waitFor();
    await show(page, '');
    await page.getByRole('article').getByRole('link', { name: 'm1' }).click();
    await rowWith(page, 'shop_web.1');
    assert.equal(await page.getByText(/bank|Drain/).count(), 0);
    await daemon.out('stack', 'rm', 'shop');
    await page.getByText('No tasks.').waitFor();
    await show(page, 'stacks');
    await page.getByRole('button', { name: 'Deploy a stack' }).click();
    const tiedTo = (cluster: string) => `{x-shoal-context: ${cluster}, services: {web: {image: other}}}`;
    await page.getByLabel('Compose file').fill(tiedTo('prod'));
    await page.getByLabel('Stack name').fill('bank');
    await page.keyboard.press('Enter');
    const refusal = await page.getByRole('alert').getByText('ties this file to cluster prod').textContent();
    await page.getByLabel('Compose file').fill(tiedTo(/only as (\w+)/.exec(refusal!)![1]!));
    await page.getByLabel('Stack name').focus();
    await page.keyboard.press('Enter');
    await page
      .getByRole('alert')
      .getByText(/user release/)
      .waitFor();
    await page.getByLabel('Stack name').fill('shop');
    await page.keyboard.press('Enter');
    await page.getByRole('button', { name: 'Deploy', exact: true }).click();
    await rowWith(page, 'shop_web', 'other');
  });

  it('offers no action on a secret that a limited user may only use', async () => {
    await daemon.shoalWith('hush', 'secret', 'create', 'shared', '-');
    const page = await pageOf('guest', '--role', 'deploy', '--stack', 'shop', '--grant', 'secret:shared');
    await show(page, 'secrets');
    await rowWith(page, 'shared');
    assert.equal(await page.getByRole('button', { name: /^(Rotate|Remove)$/ }).count(), 0);
  });

  it('shows and filters the audit log for an admin', async () => {
    const page = await pageOf('operator', '--role', 'admin');
    await page.getByRole('link', { name: 'Audit log' }).click();
    await rowWith(page, 'release', 'done', 'create service shop_web');
    await checkView(page);
    await page.getByLabel('User').fill('release');
    await page.getByLabel('Result').selectOption('refused');
    await page.locator('tbody tr:only-child', { hasText: '/stacks/bank/plan' }).waitFor();
    await page.getByLabel('Until').fill('2001-01-01T00:00');
    await page.getByText('No records.').waitFor();
  });

  it('refuses requests that come from another origin or have no certificate', async () => {
    const certificate = await createUser('script', '--role', 'admin');
    const status = async (method: string, path: string, headers = {}, tls: object = certificate) => {
      const sent = request(`${origin}${path}`, {
        method,
        headers,
        agent: false,
        rejectUnauthorized: false,
        ...tls,
      });
      return (await once(sent.end(), 'response'))[0].destroy().statusCode;
    };
    const other = { origin: 'https://127.0.0.1:1' };
    assert.equal(await status('DELETE', '/v1.47/stacks/bank', other), 403);
    assert.equal(await status('DELETE', '/stacks/bank', other), 404);
    assert.equal(await status('POST', '/v1.47/containers/x/attach', other), 403);
    assert.equal(
      await status('GET', '/v1.47/exec/x/ws', { ...other, connection: 'Upgrade', upgrade: 'websocket' }),
      403,
    );
    assert.equal(await status('DELETE', '/v1.47/stacks/bank', { origin }, {}), 401);
    assert.equal(await status('DELETE', '/v1.47/stacks/bank', { origin }), 200);
  });
});
