/** The page in a browser, in states that are hard to bring about with real hosts. */

import assert from 'node:assert/strict';
import type { Browser, Page } from 'playwright-core';
import { TestVolumes } from '../../manager/api/extensions/volumes/test-volumes.ts';
import type { TestApi } from '../../manager/api/host.ts';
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
    page = await newPage(browser, { colorScheme: 'dark' });
    await page.goto(dashboard.link);
  });
  after(async () => {
    await browser?.close();
    dashboard?.stop();
    await api?.close();
  });

  const press = (name: string) => page.getByRole('button', { name, exact: true }).click();
  const alert = (text: string) => page.getByRole('alert').getByText(text).waitFor();

  it('shows many nodes as squares that follow the cluster, and few as cards', async () => {
    await page.getByLabel('worker-57: ready, 10 tasks').waitFor();
    markDown(api.host, api.host.store.list('node')[57]!);
    await page.getByLabel('worker-57: down').waitFor();
    await page.getByText('1,990 of 2,000').waitFor();
    await page.getByRole('listitem').getByText('waiting for node worker-57').first().waitFor();
    await checkView(page, 'many-nodes');
    await page.getByRole('searchbox').fill('down');
    assert.equal(await page.getByRole('article').getAttribute('aria-label'), 'worker-57');
  });

  it('pages, sorts and filters tables, and shows markup as text', async () => {
    await show(page, 'tasks');
    await press('Next');
    await page.getByText('51–100 of 2,000').waitFor();
    for (const name of ['Previous', 'Task', 'Task']) await press(name);
    assert.equal((await page.locator('td').first().textContent()) ?? '', 'service-39.50');
    await page.getByRole('searchbox').fill('<h1>');
    setTaskStatus(api.host, api.host.store.list('task')[0]!, { Err: '<h1>text</h1>' });
    await rowWith(page, 'service-0.1', '<h1>text</h1>');
  });

  it('says when it is out of date, and catches up', async () => {
    api.host.become({ kind: 'pending' });
    await alert('has trouble connecting');
    setTaskStatus(api.host, api.host.store.list('task')[0]!, { State: 'failed', Err: 'exit 7' });
    api.host.becomeManager();
    await page.getByText('No tasks match').waitFor();
    await show(page, 'services');
    await rowWith(page, 'service-0', '49/50', 'last failure: exit 7');
    await page.getByRole('alert').waitFor({ state: 'detached' });
  });

  it('edits a stack without overwriting a secret or a newer change, and rolls it back', async () => {
    const file = (tag: number) => `services: {web: {image: "web:${tag}"}}\nsecrets: {key: {content: hidden}}`;
    const service = () => api.host.store.find('service', 'name', 'app_web')[0]!;
    const submit = async () => {
      await page.locator('dialog [type=submit]', { hasText: /Deploy|Roll back/ }).click();
      await page.getByRole('dialog').waitFor({ state: 'detached' });
      return service().Spec.TaskTemplate.ContainerSpec.Image;
    };
    await show(page, 'stacks');
    await press('Deploy a stack');
    await page.getByLabel('Stack name').fill('app');
    await page.getByLabel('Compose file').fill(file(1));
    await press('Show plan');
    assert.equal(await submit(), 'web:1');
    await press('Edit and deploy');
    await press('Show plan');
    await alert('does not have the content of secret app_key');
    await page.getByLabel('Compose file').fill(file(2));
    await press('Show plan');
    await page.getByRole('list', { name: 'Plan' }).waitFor();
    await api.post(`/services/app_web/update?version=${service().Version.Index}`, {
      ...service().Spec,
      Mode: { Replicated: { Replicas: 3 } },
    });
    await press('Deploy');
    await alert('is out of date');
    await press('Back');
    await press('Show plan');
    assert.equal(await submit(), 'web:2');
    await show(page, 'stacks/app/history');
    await press('Roll back to 1');
    assert.equal(await submit(), 'web:1');
  });

  it('lists volumes, also on the pages of their services and nodes, and warns before a drain', async () => {
    const volumes = new TestVolumes(api);
    volumes.record('shop_db', 'h1', 'shop');
    volumes.record('shop_uploads', 'h2', 'shop');
    const At = new Date(Date.now() - 3 * 3_600_000).toISOString();
    volumes.changeVolume('shop_db', { Backup: { LastSuccess: { At, Snapshot: 'a1', Bytes: 1 } } });
    await volumes.create('postgres', ['shop_db']);
    await volumes.createAmbiguous('queue', 'jobs');
    volumes.markDown('h2');
    volumes.answerMeasure(() => ({ bytes: 1.5 * 2 ** 30, changedAt: At }));
    await show(page, 'volumes');
    await rowWith(page, 'shop_db', 'ready', 'h1', '1.5 GiB', 'postgres', '3 h ago');
    await rowWith(page, 'shop_uploads', 'node down');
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
