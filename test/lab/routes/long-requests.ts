/** Redeploys four services that each have a long request and an event stream open, while new requests arrive. */
import assert from 'node:assert/strict';
import { setTimeout as sleep } from 'node:timers/promises';
import { writeFiles } from '../../cli/compose/project-folder.ts';
import { runningTasks } from '../cluster.ts';
import { type Lab, type Output, waitFor } from '../lab.ts';
import { waitForRunning } from '../requests.ts';
import { boundMs, curl, labFile } from './routes-lab.ts';
import { webApp } from './web-app.ts';

/** How long the requests go on after their tasks have begun to drain. */
const seconds = Number(process.env.SHOAL_LONG_REQUEST_SECONDS ?? 8);
const startFirst = { stop_grace_period: '70s', order: 'start-first' };
/** The request to `plain` never ends. The wait of `grace` covers its request, but not another grace period for its event stream. */
const services: Record<
  string,
  { stop_grace_period?: string; order?: string; wait?: string; onTerm?: string }
> = {
  plain: {},
  grace: { stop_grace_period: '70s', wait: `${seconds + 40}s` },
  first: startFirst,
  abrupt: { ...startFirst, onTerm: 'exit' },
};
const names = Object.keys(services);

function deploy(lab: Lab, VERSION: string): Promise<Output> {
  const entries = Object.entries(services).map(([name, { stop_grace_period, order, wait, onTerm = '' }]) => {
    const labels = { 'shoal.route': `${name}.example.net=${webApp.port}`, 'shoal.route.wait': wait };
    const volumes = [...webApp.compose.volumes, `${labFile(lab, 'signals')}:/signals:ro`];
    const environment = { VERSION, ON_TERM: onTerm };
    const deploy = { labels, update_config: { order, monitor: '1s' } };
    return [name, { ...webApp.compose, volumes, environment, stop_grace_period, deploy }];
  });
  const stack = JSON.stringify({ services: Object.fromEntries(entries) });
  return lab
    .host(1)
    .shoalWithInput(stack, 'stack', 'deploy', '-d', '--resolve-image', 'never', '-c', '-', 'long');
}

export async function testLongRequests(lab: Lab): Promise<void> {
  const [h1, h2, h3] = [lab.host(1), lab.host(2), lab.host(3)];
  const get = (name: string, path: string, host = h2) =>
    curl(lab, host, '-m', '180', `http://${name}.example.net${path}`);
  const outcomeOf = (request: Promise<string>) =>
    request.then(
      (body) => `version ${body.split('\n')[2]}`,
      () => 'failed',
    );
  const forEach = <T>(action: (name: string) => Promise<T>) => Promise.all(names.map(action));
  writeFiles(labFile(lab, 'signals'), { unused: '' });
  await deploy(lab, '1');
  const old = await forEach(async (name) => (await waitForRunning(h1, `long_${name}`, 1))[0]!.ID);
  for (const host of [h2, h3])
    await forEach((name) => waitFor(`the route of ${name}`, boundMs, () => get(name, '/', host)));

  const long = forEach((name) => outcomeOf(get(name, name === 'plain' ? '/until/never' : '/until/done')));
  const streams = forEach((name) => outcomeOf(get(name, '/events', h3)));
  await forEach((name) =>
    waitFor(`both requests at ${name}`, boundMs, async () => (await get(name, '/held')) === '2'),
  );
  await deploy(lab, '2');
  const newRequests = forEach(async (name) => {
    for (;;) {
      const outcome = await outcomeOf(get(name, '/', h3));
      if (outcome !== 'version 1') return outcome;
      await sleep(500);
    }
  });
  const isDraining = async (name: string) =>
    (await runningTasks(h1, `long_${name}`)).every(({ ID }) => !old.includes(ID));
  await forEach((name) => waitFor(`the drain of ${name}`, boundMs, () => isDraining(name)));
  await sleep(seconds * 1_000);
  writeFiles(labFile(lab, 'signals'), { done: '' });

  assert.deepEqual(await long, ['failed', 'version 1', 'version 1', 'version 1']);
  assert.deepEqual(
    await newRequests,
    names.map(() => 'version 2'),
  );
  assert.deepEqual(
    await streams,
    names.map(() => 'failed'),
  );
  await h1.shoal('stack', 'rm', 'long');
}
