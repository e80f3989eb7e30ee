/** Tests that a stack with every option at its limit disturbs neither another stack's route nor the manager. It needs an idle machine. */
import assert from 'node:assert/strict';
import { setTimeout as sleep } from 'node:timers/promises';
import type { Service } from '../../../proto/objects/objects.ts';
import { limitOf } from '../../../proto/options/limits.ts';
import { routeLimits } from '../../../proto/routes/route-limits.ts';
import { largestRoutes, usersOf } from '../../manager/routes/largest-routes.ts';
import { certificateFor } from '../../manager/routes/test-certificates.ts';
import { clientOf, formCluster } from '../cluster.ts';
import { Lab, type LabHost, waitClosely, waitFor } from '../lab.ts';
import { create, waitForRunning } from '../requests.ts';
import { routesLabMissing } from './pebble.ts';
import { boundMs, curl } from './routes-lab.ts';
import { webApp } from './web-app.ts';

const Labels = { 'com.docker.stack.namespace': 'shop' };
const list = (label: string, item: (at: number) => string) => ({
  [label]: Array.from({ length: limitOf(`Labels.${label}`, 'items')!.most }, (_, at) => item(at)).join(),
});
const filled = (label: string) => ({ [label]: 'x'.repeat(limitOf(`Labels.${label}`, 'characters')!.most) });

describe('lab: a stack at the limits', function () {
  this.timeout(600_000);
  let lab: Lab;
  let h1: LabHost;

  before(async function () {
    if (routesLabMissing()) return this.skip();
    lab = await Lab.up(1, 'shoal-route-limits');
    await lab.allow(80, 443);
    await formCluster(lab, 1);
    h1 = lab.host(1);
    await create(h1, 'hr', '--route', `hr.example.com=${webApp.port}`, ...webApp.arguments);
    await waitForRunning(h1, 'hr', 1);
  });
  after(() => lab?.down());

  it('leaves another route and /_ping answering, also when HAProxy starts again', async () => {
    const { routes, addresses, passwords, certificates } = routeLimits;
    const client = clientOf(h1);
    const isOtherServed = () => curl(lab, h1, 'http://hr.example.com/').then(Boolean, () => false);
    const route = largestRoutes(routes.most, addresses.most / routes.most).replaceAll(
      '=80 ',
      `=${webApp.port} `,
    );
    const url = `http://${route.split(',')[2]!.split('=')[0]}/`;
    const isLoaded = () =>
      curl(lab, h1, url).then(
        () => false,
        (error) => /error: 403/.test(String(error.stderr)),
      );
    const { chain, key } = certificateFor(['*.h0.example.com']);
    const secret = (Name: string, text: string) => ({
      Name,
      Labels,
      Data: Buffer.from(text).toString('base64'),
    });
    const { TaskTemplate } = (await client.get<Service>('/services/hr')).Spec;
    const options = {
      'shoal.route': route,
      'shoal.route.certificate': 'tls',
      ...list('shoal.security-opt', () => 'no-new-privileges'),
      ...list('shoal.backup.exclude', (at) => `/${at}`),
      ...filled('shoal.backup.dump'),
      ...filled('shoal.backup.load'),
    };
    const Compiled = {
      Services: [{ Name: 'shop_web', Labels: { ...Labels, ...options }, TaskTemplate }],
      Secrets: [
        secret('shop_staff', usersOf(passwords.most).join('\n')),
        secret('shop_tls', (chain + key).repeat(certificates.most / (chain + key).length)),
      ],
    };
    await waitFor('the other route', boundMs, isOtherServed);
    const served = new Set<boolean>();
    let slowestMs = 0;
    let isOver = false;
    const pings = (async () => {
      for (; !isOver; await sleep(20)) {
        const startMs = performance.now();
        await client.ping(boundMs);
        slowestMs = Math.max(slowestMs, performance.now() - startMs);
      }
    })();
    const waitUntilLoaded = () =>
      waitFor(
        'the large stack’s routes',
        2 * boundMs,
        async () => served.add(await isOtherServed()) && isLoaded(),
      );
    try {
      await Promise.all([client.put('/stacks/shop', { Source: '', Compiled }), waitUntilLoaded()]);
      await waitForRunning(h1, 'shop_web', 1);
      await waitUntilLoaded();
      await h1.exec('pkill', '-KILL', '-x', 'haproxy');
      const killedMs = performance.now();
      await waitClosely('the other route', boundMs, isOtherServed);
      const backMs = performance.now() - killedMs;
      await waitUntilLoaded();
      console.log(
        `      slowest /_ping: ${Math.round(slowestMs)} ms; other route back after ${Math.round(backMs)} ms`,
      );
    } finally {
      isOver = true;
      await pings;
    }
    assert.deepEqual([...served], [true]);
    assert.ok(slowestMs < 1_000, `${slowestMs} ms`);
  });
});
