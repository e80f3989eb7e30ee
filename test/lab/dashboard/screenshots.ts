/**
 * Takes the pictures in docs/images from a lab cluster that runs nginx, Node, PostgreSQL and Redis under load.
 * Run it as root: `node dist/test/lab/dashboard/screenshots.js`. test/cli/dashboard/page.test.ts takes the picture of 200 nodes,
 * and test/lab/power/tutorial.test.ts that of what-if.
 */
import { join } from 'node:path';
import { launchBrowser, newPage, show, startDashboard } from '../../cli/dashboard/browser.ts';
import { realImage } from '../images/real-images.ts';
import { repositoryRoot } from '../lab.ts';
import { registry, startRegistry } from '../maintenance/registry.ts';
import { pointAtAllHosts, startLabPebble, startRoutesLab } from '../routes/routes-lab.ts';
import { webApp } from '../routes/web-app.ts';

/** The load runs for this long, so that the charts have enough history. */
const loadSeconds = 90;

const deploy = (replicas: number, cpus: string, memory: string, labels: object = {}) => ({
  replicas,
  labels,
  resources: { reservations: { cpus, memory } },
});
const services = {
  web: { image: 'nginx:lab', deploy: deploy(6, '0.1', '256M', { 'shoal.route': 'shop.example.com=80' }) },
  api: {
    ...webApp.compose,
    deploy: deploy(3, '0.4', '2G', { 'shoal.route': `shop.example.com/api=${webApp.port}` }),
  },
  db: { image: 'postgres:lab', volumes: ['db:/var/lib/postgresql/data'], deploy: deploy(1, '0.5', '8G') },
  cache: { image: 'redis:lab', volumes: ['cache:/data'], deploy: deploy(1, '0.25', '4G') },
  orders: {
    image: 'postgres:lab',
    command: [
      'sh',
      '-c',
      'until pgbench -h db -iq -s 10; do sleep 1; done; pgbench -h db -c 8 -R 400 -T 9999',
    ],
    deploy: deploy(1, '0.25', '2G'),
  },
};
const stackWith = (more: object) =>
  JSON.stringify({ services: { ...services, ...more }, volumes: { db: {}, cache: {} } });

const lab = await startRoutesLab('shoal-pictures');
const h1 = lab.host(1);
const browser = await launchBrowser();
const dashboard = await startDashboard(`unix://${h1.shoalSocket}`);
try {
  for (const name of ['nginx', 'postgres', 'redis'] as const)
    await lab.script('image', `${name}:lab`, await realImage(name));
  const pebble = await startLabPebble(lab);
  await pointAtAllHosts(lab, 'shop.example.com');
  await startRegistry(h1);
  await h1.shoal('swarm', 'update', '--acme-agree', ...pebble.flags);
  await h1.shoalWithInput(stackWith({}), 'stack', 'deploy', '--resolve-image', 'never', '-c', '-', 'shop');

  const page = await newPage(browser, { viewport: { width: 1280, height: 690 } });
  const save = (name: string) =>
    page.screenshot({ path: join(repositoryRoot, `docs/images/dashboard-${name}.png`) });
  await page.goto(dashboard.link);
  const requests = `curl -s --noproxy '*' --cacert ${pebble.rootFile} --rate 80/s -o /dev/null 'https://shop.example.com/{products,api/cart}/[1-100]'`;
  const load = `timeout ${loadSeconds} sh -c "while :; do ${requests}; done" >/dev/null || true`;
  await lab.script('exec', 'sw', 'sh', '-c', load);
  await save('overview');
  await page.emulateMedia({ colorScheme: 'dark' });
  await page.setViewportSize({ width: 375, height: 800 });
  await save('phone');
  await page.emulateMedia({ colorScheme: 'light' });
  await page.setViewportSize({ width: 1280, height: 800 });

  await show(page, 'services/shop_web/logs');
  await page.getByLabel('Search logs').fill('products/4');
  await page.getByRole('log').locator('div').nth(30).waitFor();
  await save('logs');

  const update = ['--update-parallelism', '2', '--update-delay', '1h', '--env-add', 'VERSION=2'];
  await h1.shoal('service', 'update', '--detach', ...update, 'shop_web');
  await show(page, 'services/shop_web');
  await page.getByRole('progressbar', { name: '2 of 6 tasks are up to date' }).waitFor();
  await save('update');

  await show(page, 'stacks');
  await page.getByRole('button', { name: 'Deploy a stack' }).click();
  await page.getByLabel('Stack name').fill('search');
  await page.getByLabel('Compose file').fill(`services:
  front: { image: "${registry}/app:1", deploy: { replicas: 2 } }
  index: { image: "${registry}/app:2", deploy: { placement: { constraints: [node.labels.disk == ssd] } } }`);
  await page.getByRole('button', { name: 'Show plan' }).click();
  await page.getByRole('list', { name: 'Plan' }).waitFor();
  await save('plan');
} finally {
  dashboard.stop();
  await browser.close();
  await lab.down();
}
