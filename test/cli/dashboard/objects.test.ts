/** Tests the page's actions on secrets, configs, networks, nodes and users, with daemons whose engines are simulated. */
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { mkdirSync } from 'node:fs';
import { join } from 'node:path';
import type { Browser, Page } from 'playwright-core';
import { stackLabel } from '../../../proto/objects/objects.ts';
import { freePort, runShoal, TestDaemon } from '../clusters/daemon.ts';
import {
  browserMissing,
  launchBrowser,
  newPage,
  type RunningDashboard,
  rowWith,
  show,
  startDashboard,
} from './browser.ts';
import { checkBothSizes, confirmAs, dialogSays, pressIn, pressInRow } from './dialogs.ts';

describe('dashboard: secrets, configs, networks, nodes and users', function () {
  this.timeout(180_000);
  let manager: TestDaemon;
  let worker: TestDaemon;
  let endpoint: string;
  let browser: Browser;
  let page: Page;
  const dashboards: RunningDashboard[] = [];
  const errors: unknown[] = [];

  async function open(host: string, env = {}): Promise<Page> {
    dashboards.push(await startDashboard(host, env));
    const opened = await newPage(browser, { permissions: ['clipboard-read', 'clipboard-write'] });
    opened.on('pageerror', (error) => errors.push(error));
    opened.on('dialog', (question) => question.accept());
    await opened.goto(dashboards.at(-1)!.link);
    return opened;
  }

  before(async function () {
    if (browserMissing()) return this.skip();
    endpoint = `tcp://127.0.0.1:${await freePort()}`;
    [manager, worker, browser] = await Promise.all([
      TestDaemon.start('m1', ['--host', endpoint]),
      TestDaemon.start('w1'),
      launchBrowser(),
    ]);
    await manager.out('swarm', 'init');
    page = await open(`unix://${manager.socket}`);
  });
  afterEach(() => assert.deepEqual(errors, []));
  after(async () => {
    await browser?.close();
    for (const dashboard of dashboards) dashboard.stop();
    await Promise.all([manager?.destroy(), worker?.destroy()]);
  });

  const press = (name: string) => pressIn(page, name);
  const fill = (label: string, text: string) => page.getByRole('dialog').getByLabel(label).fill(text);
  const says = (text: string | RegExp) => dialogSays(page, text);
  const inspect = async (kind: string, name: string) =>
    JSON.parse(await manager.out(kind, 'inspect', name))[0];
  const names = (kind: string, field = 'Name') => manager.out(kind, 'ls', '--format', `{{.${field}}}`);
  const asUser = (folder: string, ...words: string[]) =>
    runShoal(['-H', endpoint, ...words], { env: { SHOAL_CERT_PATH: folder } });

  /** Unpacks the file as the README of manager/api/access says, and returns the folder for SHOAL_CERT_PATH. */
  async function download(verb: string, name: string): Promise<string> {
    const [file, request] = await Promise.all([
      page.waitForEvent('download'),
      page.waitForRequest(/\/users\/.*(create|renew)$/),
      press(verb),
    ]);
    assert.equal(file.suggestedFilename(), 'ci.dockercontext');
    assert.doesNotMatch(request.postData()!, /PRIVATE/);
    const folder = join(manager.folder, name);
    mkdirSync(folder);
    execFileSync('tar', ['-xf', await file.path(), '-C', folder, '--strip-components=2', 'tls']);
    return folder;
  }

  it('creates a secret from a file, a config and a network, and shows markup as text', async () => {
    const buffer = Buffer.from('swordfish\r\n');
    await show(page, 'secrets');
    await press('Create a secret');
    await fill('Name', 'key');
    await press('Create');
    await says('Either enter the value or choose a file.');
    await page.getByLabel('Or a file').setInputFiles({ name: 'key.txt', mimeType: 'text/plain', buffer });
    await fill('Labels', '# a comment\nteam=a=b');
    await checkBothSizes(page, 'create-secret');
    await confirmAs(page, 'Create', 'shoal secret create --label team=a=b key key.txt');
    const { ID, Spec } = await inspect('secret', 'key');
    assert.deepEqual(Spec.Labels, { team: 'a=b' });
    // Updating with the same value creates no new version.
    assert.equal((await manager.shoalWith(String(buffer), 'secret', 'update', 'key', '-')).stdout.trim(), ID);
    await rowWith(page, 'key');
    assert.doesNotMatch(await page.content(), /swordfish/);

    const content = '<h1>café</h1>\n';
    await show(page, 'configs');
    await press('Create a config');
    await fill('Name', 'site');
    await fill('Content', content);
    await confirmAs(page, 'Create', 'shoal config create site -');
    assert.equal(String(Buffer.from((await inspect('config', 'site')).Spec.Data, 'base64')), content);
    await pressInRow(page, 'site', 'Show');
    assert.equal(await page.getByLabel('Content', { exact: true }).inputValue(), content);
    await press('Close');

    await show(page, 'networks');
    await press('Create a network');
    await fill('Name', 'back');
    await fill('Subnet', '10.91.0.0/24');
    for (const label of ['Attachable', 'Internal', 'Encrypted']) await page.getByLabel(label).check();
    const flags = '--driver overlay --subnet 10.91.0.0/24 --attachable --internal --opt encrypted';
    await confirmAs(page, 'Create', `shoal network create ${flags} back`);
    const { Attachable, Internal, Options, IPAM } = await inspect('network', 'back');
    assert.deepEqual(
      [Attachable, Internal, Options.encrypted, IPAM.Config[0].Subnet],
      [true, true, '', '10.91.0.0/24'],
    );
  });

  it('refuses to remove an object that a service uses, even if the service began using it after the plan was shown', async () => {
    await pressInRow(page, 'back', 'Remove');
    await says('Network back is removed from all nodes');
    const uses = ['--secret', 'key', '--config', 'site', '--network', 'back'];
    await manager.out('service', 'create', '-d', '--name', 'web', '--replicas', '0', ...uses, 'web');
    await pressIn(page.getByRole('dialog'), 'Remove');
    await says('Not possible now: network back is in use by service web');
    await press('Cancel');
    await show(page, 'configs');
    await rowWith(page, 'site', 'web');
    await checkBothSizes(page, 'configs');
    await pressInRow(page, 'site', 'Remove');
    await says("Not possible now: config 'site' is in use by the following service: web");
    await manager.out('service', 'rm', 'web');
    await press('Check again');
    await confirmAs(page, 'Remove', 'shoal config rm site');
    await show(page, 'networks');
    await pressInRow(page, 'back', 'Remove');
    await confirmAs(page, 'Remove', 'shoal network rm back');
    assert.equal(await names('config'), '');
    assert.doesNotMatch(await names('network'), /back/);
  });

  it('refuses to remove a secret that was rotated after the plan was shown, and removes all versions on the next attempt', async () => {
    await show(page, 'secrets');
    await pressInRow(page, 'key', 'Remove');
    await says('its value is lost');
    await manager.shoalWith('next', 'secret', 'update', 'key', '-');
    await pressIn(page.getByRole('dialog'), 'Remove');
    await says('the plan is out of date');
    await says('Its earlier versions are removed too: key@1.');
    assert.equal(await names('secret'), 'key\nkey@1');
    await confirmAs(page, 'Remove', 'shoal secret rm key');
    assert.equal(await names('secret'), '');
  });

  it('hides the join token until the user asks for it, and copies a working join command', async () => {
    await show(page, 'nodes');
    await press('Add a node');
    await page.getByLabel('Role').selectOption('manager');
    await press('Show token');
    await says(await manager.out('swarm', 'join-token', '-q', 'manager'));
    await checkBothSizes(page, 'join');
    await page.getByLabel('Role').selectOption('worker');
    await press('Copy');
    await says('Copied');
    assert.doesNotMatch(await page.content(), /SWMTKN/);
    await worker.out(...(await page.evaluate<string>('navigator.clipboard.readText()')).split(' ').slice(1));
    await press('Close');
    await rowWith(page, 'w1', 'ready', 'worker');
  });

  it("saves a node's labels, and asks before overwriting other users' changes", async () => {
    const add = (...labels: string[]) =>
      manager.out('node', 'update', ...labels.flatMap((one) => ['--label-add', one]), 'w1');
    await add('zone=a', 'old=1');
    await page.getByRole('link', { name: 'w1' }).click();
    await page.getByText('zone=a').waitFor();
    await press('Edit labels');
    await fill('KEY=VALUE', 'zone=<b>');
    await add('zone=c', 'disk=ssd');
    await press('Save');
    await says('someone else has set zone=c');
    assert.deepEqual((await inspect('node', 'w1')).Spec.Labels, { zone: 'c', disk: 'ssd', old: '1' });
    await confirmAs(
      page,
      'Save',
      /^shoal node update (?=.*--label-rm old)(?=.*--label-add 'zone=<b>').* w1$/,
    );
    assert.deepEqual((await inspect('node', 'w1')).Spec.Labels, { zone: '<b>', disk: 'ssd' });
  });

  it('removes a running node only after confirmation, and only if its tasks still match the plan', async () => {
    await press('Remove');
    await says("Not possible now: node w1 is not down and can't be removed");
    await page.getByLabel('although it is running').check();
    await page.getByRole('dialog').getByRole('button', { name: 'Remove' }).waitFor();
    await manager.out('service', 'create', '--name', 'app', '--constraint', 'node.hostname==w1', 'app');
    await pressIn(page.getByRole('dialog'), 'Remove');
    await says('the plan is out of date');
    await says(/lose their tasks on w1.*: app\./);
    await checkBothSizes(page, 'remove-node');
    await confirmAs(page, 'Remove', 'shoal node rm --force w1');
    await page.getByRole('heading', { name: 'Nodes' }).waitFor();
    assert.equal(await names('node', 'Hostname'), 'm1');
  });

  let first: string;

  it('creates a user whose credentials file works with the CLI, and whose objects belong to the user’s stack', async () => {
    await show(page, 'users');
    await press('Create a user');
    await fill('Name', 'ci');
    await page.getByLabel('Role').selectOption('deploy');
    await fill('Stacks (', 'shop, blog');
    await fill('Grants', 'log-drivers');
    await fill('Days', '30');
    await says(
      'shoal user create ci --role deploy --stack shop --stack blog --grant log-drivers --expiry 720h',
    );
    await checkBothSizes(page, 'create-user');
    first = await download('Create and download', 'first');
    await checkBothSizes(page, 'credentials');
    await press('Close');
    await rowWith(page, 'ci', 'valid', 'deploy', 'shop, blog', 'log-drivers', /in (29|30) d/);
    await checkBothSizes(page, 'users');

    const own = await open(endpoint, { SHOAL_CERT_PATH: first });
    for (const kind of ['secret', 'config', 'network']) {
      await show(own, `${kind}s`);
      await pressIn(own, `Create a ${kind}`);
      await own.getByLabel('Stack').selectOption('blog');
      await own.getByLabel('Name').fill(kind);
      if (kind !== 'network') await own.getByLabel(/^(Value|Content)/).fill('text');
      await confirmAs(own, 'Create', new RegExp(`--label ${stackLabel}=blog blog_${kind}`));
      const created = await inspect(kind, `blog_${kind}`);
      assert.deepEqual((created.Spec ?? created).Labels, { [stackLabel]: 'blog' });
      await pressInRow(own, `blog_${kind}`, 'Remove');
      await confirmAs(own, 'Remove', `shoal ${kind} rm blog_${kind}`);
      assert.doesNotMatch(await names(kind), /blog/);
    }
    await show(own, 'nodes');
    await rowWith(own, 'm1');
    assert.equal(await own.getByText(/^(Add a node|Users)$/).count(), 0);
    await own.close();
  });

  it('changes, renews and removes a user, unless someone else has changed the user meanwhile', async () => {
    const rights = () => manager.out('user', 'ls', '--format', '{{.Role}} {{.Stacks}} {{.Grants}}');
    await pressInRow(page, 'ci', 'Change');
    await manager.out('user', 'update', 'ci', '--grant-rm', 'log-drivers');
    await press('Save');
    await says('someone else has changed ci');
    assert.equal(await rights(), 'deploy shop,blog');
    await press('Cancel');
    await page.getByRole('cell', { name: 'log-drivers' }).waitFor({ state: 'detached' });
    await pressInRow(page, 'ci', 'Change');
    await page.getByLabel('Role').selectOption('view');
    await fill('Stacks (', ' ');
    await press('Save');
    await says('Name a stack, or choose all stacks.');
    await fill('Stacks (', 'shop');
    await confirmAs(page, 'Save', 'shoal user update ci --role view --stack-rm blog');
    assert.equal(await rights(), 'view shop');

    await pressInRow(page, 'ci', 'Renew');
    const second = await download('Renew and download', 'second');
    await press('Close');
    const statusOf = async (folder: string) => (await asUser(folder, 'service', 'ls')).status;
    assert.deepEqual(await Promise.all([first, second].map(statusOf)), [1, 0]);

    await pressInRow(page, 'ci', 'Remove');
    await says('User ci (view, shop) is removed');
    await manager.out('user', 'update', 'ci', '--role', 'deploy');
    await pressIn(page.getByRole('dialog'), 'Remove');
    await says('User ci (deploy, shop) is removed');
    await confirmAs(page, 'Remove', 'shoal user rm ci');
    assert.equal(await rights(), '');
  });
});
