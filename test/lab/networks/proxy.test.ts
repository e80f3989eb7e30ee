/**
 * Tests hosts without nft. A TCP proxy serves published ports on each host, and features that a proxy can't support are refused
 * with a reason. Then a host with nft joins: connections to published ports reach its tasks, and it serves the ports too.
 */
import assert from 'node:assert/strict';
import { mkdirSync, readdirSync, symlinkSync } from 'node:fs';
import { join } from 'node:path';
import { startLoad } from '../clients/http-load.ts';
import { proxyProtocolTasks, receivedHeader } from '../clients/proxy-protocol-tasks.ts';
import { clientOf, formCluster, isReady, nodesSeenBy, runningTasks } from '../cluster.ts';
import { Lab, type LabHost, labMissing, waitFor } from '../lab.ts';
import { create, idle, nodeNamed, waitForReason, waitForRunning } from '../requests.ts';

const perSecond = 20;
const boundMs = 120_000;
const server = [
  ...['--health-cmd', 'nc 127.0.0.1 80 </dev/null', '--health-interval', '2s', '--health-timeout', '20s'],
  ...['--stop-grace-period', '2s', '--update-monitor', '1s'],
  ...['busybox:lab', 'sh', '-c', 'mkdir -p /www; hostname > /www/index.html; exec httpd -f -p 80 -h /www'],
];

