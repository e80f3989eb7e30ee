/** Tests the client against a cluster with nodes that got their certificates and never connected, as after a failed join. */
import assert from 'node:assert/strict';
import { join } from 'node:path';
import type { Finding } from '../../../cli/diagnosis/finding.ts';
import { realClock, realRandom } from '../../../cli/runtime.ts';
import { commit } from '../../../manager/api/http/request.ts';
import { type ApiListener, listen } from '../../../manager/api/listeners.ts';
import { createApi } from '../../../manager/api/server.ts';
import { newNode } from '../../../manager/ca/bootstrap.ts';
import { type NodeId, newId } from '../../../proto/objects/ids.ts';
import { silentLog } from '../../../proto/runtime/runtime.ts';
import { needsCompose } from '../compose/plugin.ts';
import { ProjectFolder, shoalCompose } from '../compose/project-folder.ts';
import {
  browserMissing,
  launchBrowser,
  newPage,
  rowWith,
  show,
  startDashboard,
} from '../dashboard/browser.ts';
import { freePort, runShoal } from './daemon.ts';
import { clusterOf, Hosts } from './hosts.ts';

describe('a cluster with nodes that never registered', function () {
  this.timeout(120_000);
  const hosts = new Hosts();
  const [worker, manager] = [newId<NodeId>(realRandom), newId<NodeId>(realRandom)];
  let api: ApiListener | undefined;
  const socket = () => join(hosts.folder, 'm1.sock');
  const address = () => `unix://${socket()}`;
  const shoal = (words: string) => runShoal(['-H', address(), ...words.split(' ')]);

  before(async () => {
    const rebootableHost = { bootId: 'boot', reboot: async () => {}, nextKernelFault: async () => undefined };
    const daemon = await hosts.start(await freePort(), realClock, silentLog, {
      hostname: 'm1',
      rebootableHost,
    });
    await daemon.init({});
    api = await listen(createApi(daemon), [address()], { log: silentLog });
    const cluster = clusterOf(daemon);
    const { Description, Private } = cluster.store.list('node')[0]!;
    const issued = { tlsInfo: Description.TLSInfo, requestPem: '', certificatePem: Private.Certificate!.Pem };
    const nodes = [
      newNode({ ...issued, nodeId: worker, role: 'worker', availability: 'active' }),
      newNode({ ...issued, nodeId: manager, role: 'manager', availability: 'active' }),
    ];
    await commit(
      cluster,
      nodes.map((object) => ({ op: 'create', kind: 'node', object })),
    );
  });
  after(async () => {
    await api?.close();
    await hosts.close();
  });

  it('runs the commands that read the list of nodes', async () => {
    for (const words of [
      'service create -q --name web nginx',
      'service create -q --name each --mode global --constraint engine.labels.zone!=b nginx',
      'service ps web each',
      'service logs web',
      'service why each',
      'service rebalance web',
      'service rm web each',
      'node ls',
      `node inspect --pretty ${worker}`,
      `node inspect --format pretty ${worker}`,
      `node ps ${worker}`,
      `node drain ${worker}`,
      'node reboot --dry-run --force m1',
      'swarm update --encrypt',
      'volume ls',
      'info',
    ]) {
      const { status, stderr } = await shoal(words);
      assert.equal(status, 0, `${words}: ${stderr}`);
    }
  });

  it('says that such a node can’t be rebooted or asked', async () => {
    assert.match(
      (await shoal('swarm update --cleanup-after 168h --dry-run')).stderr,
      /2 of 3 nodes could not be queried/,
    );
    assert.match(
      (await shoal('node reboot --all --force')).stderr,
      new RegExp(`reboot ${worker}: it is unknown`),
    );
  });

  it('prints such a node as the API has it', async () => {
    const [{ Description }] = JSON.parse((await shoal(`node inspect ${worker}`)).stdout);
    assert.deepEqual(Description.Engine, { EngineVersion: '', Plugins: [] });
  });

  describe('with shoal compose', () => {
    needsCompose();
    it('creates a new volume without asking such a node for it', async () => {
      const services = { db: { image: 'db', volumes: ['data:/data'] } };
      const project = new ProjectFolder('shop', { 'compose.yaml': { services, volumes: { data: {} } } });
      try {
        for (const words of ['up -d', 'ps', 'down']) {
          const { status, stderr } = await shoalCompose(socket(), project.path, words.split(' '));
          assert.equal(status, 0, `${words}: ${stderr}`);
        }
      } finally {
        project.remove();
      }
    });
  });

  it('shows such a node in the dashboard', async function () {
    if (browserMissing()) return this.skip();
    const [dashboard, browser] = await Promise.all([startDashboard(address()), launchBrowser()]);
    try {
      const page = await newPage(browser);
      const errors: unknown[] = [];
      page.on('pageerror', (error) => errors.push(error));
      await page.goto(dashboard.link);
      await show(page, 'nodes');
      await rowWith(page, worker, /unknown/i);
      await show(page, `nodes/${worker}`);
      await page.getByRole('heading', { name: worker }).waitFor();
      assert.deepEqual(errors, []);
    } finally {
      dashboard.stop();
      await browser.close();
    }
  });

  it('has doctor name each such node once, with a command that removes it', async () => {
    const { stdout, stderr } = await shoal('doctor --format json');
    assert.equal(stderr, '');
    const findings: Finding[] = JSON.parse(stdout);
    for (const id of [worker, manager]) {
      const [finding, ...others] = findings.filter(({ where }) => where === id);
      assert.match(finding!.what, /got a certificate to join the cluster/);
      assert.deepEqual(others, []);
      for (const command of finding!.advice.at(-1)!.Command!.split(' && '))
        assert.equal((await shoal(command.replace('shoal ', ''))).status, 0, command);
    }
    assert.match((await shoal('doctor')).stdout, /^nothing found on 1 node/);
  });
});
