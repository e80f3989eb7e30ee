/** Edits stacks in the browser that the commands have deployed. */
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { cpSync } from 'node:fs';
import { join } from 'node:path';
import type { Browser, Page } from 'playwright-core';
import type { Service, ServiceSpec } from '../../../proto/objects/objects.ts';
import { changeLine, fieldChanges } from '../../../proto/objects/spec-diff.ts';
import { repositoryRoot } from '../../lab/lab.ts';
import { runShoal, TestDaemon } from '../clusters/daemon.ts';
import { needsCompose } from '../compose/plugin.ts';
import { shoalCompose, writeFiles } from '../compose/project-folder.ts';
import {
  browserMissing,
  checkView,
  launchBrowser,
  newPage,
  type RunningDashboard,
  rowWith,
  show,
  startDashboard,
} from './browser.ts';
import { checkBothSizes, confirmAs, dialogSays, pressIn } from './dialogs.ts';

describe('dashboard: edits and deploys', function () {
  this.timeout(180_000);
  let daemon: TestDaemon;
  let browser: Browser;
  let dashboard: RunningDashboard;
  let page: Page;

  before(async function () {
    if (browserMissing()) return this.skip();
    [daemon, browser] = await Promise.all([TestDaemon.start('m1'), launchBrowser()]);
    await daemon.out('swarm', 'init');
    cpSync(join(repositoryRoot, 'deploy/examples'), daemon.folder, { recursive: true });
    // A simulated engine builds nothing, and serves no routes.
    writeFiles(daemon.folder, {
      'shop/compose.override.yml':
        'services: {web: {image: "shop:1", build: !reset null, deploy: !reset null}}',
      'shop/with-image.yml': 'services: {web: {image: "shop:1"}}',
    });
    dashboard = await startDashboard(`unix://${daemon.socket}`);
  });
  beforeEach(async () => {
    page = await newPage(browser);
    await page.goto(await dashboard.newLink());
  });
  afterEach(() => page?.close());
  after(async () => {
    await browser?.close();
    dashboard?.stop();
    await daemon?.destroy();
  });

  const press = (name: string) => pressIn(page, name);
  const says = (text: string | RegExp) => dialogSays(page, text);
  const plan = () => page.getByRole('list', { name: 'Plan' });
  const choose = (name: string, text: string) =>
    page
      .getByLabel('Referenced files')
      .setInputFiles({ name, mimeType: 'text/plain', buffer: Buffer.from(text) });

  async function deploy(stack: string, paths: readonly string[], env: Record<string, string> = {}) {
    const files = paths.flatMap((path) => ['-c', join(daemon.folder, path)]);
    const words = ['-H', `unix://${daemon.socket}`, 'stack', 'deploy', '-d', ...files, stack];
    const { status, stderr } = await runShoal(words, { env });
    assert.equal(status, 0, stderr);
  }

  async function deployFile(stack: string, file: string, others = {}, env: Record<string, string> = {}) {
    writeFiles(join(daemon.folder, stack), { 'stack.yml': file, ...others });
    await deploy(stack, [`${stack}/stack.yml`], env);
  }

  async function specs(): Promise<Map<string, ServiceSpec>> {
    const ids = (await daemon.out('service', 'ls', '-q')).split('\n');
    const services: Service[] = JSON.parse(await daemon.out('service', 'inspect', ...ids));
    return new Map(services.map(({ Spec }) => [Spec.Name, Spec]));
  }

  /** Returns a line for each field that `action` changes in any service. */
  async function changesBy(action: () => Promise<void>): Promise<string[]> {
    const before = await specs();
    await action();
    const after = await specs();
    assert.deepEqual([...after.keys()].sort(), [...before.keys()].sort());
    return [...before].flatMap(([name, spec]) =>
      fieldChanges(spec, after.get(name)!).map((change) => `${name} ${changeLine(change)}`),
    );
  }

  async function openEditor(stack: string, from = '', to = ''): Promise<void> {
    await show(page, `stacks/${stack}`);
    await press('Edit and deploy');
    const text = page.getByLabel('Compose file');
    const stored = await text.inputValue();
    assert.ok(stored.includes(from), stored);
    await text.fill(stored.replace(from, to));
  }

  async function planAndDeploy(): Promise<void> {
    await press('Show plan');
    await confirmAs(page, 'Deploy', /shoal stack deploy -c compose.yml \w+$/);
  }

  async function edit(stack: string, from: string, to: string): Promise<void> {
    await openEditor(stack, from, to);
    await planAndDeploy();
  }

  const shopVariables = { DB_PASSWORD: 'swordfish', DOMAIN: 'shop.example.com' };
  const examples = [
    ['site', ['site/stack.yml'], 'replicas: 2', 'replicas: 3', 'site_web Mode.Replicas: 2 → 3'],
    [
      'counter',
      ['counter/compose.yml'],
      'appendonly yes',
      'appendonly no',
      'counter_redis ContainerSpec.Args: ["redis-server","--appendonly","yes"] → ["redis-server","--appendonly","no"]',
    ],
    [
      'shop',
      ['shop/compose.yml', 'shop/with-image.yml'],
      'PGUSER: postgres',
      'PGUSER: shop',
      'shop_web ContainerSpec.Env: -PGUSER=postgres +PGUSER=shop',
    ],
  ] as const;
  for (const [stack, paths, from, to, change] of examples) {
    it(`changes only the edited value of the example ${stack}`, async () => {
      await deploy(stack, paths, shopVariables);
      assert.deepEqual(await changesBy(() => edit(stack, from, to)), [change]);
    });
  }

  describe('a Compose project', () => {
    needsCompose();

    for (const [example, service] of [
      ['counter', 'redis'],
      ['shop', 'web'],
    ] as const) {
      it(`names the command that deploys the example ${example}, whose services it can update`, async () => {
        const project = `${example}-project`;
        const name = `${project}_${service}`;
        const folder = join(daemon.folder, example);
        const up = await shoalCompose(daemon.socket, folder, ['-p', project, 'up', '-d'], shopVariables);
        assert.equal(up.status, 0, up.stderr);
        await show(page, `stacks/${project}`);
        await press('Edit and deploy');
        await says(`shoal compose -p ${project} up -d`);
        await checkView(page, 'project');
        await press('Close');

        const changes = await changesBy(async () => {
          await show(page, `services/${name}`);
          await press('Update');
          const variables = page.getByLabel('Environment');
          const present = await variables.inputValue();
          await variables.fill(`${present}\nZONE = north`);
          await pressIn(page.getByRole('dialog'), 'Update');
          await says('"ZONE " is not the name of a variable');
          await variables.fill(`${present}\nZONE=north`);
          await confirmAs(page, 'Update', `shoal service update --env-add ZONE=north ${name}`);
        });
        assert.equal(changes.length, 1, changes.join('\n'));
        assert.match(changes[0]!, /ContainerSpec.Env: (\+ZONE=north|\(not set\) → \["ZONE=north"\])$/);

        await show(page, 'stacks');
        await press('Deploy a stack');
        await page.getByLabel('Stack name').fill(project);
        await page.getByLabel('Compose file').fill('services: {web: {image: web}}');
        await press('Show plan');
        await says(`${project} is a Compose project`);
      });
    }
  });

  it('keeps what the stored file lacks: variables by name and from files, paths, volumes and later changes', async () => {
    const file = `services:
  web: {image: "web:1", env_file: [conf/web.env], environment: {MODE: live}, deploy: {replicas: 1}}
  db: {image: "stateful:1", environment: [DB_PASSWORD], env_file: [db.env], volumes: ["./init:/init:ro"]}`;
    const others = { 'conf/web.env': 'TOKEN=hush', 'db.env': 'DB_USER=ann', 'init/schema.sql': '' };
    await deployFile('wiki', file, others, { DB_PASSWORD: 'swordfish' });
    await daemon.out('service', 'scale', '-d', 'wiki_web=2');
    await daemon.out('service', 'update', '-d', '--image', 'web:hotfix', 'wiki_web');
    await show(page, 'services/wiki_db');
    await rowWith(page, 'wiki_db.1', 'running');
    assert.equal((await specs()).get('wiki_db')!.TaskTemplate.ContainerSpec.Mounts?.length, 2);
    assert.deepEqual(await changesBy(() => edit('wiki', 'MODE: live', 'MODE: test')), [
      'wiki_web ContainerSpec.Env: -MODE=live +MODE=test',
    ]);

    await openEditor('wiki', 'db.env', 'other.env');
    await press('Show plan');
    await says("an edit can't change that list");
    const text = page.getByLabel('Compose file');
    const stored = (await text.inputValue()).replace('other.env', 'db.env');
    await text.fill(stored.replace('./init:/init', './init:/schema'));
    await press('Show plan');
    await says('the mount at /schema must be an absolute path');
  });

  it('collects files from several choices, and shows no password until it is asked to', async () => {
    const file = 'services: {web: {image: web, env_file: [a/one.env, b/two.env], environment: [PASSWORD]}}';
    await deployFile('mail', file, { 'a/one.env': 'ONE=1', 'b/two.env': 'TWO=2' }, { PASSWORD: 'swordfish' });
    const changes = await changesBy(async () => {
      await openEditor('mail');
      await choose('one.env', 'ONE=11');
      await choose('two.env', 'TWO=22');
      await page.getByLabel('Variables').fill('PASSWORD=tuna');
      await checkBothSizes(page, 'edit-files');
      await press('Show plan');
      await plan().getByText('~ONE ~PASSWORD ~TWO (values hidden)').waitFor();
      assert.doesNotMatch((await page.getByRole('dialog').textContent())!, /swordfish|tuna/);
      await checkView(page, 'plan-hidden');
      await page.getByLabel('Show values').check();
      await plan().getByText('+PASSWORD=tuna').waitFor();
      await confirmAs(page, 'Deploy', 'env PASSWORD=VALUE shoal stack deploy -c compose.yml mail');
    });
    assert.deepEqual(changes, [
      'mail_web ContainerSpec.Env: -ONE=1 -PASSWORD=swordfish -TWO=2 +ONE=11 +PASSWORD=tuna +TWO=22',
    ]);
  });

  it('refuses an env file that lacks a variable of its service', async () => {
    const file = 'services: {web: {image: web, env_file: [web.env], environment: [PASSWORD, MODE=live]}}';
    await deployFile('forum', file, { 'web.env': 'ONE=1\nDEBUG=1' }, { PASSWORD: 'swordfish' });
    await openEditor('forum', 'MODE', 'STYLE');
    await choose('web.env', 'ONE=11');
    await press('Show plan');
    await says('shoal service update --env-rm DEBUG forum_web');
    // A plan that is made while the task is being replaced is out of date a moment later.
    await daemon.out('service', 'update', '--update-monitor', '1s', '--env-rm', 'DEBUG', 'forum_web');
    assert.deepEqual(await changesBy(planAndDeploy), [
      'forum_web ContainerSpec.Env: -MODE=live -ONE=1 +ONE=11 +STYLE=live',
    ]);
  });

  it('records an edit as a change of the deployed commit, and lets the repository deploy again', async () => {
    const file = 'services: {web: {image: web, hostname: one, environment: [PASSWORD]}}';
    const folder = join(daemon.folder, 'docs');
    writeFiles(folder, { 'stack.yml': file });
    const git = (line: string) =>
      execFileSync('git', `-c user.name=Ann -c user.email=ann@example.com ${line}`.split(' '), {
        cwd: folder,
      });
    for (const line of [
      'init -q -b main',
      'remote add origin git@git.example:docs',
      'add .',
      'commit -qm Start',
    ])
      git(line);
    const fromRepository = () => deploy('docs', ['docs/stack.yml'], { PASSWORD: 'x', PATH: '/usr/bin' });
    await fromRepository();
    await edit('docs', 'hostname: one', 'hostname: two');
    assert.deepEqual(await changesBy(fromRepository), ['docs_web ContainerSpec.Hostname: two → one']);
    assert.match(
      await daemon.out('stack', 'history', '--format', '{{.Origin}}', 'docs'),
      /^(\w{7}) \(main\) Start\n\1 \(main, dirty\) edited in the dashboard\n\1 \(main\) Start$/,
    );
  });

  it('stops for a variable that the last deploy had set, and needs the files, when it deploys a whole file', async () => {
    const file = `services: {db: {image: db, environment: [DB_PASSWORD], secrets: [key]}}
secrets: {key: {file: key.txt}}`;
    await deployFile('chat', file, { 'key.txt': 'hush' }, { DB_PASSWORD: 'swordfish' });
    await show(page, 'stacks');
    await press('Deploy a stack');
    await page.getByLabel('Stack name').fill('chat');
    await page.getByLabel('Compose file').fill(file);
    await press('Show plan');
    await says("key.txt can't be read");
    await choose('key.txt', 'hush');
    await press('Show plan');
    await says('variables that the last deploy had set: DB_PASSWORD.');
    await page.getByLabel('Variables').fill('DB_PASSWORD=swordfish');
    await press('Show plan');
    await confirmAs(page, 'Deploy', /^env DB_PASSWORD=VALUE shoal stack deploy --plan-version/);
    await page.getByRole('status').getByText('Nothing to change.').waitFor();
  });

  it('does not bring back the secret of a release that was rolled back', async () => {
    const file = (image: string) =>
      `services: {web: {image: "${image}", secrets: [key], hostname: one}}\nsecrets: {key: {file: key.txt}}`;
    await deployFile('bank', file('web:1'), { 'key.txt': 'good' });
    await deployFile('bank', file('web:2'), { 'key.txt': 'bad' });
    await daemon.out('stack', 'rollback', '-d', '--to', '1', 'bank');
    assert.deepEqual(await changesBy(() => edit('bank', 'hostname: one', 'hostname: two')), [
      'bank_web ContainerSpec.Hostname: one → two',
    ]);
    const changes = await changesBy(async () => {
      await openEditor('bank');
      await choose('key.txt', 'better');
      await planAndDeploy();
    });
    assert.match(changes.join('\n'), /^bank_web ContainerSpec.Secrets bank_key.SecretID: \w+ → \w+$/);
  });

  it('does not undo a deploy that was made while the editor was open', async () => {
    await deployFile('blog', 'services: {web: {image: "web:1", hostname: one}}');
    await openEditor('blog', 'hostname: one', 'hostname: two');
    await press('Show plan');
    await plan().waitFor();
    await deployFile('blog', 'services: {web: {image: "web:2", hostname: one}}');
    const changes = await changesBy(async () => {
      await press('Deploy');
      await says('since you opened its file');
    });
    assert.deepEqual(changes, []);
  });

  it('obeys the safeguards of the file, and ends with the outcome of its deployment', async () => {
    const service =
      'image: "web:1", healthcheck: {test: "true"}, deploy: {restart_policy: {condition: none}}';
    await deployFile('news', `x-shoal-rollback-on-failure: true\nservices: {web: {${service}}}`);
    await show(page, 'services/news_web');
    await rowWith(page, 'news_web.1', 'running');
    await openEditor('news', 'web:1', 'fail:exit-3');
    const text = page.getByLabel('Compose file');
    const edited = await text.inputValue();
    await text.fill(`x-shoal-backup-first: true\n${edited}`);
    await press('Show plan');
    await says('the dashboard makes no backups before a deploy');
    await text.fill(edited);
    await planAndDeploy();
    await page.getByRole('status').getByText('Deployment 2 of news has begun.').waitFor();
    await page.getByRole('region', { name: 'Deployment 3' }).waitFor();
    await page.getByRole('region', { name: 'Deployment 2' }).getByText('failed and rolled back').waitFor();
    await checkView(page, 'outcome');
    assert.equal((await specs()).get('news_web')!.TaskTemplate.ContainerSpec.Image, 'web:1');
  });

  it('shows the origin of each deployment as text', async () => {
    writeFiles(daemon.folder, { 'noted.yml': 'services: {web: {image: web}}' });
    await daemon.out(
      'stack',
      'deploy',
      '-d',
      '-c',
      join(daemon.folder, 'noted.yml'),
      '-m',
      '<b>Hotfix</b>',
      'noted',
    );
    await show(page, 'stacks/noted/history');
    await rowWith(page, /<b>Hotfix<\/b>/);
  });

  it('offers to start a stopped service, instead of actions that would do nothing', async () => {
    await daemon.out('service', 'create', '-d', '--name', 'paused', 'web');
    await daemon.out('service', 'stop', 'paused');
    await show(page, 'services/paused');
    await press('Start');
    assert.equal(await page.getByRole('button', { name: /^(Scale|Restart)$/ }).count(), 0);
    await confirmAs(page, 'Start', 'shoal service start paused');
    await rowWith(page, 'paused.1', 'running');
  });
});
