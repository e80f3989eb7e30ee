/** Tests hosts on 10.0.0.0/16 that have additional networks, which the cluster's networks must not disturb. */
import assert from 'node:assert/strict';
import { clientOf, nodesSeenBy, tasksOf } from '../cluster.ts';
import { Lab, type LabHost, labMissing, waitFor } from '../lab.ts';
import { create, idle, nodeNamed, waitForReason, waitForRunning, webServer } from '../requests.ts';

const boundMs = 60_000;
const killed = ['--stop-signal', 'SIGKILL'];

describe('lab: the hosts’ own networks', function () {
  this.timeout(boundMs * 3);
  let lab: Lab;
  let h1: LabHost;
  let h2: LabHost;

  const onSwitch = async (script: string) =>
    (await lab.script('exec', 'sw', 'sh', '-c', script)).stdout.trim();
  const on = async (host: LabHost, script: string) => (await host.exec('sh', '-c', script)).stdout;
  const doctor = async () => (await h1.shoal('doctor').catch((failed: { stdout: string }) => failed)).stdout;
  const overlay = (name: string, ...rest: string[]) =>
    h1.shoal('network', 'create', '-d', 'overlay', ...rest, name);
  const subnetOf = async (name: string) =>
    (await clientOf(h1).get<{ IPAM: { Config: { Subnet: string }[] } }>(`/networks/${name}`)).IPAM.Config[0]
      ?.Subnet;
  const reported = (host: LabHost, address: string, isExpected = true) =>
    waitFor(`the report of ${host.name} about ${address}`, boundMs, async () => {
      const { HostNetworks = [] } = await nodeNamed(h1, host.name);
      return HostNetworks.some(({ Address }) => Address === address) === isExpected;
    });
  const answers = (host: LabHost) =>
    waitFor(
      `port 8080 on ${host.name}`,
      boundMs,
      async () => (await onSwitch(`curl -sm2 ${host.address}:8080`)) === 'web',
    );

  before(async function () {
    if (labMissing()) return this.skip();
    lab = await Lab.up(2, 'shoal-host-networks', { LAB_NET: '10.0.0', LAB_PREFIX: '16' });
    [h1, h2] = [lab.host(1), lab.host(2)];
    for (const host of lab.hosts) {
      await on(
        host,
        'ip link add lan type veth peer name cable && ip link set lan up && ip link set cable up',
      );
    }
    await on(h1, 'ip address add 10.57.0.11/22 dev lan');
    await on(h2, 'ip address add 10.91.0.12/16 dev lan');
    await Promise.all(lab.hosts.map((host) => host.startShoald()));
    await h1.shoal('swarm', 'init', '--advertise-addr', h1.address, '--dispatcher-heartbeat', '5s');
  });

  after(async () => {
    await lab?.down();
  });

  it('a new cluster picks an ingress subnet that overlaps no host network', async () => {
    assert.equal(await subnetOf('ingress'), '10.57.16.0/20');
  });

  it('doctor reports the overlap when a joining node’s LAN overlaps a cluster network', async () => {
    await overlay('early', '--subnet', '10.91.7.0/24');
    const token = (await h1.shoal('swarm', 'join-token', '-q', 'worker')).stdout.trim();
    await h2.shoal('swarm', 'join', '--token', token, `${h1.address}:2377`);
    await reported(h2, '10.91.0.12/16');
    assert.match(
      await doctor(),
      /network early: on h2, its subnet 10\.91\.7\.0\/24 overlaps the host's LAN \(10\.91\.0\.12\/16 on lan\)\n.*shoal network rm early/,
    );
    await h1.shoal('network', 'rm', 'early');
  });

  it('stay reachable while the cluster has published ports and overlay networks', async () => {
    const onH1 = ['--constraint', 'node.hostname==h1', ...killed];
    await h1.shoal('service', 'create', '--name', 'web', '-p', '8080:80', ...onH1, ...webServer('web'));
    for (const host of lab.hosts) await answers(host);
    await overlay('back', '--attachable');
    await h1.shoal(
      'service',
      'create',
      '--name',
      'client',
      '--mode',
      'global',
      '--network',
      'back',
      ...killed,
      ...idle,
    );
    await onSwitch('ip address add 10.0.1.50/32 dev br0');
    for (const host of lab.hosts) {
      await on(host, 'busybox ping -c1 -W5 10.0.1.50');
      assert.doesNotMatch(await on(host, 'ip route show table all'), /\b10\.0\.\S+ dev shoal/);
    }
    const own = (await nodesSeenBy(h1)).flatMap(({ HostNetworks = [] }) => HostNetworks);
    assert.ok(own.some(({ Kind, Address }) => Kind === 'resolver' && Address === '10.0.0.1'));
    assert.doesNotMatch(JSON.stringify(own), /shoal/);
    assert.doesNotMatch(await doctor(), /subnet/);
  });

  it('a new subnet avoids a host’s newly added route, even when another route covers the whole address pool', async () => {
    await on(h2, 'ip route add 10.0.0.0/8 via 10.0.0.1 && ip route add 10.57.5.0/24 via 10.0.0.1');
    await reported(h2, '10.57.5.0/24');
    await overlay('next');
    assert.equal(await subnetOf('next'), '10.57.6.0/24');
  });

  it('a --subnet is refused when it overlaps a host network on every node', async () => {
    await assert.rejects(
      overlay('lan', '--subnet', '10.0.1.0/24'),
      /subnet 10\.0\.1\.0\/24 of network lan overlaps the host's LAN \(10\.0\.0\.1\d\/16 on eth0\)/,
    );
    await assert.rejects(
      overlay('engine', '--subnet', '172.17.0.0/24'),
      /overlaps a network of the host's engine .* on docker0/,
    );
  });

  it('a node refuses a cluster network for as long as that network overlaps the node’s LAN', async () => {
    const { stderr } = await overlay('partly', '--subnet', '10.91.8.0/24');
    assert.match(stderr, /Warning: on node h2, .* that node will run no tasks on this network/);
    await create(
      h1,
      'pinned',
      '--network',
      'partly',
      '--constraint',
      'node.hostname==h2',
      ...killed,
      ...idle,
    );
    const refusal =
      /on node h2, network partly is refused, because its subnet 10\.91\.8\.0\/24 overlaps the host's LAN/;
    await waitForReason(h1, 'pinned', refusal);
    assert.equal((await nodeNamed(h1, 'h2')).Problems?.length, 1);
    assert.doesNotMatch(await on(h2, 'ip route show table all'), /10\.91\.8\./);
    await on(h2, 'ip address flush dev lan');
    await waitForRunning(h1, 'pinned', 1);
  });

  it('when a cluster network in use overlaps a host network, its routes are removed only if it contains the host’s address', async () => {
    const hasRoute = async () => /10\.91\.8\.\S+ dev shoal/.test(await on(h2, 'ip route show table all'));
    await on(h2, 'ip address add 10.91.0.12/16 dev lan');
    await reported(h2, '10.91.0.12/16');
    assert.match(await doctor(), /network partly: on h2, its subnet/);
    assert.ok(await hasRoute());
    await on(h2, 'ip address add 10.91.8.200/16 dev lan');
    await waitFor('the routes of the network to go', boundMs, async () => !(await hasRoute()));
    await waitForReason(h1, 'pinned', /contains the host's address 10\.91\.8\.200 on lan/);
    await on(h2, 'ip address flush dev lan');
    await waitFor('the name to resolve again', boundMs, () =>
      h1.shoal('task', 'exec', 'pinned.1', 'nslookup', '-type=a', 'pinned.'),
    );
    await h1.shoal('service', 'rm', 'pinned');
  });

  it('a published port answers every request while the engine prunes its networks', async () => {
    const ingressId = async () => (await h2.engine('network', 'ls', '-q', '--filter', 'name=ingress')).stdout;
    const prune = async (...command: string[]) =>
      assert.match((await h2.engine(...command)).stdout, /Deleted Networks:[^:]*ingress/);
    const [stop, log] = ['stop', 'requests'].map((name) => `/run/${lab.name}/${name}`);
    const request = `curl -sm2 ${h2.address}:8080 || echo failed`;
    const load = onSwitch(
      `until [ -e ${stop} ]; do ${request}; sleep 0.02; done >${log}; sort ${log} | uniq -c`,
    );
    try {
      await prune('network', 'prune', '-f');
      await waitFor('the engine to have the network again', boundMs, async () => (await ingressId()) !== '');
      await prune('system', 'prune', '-af');
      // A task that needs the network right after the prune must not be rejected.
      await create(h1, 'late', '-p', '8081:80', '--constraint', 'node.hostname==h2', ...killed, ...idle);
      await waitForRunning(h1, 'late', 1);
      assert.equal((await tasksOf(h1, 'late')).length, 1);
    } finally {
      await onSwitch(`touch ${stop}`);
    }
    assert.match(await load, /^\d+ web$/);
  });

  it('an attached container is reachable immediately after its host returns from a power cut', async () => {
    await h2.docker(
      'run',
      '-d',
      '--name',
      'edge',
      '--restart',
      'always',
      '--network',
      'back',
      ...webServer('edge'),
    );
    const client = (await h1.engine('ps', '-q', '--filter', 'name=client')).stdout.trim();
    const fetched = async () =>
      (await h1.engine('exec', client, 'timeout', '2', 'wget', '-qO-', 'edge')).stdout === 'edge\n';
    const macAddress = async () =>
      (await h2.engine('exec', 'edge', 'cat', '/sys/class/net/eth0/address')).stdout;
    await waitFor('the container to answer', boundMs, fetched);
    const before = await macAddress();
    await h2.powerOff();
    await h2.powerOn();
    await h2.startShoald();
    await answers(h2);
    assert.equal(await macAddress(), before);
    await waitFor('the container to answer again', 10_000, fetched);
  });

  it('all bridges of the cluster are removed from a host that leaves', async () => {
    await h2.engine('rm', '-f', 'edge');
    await h2.shoal('swarm', 'leave');
    assert.doesNotMatch(await on(h2, 'ip -o link'), /shoal\d|vx\d/);
  });
});
