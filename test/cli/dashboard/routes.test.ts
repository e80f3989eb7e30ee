/** Tests in a browser how the dashboard shows routes. */
import assert from 'node:assert/strict';
import type { Browser } from 'playwright-core';
import { RoutedCluster, serving } from '../routes/routed-cluster.ts';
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

describe('dashboard: routes', function () {
  this.timeout(120_000);
  let cluster: RoutedCluster;
  let browser: Browser;
  let dashboard: RunningDashboard;

  before(async function () {
    if (browserMissing()) return this.skip();
    cluster = await RoutedCluster.start();
    dashboard = await startDashboard(`unix://${cluster.stacks.local.socketPath}`);
    browser = await launchBrowser();
  });
  after(async () => {
    await browser?.close();
    dashboard?.stop();
    await cluster?.stacks.close();
  });

  it('shows routes as links, and updates the state of their certificates', async () => {
    const { clock } = cluster.host;
    const ticker = setInterval(() => clock.fire(), 20);
    try {
      cluster.node('h1', { RouteServer: serving });
      await cluster.service('web', 'shop.example.com=3000,new.example.com/api=3000');
      const page = await newPage(browser);
      await page.goto(dashboard.link);
      await page.getByRole('link', { name: 'Routes' }).click();
      await rowWith(page, 'http://shop.example.com', 'none', '--acme-agree');
      cluster.agree();
      await rowWith(page, 'https://shop.example.com', 'ordering', 'answers 503');
      cluster.certificate('shop.example.com', cluster.issued(60.5));
      cluster.certificate('new.example.com', cluster.failure());
      await rowWith(page, 'new.example.com/api', 'failing', 'no DNS record', 'next attempt');
      await cluster.service('gate', 'new.example.com=3000 allow=::1');
      await rowWith(page, 'new.example.com/api', '3000 (allow of new.example.com)');
      await checkView(page, 'routes');
      await show(page, 'services/web');
      await page.getByRole('heading', { name: 'web' }).waitFor();
      await rowWith(page, 'valid', 'Test CA', 'in 60 d');
      const link = page.getByRole('link', { name: 'shop.example.com' });
      assert.equal(await link.getAttribute('href'), 'https://shop.example.com');
      await checkView(page, 'service-routes');
    } finally {
      clearInterval(ticker);
    }
  });
});