describe('lab: published ports without nft', () => {
  let lab: Lab;
  let first: LabHost;
  let withNft: LabHost;
  let without: LabHost[];
  let path: string;

  before(async function () {
    if (labMissing()) return this.skip();
    lab = await Lab.up(3, 'shoal-proxy');
    // Unlike the routing mesh, the proxy receives connections through the INPUT chain.
    await lab.allow(8080, 8085, 8086, 8087);
    [first, withNft] = [lab.host(1), lab.host(3)];
    without = [lab.host(1), lab.host(2)];
    path = join(first.dataDir, '..', 'programs');
    mkdirSync(path, { recursive: true });
    for (const folder of ['/usr/local/bin', '/usr/sbin', '/usr/bin', '/sbin', '/bin']) {
      for (const name of readdirSync(folder)) {
        if (name === 'nft') continue;
        try {
          symlinkSync(join(folder, name), join(path, name));
        } catch (error) {
          assert.equal((error as NodeJS.ErrnoException).code, 'EEXIST');
        }
      }
    }
    await formCluster({ hosts: without } as Lab, 1, { environment: [`PATH=${path}`] });
    // A longer heartbeat period keeps nodes from being marked down while other tests load the machine.
    await first.shoal('swarm', 'update', '--dispatcher-heartbeat', '4s');
    await create(first, 'web', '--replicas', '3', '--publish', '8080:80', ...server);
    await waitForRunning(first, 'web', 3);
  });

  after(async () => {
    await lab?.down();
  });

  /** Sends `count` requests to a host's port, and returns the servers that answered; '' stands for a refused request. */
  async function answers(host: LabHost, port: number, count: number, from = 'sw'): Promise<Set<string>> {
    const address = from === 'sw' ? host.address : '127.0.0.1';
    const script = `for i in $(seq ${count}); do curl -s -m 5 http://${address}:${port}/ || echo; done`;
    const { stdout } = await lab.script('exec', from, 'sh', '-c', script);
    return new Set(stdout.trimEnd().split('\n'));
  }

  async function answersEverywhere(hosts: readonly LabHost[], port: number, replicas: number): Promise<void> {
    for (const host of hosts) {
      for (const from of ['sw', host.name]) {
        await waitFor(`${replicas} to answer on ${host.name} from ${from}`, 30_000, async () => {
          const seen = await answers(host, port, 4 * replicas, from);
          if (seen.size === replicas && !seen.has('')) return true;
          throw new Error([...seen].join());
        });
      }
    }
  }

  async function problemsOf(name: string): Promise<string> {
    const { Problems = [] } = await nodeNamed(first, name);
    return Problems.map(({ Message }) => Message).join('; ');
  }

  async function withoutLoss(port: number, what: () => Promise<unknown>): Promise<void> {
    const loads = without.map((host) =>
      startLoad([lab.scriptPath, 'exec', 'sw'], lab.environment, host.address, port, perSecond),
    );
    let results: Awaited<ReturnType<(typeof loads)[number]['finish']>>[] = [];
    try {
      await what();
    } finally {
      results = await Promise.all(loads.map((load) => load.finish()));
    }
    for (const { succeeded, failures } of results) {
      assert.ok(succeeded > perSecond, `only ${succeeded} succeeded`);
      assert.deepEqual(failures, []);
    }
  }

  async function update(service: string, replicas: number, ...flags: string[]): Promise<void> {
    const old = new Set((await runningTasks(first, service)).map(({ ID }) => ID));
    await first.shoal('service', 'update', '--detach', '--force', ...flags, service);
    await waitFor('the update to be through', boundMs, async () => {
      const tasks = await runningTasks(first, service);
      return tasks.length === replicas && !tasks.some(({ ID }) => old.has(ID));
    });
  }

  it('the node reports that it uses a proxy, gives the reason, and advises installing nftables', async () => {
    const { Labels } = (await nodeNamed(first, 'h2')).Description.Engine;
    assert.equal(Labels['shoal.dataplane'], 'proxy');
    assert.equal(Labels['shoal.dataplane.cause'], 'nftables');
    assert.match(
      Labels['shoal.dataplane.missing'] ?? '',
      /^nftables can't be used \(install nftables 1.0.2 or newer\): nft: the program is not installed$/,
    );
    const { stdout } = await first.shoal('node', 'inspect', '--pretty', 'h2');
    assert.match(stdout, /Data plane:\t\tproxy: nftables can't be used/);
    assert.match(
      stdout,
      /Limits:\t\tports published in ingress mode are served by a TCP proxy in shoald: UDP is not supported/,
    );
  });

  it('every host forwards to all tasks, for clients outside and on 127.0.0.1', async () => {
    await answersEverywhere(without, 8080, 3);
  });

  it('tasks on both hosts get the client’s address when the service requests it', async () => {
    const flags = ['--replicas', '2', '--replicas-max-per-node', '1', '--publish', '8087:80'];
    await create(first, 'told', ...flags, ...proxyProtocolTasks);
    await waitForRunning(first, 'told', 2);
    for (const { address } of without) {
      // Repeats the request so that it reaches both the local task and the task on the other host.
      for (let count = 0; count < 4; count += 1) {
        await waitFor(`a task to be asked by ${address}`, 30_000, async () => {
          assert.equal(await receivedHeader(lab, 'sw', address, 8087), `10.77.0.1 ${address} 8087`);
          return true;
        });
      }
    }
    await first.shoal('service', 'rm', 'told');
  });

  it('a port published on 127.0.0.1 answers only there, and the engine binds the task’s port to 127.0.0.1 too', async () => {
    const host = without[1]!;
    await create(
      first,
      'private',
      '--constraint',
      'node.hostname==h2',
      '--publish',
      '127.0.0.1:8086:80',
      ...server,
    );
    await waitFor('it to answer', boundMs, async () => !(await answers(host, 8086, 1, host.name)).has(''));
    assert.deepEqual([...(await answers(host, 8086, 1))], ['']);
    const { stdout } = await host.engine('ps', '--filter', 'name=private', '--format', '{{.Ports}}');
    assert.match(stdout, /^127\.0\.0\.1:\d+->80\/tcp\n$/);
    assert.equal(await problemsOf('h1'), '');
    await first.shoal('service', 'rm', 'private');
  });

  it('features that a proxy can’t support are refused with a reason', async () => {
    await create(first, 'dns', '--publish', '5353:53/udp', ...idle);
    await waitForReason(
      first,
      'dns',
      /port 5353\/udp is published in ingress mode, and 2 nodes have a TCP proxy in place of a routing mesh \(nftables/,
    );
    await first.shoal('service', 'rm', 'dns');
    await first.shoal('network', 'create', '-d', 'overlay', 'front');
    await create(first, 'pair', '--mode', 'global', '--network', 'front', ...idle);
    await waitForReason(first, 'pair', /network front is on the engine of node h\d, which is not reachable/);
    await first.shoal('service', 'rm', 'pair');
    await assert.rejects(
      first.docker('run', '--rm', '--network', 'front', 'busybox:lab', 'true'),
      /the node has no overlay networks \(nftables can't be used/,
    );
  });

  it('a port that another program occupies is reported, and is published once it is free', async () => {
    const holder = `require('node:net').createServer().listen(8085, '0.0.0.0')`;
    const script = `nohup ${process.execPath} -e "$1" >/dev/null 2>&1 & echo $!`;
    const { stdout: pid } = await without[1]!.exec('sh', '-c', script, 'sh', holder);
    await waitFor('the other program to listen', boundMs, async () =>
      (await without[1]!.exec('ss', '-Hltn')).stdout.includes(':8085 '),
    );
    await create(first, 'held', '--publish', '8085:80', ...server);
    await waitFor('the reason', boundMs, async () =>
      /port 8085\/tcp is held by another program on this node/.test(await problemsOf('h2')),
    );
    await without[1]!.exec('kill', pid.trim());
    await waitForRunning(first, 'held', 1);
    await answersEverywhere(without, 8085, 1);
    await waitFor('the reason to be gone', boundMs, async () => (await problemsOf('h2')) === '');
    await first.shoal('service', 'rm', 'held');
    await waitFor('the port to be free', boundMs, async () => (await answers(without[1]!, 8085, 1)).has(''));
  });

  it('no request fails during start-first updates, stop-first updates or scaling', async () => {
    await withoutLoss(8080, () => update('web', 3, '--update-order', 'start-first'));
    await withoutLoss(8080, () => update('web', 3, '--update-order', 'stop-first'));
    await withoutLoss(8080, async () => {
      for (const count of [1, 3]) {
        await first.shoal('service', 'scale', '--detach', `web=${count}`);
        await waitForRunning(first, 'web', count);
      }
    });
  });

  it('a restarted agent serves published ports from its stored state', async () => {
    const [, second] = without;
    await second!.killShoald();
    await second!.startShoald({ environment: [`PATH=${path}`] });
    await answersEverywhere([second!], 8080, 3);
  });

  it('a host with nft reports that it can’t reach tasks on proxy hosts; after the tasks move to that host, all hosts serve the port', async () => {
    await withNft.startShoald();
    const { stdout: token } = await first.shoal('swarm', 'join-token', '-q', 'worker');
    await withNft.shoal('swarm', 'join', '--token', token.trim(), `${first.address}:2377`);
    await waitFor(
      'it to be ready',
      boundMs,
      async () => (await nodesSeenBy(first)).filter(isReady).length === 3,
    );
    await waitFor('the reason', boundMs, async () =>
      /all of its tasks are on nodes with a TCP proxy in place of a routing mesh/.test(
        await problemsOf('h3'),
      ),
    );
    assert.deepEqual([...(await answers(withNft, 8080, 2))], ['']);
    await answersEverywhere(without, 8080, 3);
    await update('web', 3);
    await waitFor('the reason to be gone', boundMs, async () => (await problemsOf('h3')) === '');
    const nodes = new Set((await runningTasks(first, 'web')).map(({ NodeID }) => NodeID));
    assert.deepEqual([...nodes], [(await nodeNamed(first, 'h3')).ID]);
    await answersEverywhere(lab.hosts, 8080, 3);
    await withoutLoss(8080, () => update('web', 3, '--update-order', 'start-first'));
  });

  it('a service that routes only to local tasks answers on the nodes that have a task', async () => {
    const flags = ['--mode', 'global', '--publish', '8086:80', '--label', 'shoal.ingress=local'];
    await create(first, 'own', ...flags, '--hostname', '{{.Node.Hostname}}', ...server);
    await waitForRunning(first, 'own', 3);
    for (const host of lab.hosts) {
      await waitFor(`${host.name} to answer for itself`, 30_000, async () => {
        const seen = [...(await answers(host, 8086, 3))];
        return seen.length === 1 && seen[0] === host.name;
      });
    }
  });

  it('the published ports are closed after the host leaves the cluster', async () => {
    const [, second] = without;
    await second!.shoal('swarm', 'leave');
    assert.deepEqual([...(await answers(second!, 8080, 1))], ['']);
    assert.ok(
      (await clientOf(second!).get<{ Swarm: { LocalNodeState: string } }>('/info')).Swarm.LocalNodeState ===
        'inactive',
    );
  });
});
