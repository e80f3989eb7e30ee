/** Tests that a full ingress network grows under requests to a port and a route on every node. */
import assert from 'node:assert/strict';
import type { Task } from '../../../proto/objects/objects.ts';
import { hostOf, isIpv6 } from '../../../proto/syntax/ip-address.ts';
import { ask, enterContainer, exchangePort, serve } from '../clients/exchange.ts';
import { type LoadResult, startLoad } from '../clients/http-load.ts';
import { httpServer } from '../clients/http-server.ts';
import { clientOf, formCluster, runningTasks } from '../cluster.ts';
import { Lab, type LabHost, labMissing, waitFor } from '../lab.ts';
import { create, idle, waitForReason, waitForRunning } from '../requests.ts';
import { curl, onEachHost } from '../routes/routes-lab.ts';
import { safety } from '../safety.ts';

/** Its five addresses go to the two nodes, the service and two tasks. */
const fullSubnet = '10.99.0.0/29';
const outsideAddress = '10.77.0.1';
const hostName = 'web.test';
const webPort = 8080;
const publicPort = 8070;
const urls = [`http://${hostName}/`, `http://${hostName}:${webPort}/`];
const requestsPerSecond = 20;
const boundMs = 60_000;

describe('lab: a growing ingress network', () => {
  let lab: Lab;
  let first: LabHost;

  const runningIds = async () => (await runningTasks(first, 'web')).map(({ ID }) => ID);

  /** Waits until the port and the route of each node have led to `count` different tasks. */
  async function reachedEverywhere(count: number): Promise<void> {
    for (const url of urls) {
      const seen = new Map<LabHost, Set<string>>();
      await onEachHost(lab, `${count} tasks at ${url}`, async (host) => {
        const servers = seen.getOrInsert(host, new Set());
        for (let turn = 0; turn < count; turn += 1) servers.add(await curl(lab, host, url));
        return servers.size >= count;
      });
    }
  }

  async function withoutFailedRequests(work: () => Promise<void>): Promise<void> {
    const onSwitch = [lab.scriptPath, 'exec', 'sw'];
    const environment = { ...lab.environment, LOAD_HOST_NAME: hostName };
    const loads = lab.hosts.flatMap(({ address }) =>
      [80, webPort].map((port) => startLoad(onSwitch, environment, address, port, requestsPerSecond, 2)),
    );
    let results: LoadResult[];
    try {
      await reachedEverywhere(2);
      await work();
    } finally {
      results = await Promise.all(loads.map((load) => load.finish()));
    }
    assert.deepEqual(
      results.map(({ failures }) => failures),
      loads.map(() => []),
    );
    assert.ok(results.every(({ succeeded }) => succeeded > 0));
  }

  /** Returns the running tasks of the service, each with its host, its address and the way into its network. */
  async function tasksOf(service: string) {
    return Array.fromAsync(await runningTasks(first, service), async ({ ID }) => {
      const { NetworksAttachments, Status, NodeID } = await clientOf(first).get<Task>(`/tasks/${ID}`);
      const name = await first.shoal('node', 'inspect', '-f', '{{.Description.Hostname}}', NodeID!);
      const host = lab.hosts.find((one) => one.name === name.stdout.trim())!;
      const address = hostOf(NetworksAttachments![0]!.Addresses.find((one) => !isIpv6(one))!);
      return { ID, address, enter: await enterContainer(host, Status.ContainerStatus!.ContainerID!) };
    });
  }

  before(async function () {
    if (labMissing()) return this.skip();
    lab = await Lab.up(2, 'shoal-lab-grow');
    await lab.allow(80, 443, webPort, publicPort);
    await formCluster(lab, 1);
    first = lab.host(1);
    // A longer heartbeat period keeps nodes from being marked down while other tests load the machine.
    await first.shoal('swarm', 'update', '--dispatcher-heartbeat', '15s');
    await first.shoalWithInput('y\n', 'network', 'rm', 'ingress');
    await first.shoal('network', 'create', '--ingress', '--subnet', fullSubnet, 'ingress');
    await create(
      first,
      'web',
      ...['--replicas', '2', '-p', `${webPort}:80`, '-p', `${publicPort}:${exchangePort}`],
      ...['--route', `${hostName}=80`, '--update-monitor', '1s', '--update-order', 'start-first'],
      ...['--health-cmd', 'nc 127.0.0.1 80 </dev/null', '--health-interval', '3s', '--health-timeout', '20s'],
      ...[...httpServer.flags, 'busybox:lab', ...httpServer.command],
    );
    await waitForRunning(first, 'web', 2);
    await reachedEverywhere(2);
  });

  after(() => lab?.down());

  it('starts the waiting tasks after the command that they name, without a restart or a failed request', async () => {
    const before = await runningIds();
    await first.shoal('service', 'scale', '--detach', 'web=4');
    const { Status } = await waitForReason(first, 'web', /network grow/);
    const [command] = /network grow [^"]+/.exec(Status.Err!)!;
    await withoutFailedRequests(async () => {
      await first.shoal(...command.split(' '), '--ipv6');
      await waitForRunning(first, 'web', 4);
      await reachedEverywhere(4);
    });
    const after = await runningIds();
    assert.ok(before.every((id) => after.includes(id)));
  });

  it('lets no task reach another one, on the same network or not, but lets each reach the published port', async () => {
    const tasks = await tasksOf('web');
    assert.equal(tasks.filter(({ address }) => address.startsWith('10.99.')).length, 2);
    for (const { ID, enter } of tasks) await serve(lab, enter, ID);
    const answering = async (enter: readonly string[], addresses: readonly string[]) =>
      (
        await ask(
          lab,
          enter,
          addresses.map((to) => ({ to })),
        )
      ).flatMap(({ servers }) => Object.values(servers).flat());
    const addresses = tasks.map(({ address }) => address);
    for (const { name } of lab.hosts) assert.equal((await answering(['exec', name], addresses)).length, 4);
    const othersOf = (own: string) => addresses.filter((address) => address !== own);
    const reached = await Promise.all(tasks.map(({ address, enter }) => answering(enter, othersOf(address))));
    safety.deepEqual(reached.flat(), []);
    for (const enter of [['exec', 'sw'], ...tasks.map((task) => task.enter)]) {
      const requests = lab.hosts.map(({ address }) => ({ to: address, port: publicPort, servers: 4 }));
      const results = await ask(lab, enter, requests);
      assert.deepEqual(
        results.map(({ servers, errors }) => [Object.values(servers).flat().length, errors]),
        lab.hosts.map(() => [4, []]),
      );
    }
  });

  it('shows the tasks of both networks the client’s address through every node', async () => {
    const requests = lab.hosts.map(({ address }) => ({ to: address, port: publicPort, servers: 4 }));
    const results = await ask(lab, ['exec', 'sw'], requests);
    const seen = new Set(results.flatMap(({ clientAddresses }) => clientAddresses));
    assert.deepEqual([...seen], [outsideAddress]);
  });

  it('gives `doctor` nothing to find, and a trace reaches the tasks of both networks', async () => {
    const found = await first.shoal('doctor', '--format', 'json').catch((error) => error);
    assert.doesNotMatch(found.stdout, /ingress/);
    for (const { name } of lab.hosts) {
      const trace = await first.shoal('network', 'trace', `${name}:${webPort}`);
      assert.match(trace.stdout, /The connection reaches 4 of 4 tasks/);
      assert.match((await first.shoal('network', 'diff', name)).stdout, /nothing to change/);
    }
  });

  it('removes the retired network with its last task, and frees its subnet on every node', async () => {
    await first.shoal('swarm', 'update', '--task-history-limit', '1');
    await withoutFailedRequests(async () => {
      await first.shoal('service', 'update', '--detach', '--force', '--update-parallelism', '2', 'web');
      await waitFor('the removal of the retired network', 3 * boundMs, async () => {
        return !(await first.shoal('network', 'ls')).stdout.includes('retired');
      });
      await onEachHost(lab, 'the removal of its bridge', async (host) => {
        return !(await host.exec('ip', 'address')).stdout.includes('10.99.0.');
      });
    });
    await first.shoal('network', 'create', '--subnet', fullSubnet, 'app');
    await create(first, 'idle', '--mode', 'global', '--network', 'app', ...idle);
    await waitForRunning(first, 'idle', 2);
  });
});
