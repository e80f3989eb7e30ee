/** Tests the page in a browser, in states that are hard to produce with real hosts. */

import assert from 'node:assert/strict';
import { EventEmitter, once } from 'node:events';
import type { Browser, Page } from 'playwright-core';
import { newMeta } from '../../../manager/model/change.ts';
import { type FailureId, newId, type TaskId } from '../../../proto/objects/ids.ts';
import { stackLabel } from '../../../proto/objects/objects.ts';
import { TestVolumes } from '../../manager/api/extensions/volumes/test-volumes.ts';
import { type TestApi, testNode, testTask } from '../../manager/api/host.ts';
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
import { largeCluster, markDown, setTaskStatus } from './large-cluster.ts';

describe('dashboard: the page', function () {
  this.timeout(120_000);
  let api: TestApi;
  let browser: Browser;
  let dashboard: RunningDashboard;
  let page: Page;

  before(async function () {
    if (browserMissing()) return this.skip();
    api = await largeCluster(200);
    dashboard = await startDashboard(`unix://${api.socketPath}`);
    browser = await launchBrowser();
    page = await newPage(browser, { colorScheme: 'dark', viewport: { width: 1366, height: 800 } });
    await page.goto(dashboard.link);
  });
  after(async () => {
    await browser?.close();
    dashboard?.stop();
    await api?.close();
  });

  const press = (name: string) => page.getByRole('button', { name, exact: true }).click();
  const alert = (text: string) => page.getByRole('alert').getByText(text).waitFor();

  const plan = () => page.getByRole('list', { name: 'Plan' });
  const serviceNamed = (name: string) => api.host.store.find('service', 'name', name)[0]!;
  const imageOf = (name: string) => serviceNamed(name)?.Spec.TaskTemplate.ContainerSpec.Image;
  const submit = () =>
    page.locator('dialog [type=submit]', { hasText: /Deploy|Roll back|Remove|Rotate/ }).click();
  const confirm = async () => {
    await submit();
    await page.getByRole('dialog').waitFor({ state: 'detached' });
  };
  /** Updates a service as another client would. */
  const update = async (name: string, container: object, more: object = {}) => {
    const { Spec, Version } = serviceNamed(name);
    const ContainerSpec = { ...Spec.TaskTemplate.ContainerSpec, ...container };
    const body = { ...Spec, TaskTemplate: { ...Spec.TaskTemplate, ContainerSpec }, ...more };
    const answer = await api.post(`/services/${name}/update?version=${Version.Index}`, body);
    assert.equal(answer.status, 200, answer.text);
  };
  /** Resolves with the type of the browser dialog that `action` opens. */
  const asked = async (action: () => Promise<unknown>, answer: 'accept' | 'dismiss') => {
    const question = page.waitForEvent('dialog').then(async (one) => {
      await one[answer]();
      return one.type();
    });
    return (await Promise.all([question, action()]))[0];
  };

  it('shows many nodes as live-updating squares, and few nodes as cards', async () => {
    await page.getByLabel('worker-57: ready, 10 tasks').waitFor();
    markDown(api.host, api.host.store.list('node')[57]!);
    await page.getByLabel('worker-57: down').waitFor();
    await page.getByText('1,990 of 2,000').waitFor();
    await page.getByRole('listitem').getByText('it is down: heartbeat failure').waitFor();
    await checkView(page, 'many-nodes');
    await page.getByRole('searchbox').fill('down');
    assert.equal(await page.getByRole('article').getAttribute('aria-label'), 'worker-57');
  });

  it('paginates, sorts and filters tables, shows markup as text, and shows commands in backticks as code', async () => {
    await show(page, 'tasks');
    await press('Next');
    await page.getByText('51–100 of 2,000').waitFor();
    for (const name of ['Previous', 'Task', 'Task']) await press(name);
    assert.equal((await page.locator('td').first().textContent()) ?? '', 'service-39.50');
    await page.getByRole('searchbox').fill('<h1>');
    setTaskStatus(api.host, api.host.store.list('task')[0]!, { Err: '<h1>text</h1>: run `shoal doctor`' });
    await rowWith(page, 'service-0.1', '<h1>text</h1>: run shoal doctor');
    assert.equal(await page.locator('td code').textContent(), 'shoal doctor');
  });

  it('shows a notice while its data is out of date, and then catches up', async () => {
    api.host.become({ kind: 'pending' });
    await alert('has trouble connecting');
    setTaskStatus(api.host, api.host.store.list('task')[0]!, { State: 'failed', Err: 'exit 7' });
    api.host.becomeManager();
    await page.getByText('No tasks match').waitFor();
    await show(page, 'services');
    await rowWith(page, 'service-0', '49/50', 'last failure: exit 7');
    await page.getByRole('alert').waitFor({ state: 'detached' });
  });

  it('edits a stack without its referenced files, and never overwrites a rotated secret, a rotated config or a newer change', async () => {
    const file = `services: {web: {image: "web:1", secrets: [key, token], configs: [site]}}
secrets: {key: {content: hidden}, token: {file: ./token.txt}}
configs: {site: {content: old}}`;
    const data = (kind: 'secret' | 'config', name: string) =>
      atob(api.host.store.find(kind, 'name', name)[0]!.Spec.Data!);
    const values = () => [data('secret', 'app_key'), data('secret', 'app_token'), data('config', 'app_site')];
    const chooseToken = (text: string) =>
      page
        .getByLabel('Referenced files')
        .setInputFiles({ name: 'token.txt', mimeType: 'text/plain', buffer: Buffer.from(text) });
    const text = page.getByLabel('Compose file');
    await show(page, 'stacks');
    await press('Deploy a stack');
    await page.getByLabel('Stack name').fill('app');
    await text.fill(file);
    await chooseToken('first');
    await press('Show plan');
    await confirm();
    await api.post('/secrets/app_token/versions', { Data: btoa('rotated') });
    await api.post('/configs/app_site/versions', { Data: btoa('new') });

    await press('Edit and deploy');
    await page.getByText('comments are not stored').waitFor();
    const stored = await text.inputValue();
    await text.fill(stored.replace('token.txt', 'other.txt'));
    await press('Show plan');
    await alert("other.txt can't be read");
    const { y, height } = (await page.getByRole('button', { name: 'Show plan' }).boundingBox())!;
    assert.ok(y + height < 780, 'the buttons are cut off');
    await checkView(page, 'edit');
    await text.fill(
      stored
        .replace('web:1', 'web:2')
        .replace('services:', 'services:\n  db: {image: db, volumes: ["data:/data"]}')
        .concat('volumes: {data: {}}'),
    );
    await page.getByLabel('Variables').fill('# a comment\nTAG=2');
    await press('Show plan');
    await plan().getByText('The variable TAG has no effect').waitFor();
    await plan().getByText('keep secret app_token').waitFor();
    await update('app_web', {}, { Mode: { Replicated: { Replicas: 3 } } });
    await press('Deploy');
    await alert('is out of date');
    await plan().getByText('starts 3 tasks').waitFor();
    await confirm();
    assert.deepEqual([imageOf('app_web'), ...values()], ['web:2', 'hidden', 'rotated', 'new']);

    await press('Edit and deploy');
    await chooseToken('third');
    await text.fill((await text.inputValue()).replace('content: old', 'content: edited'));
    await press('Show plan');
    await confirm();
    assert.deepEqual(values(), ['hidden', 'third', 'edited']);
    await page
      .getByRole('region', { name: 'Deployment' })
      .getByText(/^app_web: 0 of \d tasks/)
      .waitFor();
  });

  it('asks before it discards typed text', async () => {
    const text = page.getByLabel('Compose file');
    await press('Edit and deploy');
    await text.waitFor();
    await page.keyboard.press('Escape');
    await text.waitFor({ state: 'detached' });
    await press('Edit and deploy');
    await text.fill('typed');
    for (let count = 0; count < 3; count++)
      assert.equal(await asked(() => page.keyboard.press('Escape'), 'dismiss'), 'confirm');
    assert.equal(await asked(() => page.evaluate('location.reload()'), 'dismiss'), 'beforeunload');
    await page.mouse.click(5, 5);
    await show(page, 'stacks/app/history');
    assert.equal(await text.inputValue(), 'typed');
    await asked(() => press('Cancel'), 'accept');
    await text.waitFor({ state: 'detached' });
  });

  it('rolls a stack back as planned, and shows a new plan when the stack changes meanwhile', async () => {
    await press('Roll back to 1');
    await plan().getByText('remove service app_db').waitFor();
    await plan().getByText('keep volume app_data').waitFor();
    await update('app_web', { Image: 'web:3' });
    await submit();
    await alert('Nothing was done');
    await plan().getByText('web:3 → web:1').waitFor();
    assert.equal(imageOf('app_db'), 'db');
    await checkView(page, 'rollback');
    await confirm();
    assert.deepEqual(['app_web', 'app_db'].map(imageOf), ['web:1', undefined]);
  });

  it('rolls a service back as planned, and shows a readable history', async () => {
    await update(
      'app_web',
      { Image: 'web:4', Env: ['PASSWORD=swordfish'] },
      { UpdateConfig: { Parallelism: 2, Delay: 90e9 } },
    );
    await show(page, 'services/app_web/history');
    for (const [button, image] of [
      ['Roll back', 'web:4'],
      ['Roll back to 1', 'web:1'],
    ] as const) {
      await press(button);
      await plan().getByText('→ web:1').waitFor();
      await update('app_web', { Image: 'web:5' });
      await submit();
      await alert('Nothing was done');
      await plan().getByText(`web:5 → ${image}`).waitFor();
      await confirm();
      assert.equal(imageOf('app_web'), image);
    }
    await rowWith(page, 'back to 1', 'current');
    await rowWith(page, 'PASSWORD (values hidden)', /Delay.*1m30s/);
    assert.doesNotMatch((await page.locator('table').textContent())!, /swordfish|000000|\{"/);
    await checkView(page, 'history');
    await page.getByLabel('Show values').check();
    await rowWith(page, 'PASSWORD=swordfish');
  });

  it('removes a service and a stack as their plans show', async () => {
    await press('Remove');
    await plan().getByText('remove service app_web').waitFor();
    await update('app_web', { Image: 'web:6' });
    await submit();
    await alert('Nothing was done');
    await confirm();
    assert.equal(serviceNamed('app_web'), undefined);
    const create = (Name: string) =>
      api.post('/services/create', {
        Name,
        Labels: { [stackLabel]: 'app' },
        TaskTemplate: { ContainerSpec: { Image: 'web' } },
      });
    await create('app_one');
    await show(page, 'stacks/app');
    await press('Remove');
    await plan().getByText('remove secret app_key').waitFor();
    await plan().getByText('remove the stored file and the history of stack app').waitFor();
    await create('app_two');
    await submit();
    await plan().getByText('remove service app_two').waitFor();
    await checkView(page, 'remove');
    await confirm();
    assert.equal((await api.get('/stacks/app')).status, 404);
    await page.getByRole('heading', { name: 'Stacks' }).waitFor();
  });

  it('explains that a stack was deployed with the docker CLI, and warns before a secret of that stack is rotated', async () => {
    const Labels = { [stackLabel]: 'wiki' };
    await api.post('/secrets/create', { Name: 'wiki_key', Labels, Data: btoa('one') });
    await api.post('/services/create', {
      Name: 'wiki_web',
      Labels,
      TaskTemplate: { ContainerSpec: { Image: 'wiki:1' } },
    });
    await show(page, 'secrets');
    await press('Rotate');
    await page.getByText('Stack wiki was deployed with docker stack deploy').waitFor();
    await press('Cancel');
    await show(page, 'stacks/wiki');
    await press('Edit and deploy');
    await page.getByText('The cluster has no compose file').waitFor();
    await page
      .getByLabel('Compose file')
      .fill('services: {web: {image: "wiki:2", secrets: [key]}}\nsecrets: {key: {file: key.txt}}');
    await press('Show plan');
    await confirm();
    assert.equal(imageOf('wiki_web'), 'wiki:2');
  });

  it('links a failed run to the logs of its task, and shows a reason beside a long image name', async () => {
    const { host } = api;
    const Image = `registry.example.com/${'x'.repeat(150)}:1`;
    await update('service-0', { Image });
    const job = { Labels: { 'shoal.cron': '@daily' }, Mode: { ReplicatedJob: {} } };
    await api.post('/services/create', {
      Name: 'report',
      ...job,
      TaskTemplate: { ContainerSpec: { Image: 'report:1' } },
    });
    const { ID, Private } = serviceNamed('report');
    const task = testTask(host, ID, {
      Slot: 1,
      JobIteration: { Index: 1 },
      NetworksAttachments: [
        { NetworkID: host.store.find('network', 'name', 'wiki_default')[0]!.ID, Addresses: ['10.57.0.9/24'] },
      ],
    });
    const at = host.clock.now() - 4_000_000;
    const run = {
      ScheduledAt: at,
      StartedAt: at,
      EndedAt: at + 3_700_000,
      Iteration: 1,
      Outcome: 'failed',
    } as const;
    host.apply([
      { op: 'create', kind: 'task', object: task },
      {
        op: 'merge',
        kind: 'service',
        id: ID,
        fields: { Private: { ...Private, Cron: { Schedule: '@daily', Runs: [run] } } },
      },
    ]);
    setTaskStatus(host, task, { State: 'failed', Err: 'exit 1' });
    await show(page, 'services/report');
    await rowWith(page, 'failed', '1h1m40s');
    await page.getByRole('table', { name: 'runs' }).getByRole('link', { name: 'Logs' }).click();
    await page.getByText(`shoal service logs --follow --tail 1000 ${task.ID}`).waitFor();
    for (const fact of ['report:1', '10.57.0.9 (wiki_default)']) await page.getByText(fact).waitFor();
    await show(page, 'services');
    await rowWith(page, Image);
    assert.equal(
      await page.evaluate(
        '(({ scrollWidth, clientWidth }) => scrollWidth - clientWidth)(document.querySelector(".table"))',
      ),
      0,
    );
    await checkView(page, 'services');
  });

  it('searches more lines of a log than it loads at first, and says while it loads', async () => {
    const lines = Array.from({ length: 2_000 }, (_, at) => `line ${at}.\n`);
    const gate = new EventEmitter();
    const opened = once(gate, 'open');
    await page.route(/\/logs\?/, async (route) => {
      await opened;
      const tail = Number(new URL(route.request().url()).searchParams.get('tail'));
      await route.fulfill({ contentType: 'text/plain', body: lines.slice(-tail).join('') });
    });
    await show(page, 'services/wiki_web/logs');
    await page.getByText('No lines have arrived yet').waitFor();
    gate.emit('open');
    await page.getByText('of 1,000 lines').waitFor();
    await page.getByLabel('Search logs').fill('500.');
    await page.getByText('2 lines, among the last 2,000 lines').waitFor();
    await checkView(page, 'search');
    await page.unrouteAll();
  });

  it('shows problems with their remedies, and labels a crash loop as such', async () => {
    const { host } = api;
    const nodes = (['reachable', 'unreachable'] as const).map((Reachability, at) => ({
      ...testNode(newId(host.random), `m${at + 2}`, 'manager'),
      ManagerStatus: { Reachability, Addr: `10.0.0.${at + 2}:2377` },
    }));
    host.apply(nodes.map((object) => ({ op: 'create', kind: 'node', object })));
    await api.post('/services/create', {
      Name: 'crashing',
      TaskTemplate: { ContainerSpec: { Image: 'db' } },
    });
    const at = host.clock.now() - 180_000;
    const Last = { ID: newId<TaskId>(host.random), State: 'failed', RanMs: 2_000, Text: 'exit 3' } as const;
    const task = testTask(host, serviceNamed('crashing').ID, {
      Slot: 1,
      DesiredState: 'ready',
      Status: { Timestamp: new Date(at).toISOString(), State: 'ready', Message: 'prepared' },
      Private: { StartAt: at + 900_000, Failures: { Count: 4, Since: at, Last } },
    });
    host.apply([{ op: 'create', kind: 'task', object: task }]);
    await show(page, '');
    const items = page.getByRole('region', { name: 'Problems' }).getByRole('listitem');
    await items.first().getByText('the cluster will lose its quorum if one more manager fails').waitFor();
    await items.first().getByRole('figure').getByText('systemctl start shoald', { exact: true }).waitFor();
    const loop = items.filter({ hasText: 'service crashing' });
    const more = page.getByRole('button', { name: /^Show \d+ more$/ });
    await more.waitFor();
    assert.equal(await items.count(), 4);
    await checkView(page, 'problems');
    await more.click();
    await loop.getByText('began 3 min ago').waitFor();
    await items.getByText('waiting for node worker-57').nth(4).waitFor();
    assert.equal(
      await loop.getByRole('link', { name: 'Logs' }).getAttribute('href'),
      `#/tasks/${Last.ID}/logs`,
    );
    await loop.getByRole('link', { name: 'service crashing' }).click();
    await page.getByRole('status').getByText('crash loop').waitFor();
    await rowWith(page, 'crashing.1', 'crash loop', / \d\d:\d\d:\d\d/);
    assert.equal(await items.count(), 1);
    await checkView(page, 'crash-loop');
    await page.setViewportSize({ width: 375, height: 1400 });
    await checkView(page, 'phone-service');
    await page.setViewportSize({ width: 1366, height: 800 });
    const { ServiceID, RevisionID } = task;
    const where = { ServiceID, RevisionID, Revision: 1, TaskID: Last.ID, Slot: 1, Node: 'worker-3' };
    const what = { At: task.Status.Timestamp, Reason: 'exit 3', Lines: ['<b>no such table</b>'] };
    const counts = { Number: 1, MemoryKills: 0, IsFirst: true } as const;
    const object = { ...newMeta(newId<FailureId>(host.random)), ...where, ...what, ...counts };
    host.apply([{ op: 'create', kind: 'failure', object }]);
    await page.getByRole('link', { name: 'Failures' }).click();
    await rowWith(page, '1 (first)', 'worker-3', 'exit 3');
    await page.getByText('<b>no such table</b>').waitFor();
    await checkView(page, 'failures');
    host.become({ kind: 'pending' });
    await alert('open the dashboard of another one');
    host.becomeManager();
    await page.getByRole('alert').waitFor({ state: 'detached' });
  });

  it('lists volumes, also on the pages of services and nodes, and warns before a node is drained', async () => {
    const volumes = new TestVolumes(api);
    volumes.record('shop_db', 'h1', 'shop');
    volumes.record('shop_uploads', 'h2', 'shop');
    volumes.record('shop_cache', 'h3', 'shop');
    const At = new Date(Date.now() - 3 * 3_600_000).toISOString();
    volumes.changeVolume('shop_db', { Backup: { LastSuccess: { At, Snapshot: 'a1', Bytes: 1 } } });
    await volumes.create('postgres', ['shop_db']);
    await volumes.createAmbiguous('queue', 'jobs');
    volumes.markDown('h2');
    volumes.answerMeasure(() => ({ bytes: 1.5 * 2 ** 30, changedAt: At }));
    await show(page, 'volumes');
    await rowWith(page, 'shop_db', 'ready', 'h1', '1.5 GiB', 'postgres', '3 h ago');
    await rowWith(page, 'shop_uploads', 'node down');
    await rowWith(page, 'shop_cache', 'ready, no backup', 'one', 'never');
    await rowWith(page, 'jobs', 'needs a choice', 'nodes h1, h2 each have');
    await checkView(page, 'volumes');
    await page.getByRole('link', { name: 'postgres' }).click();
    const table = page.getByRole('table', { name: 'volumes' });
    await page.getByRole('heading', { name: 'postgres' }).waitFor();
    await table.getByRole('link', { name: 'h1' }).click();
    await page.getByRole('heading', { name: 'h1' }).waitFor();
    await rowWith(page, 'shop_db', 'postgres');
    assert.equal(await table.locator('tbody tr').count(), 1);
    await press('Drain');
    await page.getByText('because their volumes are there: postgres.').waitFor();
    await checkView(page);
    await press('Cancel');
    await show(page, 'stacks');
    await press('Deploy a stack');
    await page.getByLabel('Stack name').fill('shop');
    await page
      .getByLabel('Compose file')
      .fill('services: {pg: {image: pg, volumes: ["db:/db"]}}\nvolumes: {db: {}}');
    await press('Show plan');
    await page.getByText('shop_pg.1 on h1: stays with volume shop_db').waitFor();
    await checkView(page);
  });
});
