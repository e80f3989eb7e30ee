/**
 * Follows docs/guides/two-machines.md on three managers, and cuts the power of the small machine and then of a large one.
 * The project has no volume, because these hosts have no DRBD. The tests build on each other, and leave h3 drained.
 */
import assert from 'node:assert/strict';
import { composeFolder, needsCompose } from '../../cli/compose/plugin.ts';
import { writeFiles } from '../../cli/compose/project-folder.ts';
import { containerFingerprint, containersOn, runningTasks, waitForNodes } from '../cluster.ts';
import { blocksIn } from '../debian/documented-commands.ts';
import { type Lab, type LabHost, waitFor } from '../lab.ts';
import { idle, nodeNamed, webServer } from '../requests.ts';
import { boundMs, curl } from '../routes/routes-lab.ts';
import { homeOf, runAsRoot } from '../volumes/documented-commands.ts';

const route = 'http://shop.example.com/';
const publishedPort = 'http://shop.example.com:8080/';

/** The lab's own domain keeps the engine from asking for a public registry. */
const image = 'registry.lab.test/shop:1';

function serviceOf([, ...command]: readonly string[]): object {
  return { image, command, restart: 'unless-stopped' };
}

const project = {
  name: 'shop',
  services: {
    web: {
      ...serviceOf(webServer('shop')),
      ports: ['8080:80'],
      deploy: { labels: { 'shoal.route': 'shop.example.com=80' } },
    },
    agent: { ...serviceOf(idle), deploy: { mode: 'global' } },
  },
};

export function twoMachineTests(labOf: () => Lab): void {
  const [setup, drain, deploy] = blocksIn('docs/guides/two-machines.md', 'Set it up').map(
    ({ script }) => script,
  ) as [string, string, string];
  let lab: Lab;
  let h1: LabHost;
  let h2: LabHost;
  let small: LabHost;

  const waitForAnswer = (host: LabHost, url: string) =>
    waitFor(`${url} at ${host.name}`, boundMs, async () => (await curl(lab, host, url)) === 'shop\n');

  needsCompose();
  before(async () => {
    lab = labOf();
    [h1, h2, small] = lab.hosts as [LabHost, LabHost, LabHost];
    await lab.allow(80);
    await Promise.all(lab.hosts.map((host) => host.engine('tag', 'busybox:lab', image)));
    writeFiles(homeOf(h1), { 'compose.yaml': project });
  });

  it('begins with the tutorial’s command, which lab/setup/setup runs', () => {
    const [tutorial] = blocksIn('docs/getting-started.md', '2. Create the cluster');
    assert.ok(tutorial!.script.startsWith(setup), setup);
  });

  it('runs all tasks on the large machines, and what-if and doctor find nothing', async () => {
    const output = await runAsRoot(h1, drain + deploy, composeFolder);
    assert.ok(output.includes(/ # (.*)/.exec(deploy)![1]!), output);
    assert.equal((await runningTasks(h1, 'shop_agent')).length, 2);
    assert.deepEqual(await containersOn(small), []);
    await waitFor('doctor to find nothing', boundMs, () => h1.shoal('doctor'));
  });

  it('answers published ports on the small machine, but routes only without the label', async () => {
    await waitForAnswer(small, publishedPort);
    await assert.rejects(curl(lab, small, route), { code: 7 });
    await h1.shoal('node', 'update', '--label-rm', 'shoal.routes', small.name);
    await waitForAnswer(small, route);
    await runAsRoot(h1, drain);
  });

  it('restarts no task and can deploy without the small machine', async () => {
    const containers = () => Promise.all([h1, h2].map(containerFingerprint));
    const before = await containers();
    await small.powerOff();
    await waitFor('the small machine to be down', boundMs, async () => {
      return (await nodeNamed(h1, small.name)).Status.State === 'down';
    });
    for (const host of [h1, h2]) await waitForAnswer(host, route);
    assert.deepEqual(await containers(), before);
    await runAsRoot(h1, 'shoal compose up --wait --force-recreate agent', composeFolder);
    await small.powerOn();
    await small.startShoald();
    await waitForNodes(lab.hosts, 3);
  });

  it('answers again after the machine with the application has lost power', async () => {
    const [task] = await runningTasks(h1, 'shop_web');
    const [dead, survivor] = task!.NodeID === (await nodeNamed(h1, h1.name)).ID ? [h1, h2] : [h2, h1];
    await dead.powerOff();
    await waitForAnswer(survivor, route);
    assert.deepEqual(await containersOn(small), []);
  });
}
