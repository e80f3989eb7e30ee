/**
 * Follows the last step of docs/getting-started.md on hosts with DRBD. The requests use HTTP, because the lab has no public name.
 * With SHOAL_SCREENSHOTS=docs/images, it takes the pictures of what-if and of a replicated volume.
 */
import assert from 'node:assert/strict';
import { cpSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import type { Locator, Page } from 'playwright-core';
import { composeFolder, dockerFolder } from '../../cli/compose/plugin.ts';
import { shoalCompose, writeFiles } from '../../cli/compose/project-folder.ts';
import { checkView, launchBrowser, newPage, show, startDashboard } from '../../cli/dashboard/browser.ts';
import { blocksIn } from '../debian/documented-commands.ts';
import { type LabHost, type Output, repositoryRoot, waitFor } from '../lab.ts';
import { safety } from '../safety.ts';
import { patienceMs, Shop, shopMissing } from './shop.ts';

const tutorial = 'docs/getting-started.md';
const buildxFolder = join(repositoryRoot, 'deploy/engine/buildx/usr/libexec/docker/cli-plugins');

describe('lab: the tutorial’s last step', function () {
  this.timeout(600_000);
  this.bail(true);
  const [asking, following, afterLoss] = blocksIn(tutorial, "6. Lose the database's machine").map(
    ({ script }) => script.trim().split('\n'),
  ) as [string[], string[], string[]];
  let shop: Shop;
  let database: LabHost;

  /** Runs a line of the tutorial. Its comment is a part of the expected output. */
  async function run(line: string): Promise<void> {
    const [command, expected = ''] = line.split(/ +# /) as [string, string?];
    const answer = command.startsWith('curl ')
      ? await visit()
      : (await shop.manager.shoal(...command.split(' ').slice(1))).stdout;
    assert.ok(answer.includes(expected), `${command}: ${answer}`);
  }

  /** Repeats a request until it is counted. It has no time limit of its own, because an abandoned request could be counted too. */
  function visit(): Promise<string> {
    const curl = ['curl', '-sSf', '--noproxy', '*', '-H', 'Host: shop.example.com', 'http://127.0.0.1/'];
    return waitFor('a visit', patienceMs, async () => (await shop.manager.exec(...curl)).stdout);
  }

  before(async function () {
    if (shopMissing()) return this.skip();
    shop = await Shop.up('shoal-tutorial');
    const { lab, manager, folder } = shop;
    // The lab has no Alpine image, so its PostgreSQL image supplies the programs that apk would install.
    await manager.engine(
      'run',
      '--name',
      'base',
      'postgres:lab',
      'sh',
      '-c',
      'touch /bin/apk; chmod +x /bin/apk',
    );
    await manager.engine('commit', 'base', 'alpine:3.22');
    await Promise.all(lab.hosts.map((host) => host.engine('tag', 'postgres:lab', 'postgres:17')));
    cpSync(join(repositoryRoot, 'deploy/examples/shop'), folder, { recursive: true });
    writeFiles(folder, {
      '.env': 'DOMAIN=shop.example.com\nDB_PASSWORD=secret\n',
      '../client/config.json': { cliPluginsExtraDirs: [composeFolder, buildxFolder] },
    });
    const { status, stderr } = await shoalCompose(
      manager.shoalSocket,
      folder,
      ['up', '--build', '--wait', '--no-resolve-image'],
      {
        PATH: dockerFolder,
        DOCKER_HOST: `unix://${manager.dockerSocket}`,
        DOCKER_CONFIG: join(folder, '../client'),
      },
    );
    assert.equal(status, 0, stderr);
    for (const count of [1, 2, 3]) safety.equal(await visit(), `Visit ${count}\n`);
    // These hosts need minutes to copy the default headroom.
    await manager.shoal('service', 'update', '-d', '--label-add', 'shoal.volume.headroom=100m', 'shop_db');
    [database] = await shop.roles();
  });

  after(() => shop?.down());

  it('what-if gives the advice that the tutorial and the README show', async () => {
    const failure = await run(asking[0]!).then(
      () => assert.fail('what-if must exit with 1'),
      (error: Output) => error,
    );
    const advice = failure.stdout.split('\n\n')[1]!.replace(/^/gm, '    ');
    for (const [page, host] of Object.entries({ [tutorial]: 'h2', 'README.md': 'h1' }))
      assert.ok(
        readFileSync(join(repositoryRoot, page), 'utf8').includes(advice.replace(database.name, host)),
        failure.stdout,
      );
  });

  /** Waits until a view of the dashboard has `expected`, and checks that view. */
  async function checkDashboard(
    view: string,
    name: string,
    expected: (page: Page) => Locator,
  ): Promise<void> {
    const [browser, dashboard] = await Promise.all([
      launchBrowser(),
      startDashboard(`unix://${shop.manager.shoalSocket}`),
    ]);
    try {
      const page = await newPage(browser, { viewport: { width: 1280, height: 640 } });
      await page.goto(dashboard.link);
      await show(page, view);
      await expected(page).waitFor();
      await checkView(page, name);
    } finally {
      dashboard.stop();
      await browser.close();
    }
  }

  it('the dashboard gives the same advice', async () =>
    checkDashboard(`nodes/${(await shop.volume()).NodeID}`, 'what-if', (page) =>
      page.getByLabel('If this node is lost').getByText(following[0]!),
    ));

  it('after that advice, the next visit is counted although the database’s host has no power', async () => {
    for (const line of following) await run(line);
    await shop.powerOff(database);
    for (const line of afterLoss) await run(line);
  });

  it('what-if finds nothing once the host is back, and the dashboard shows its copy', async () => {
    await shop.powerOn(database);
    await waitFor('what-if to find nothing', patienceMs, () => run(following.at(-1)!).then(() => true));
    await checkDashboard('volumes/shop_db', 'replicated', (page) =>
      page.getByRole('main').getByText(new RegExp(`^h\\d, ${database.name}$`)),
    );
  });
});
