/** Tests joins and `shoal doctor` behind NAT. h1 and h2 are behind 1:1 NAT, and h3 and h4 are behind two home routers. */
import assert from 'node:assert/strict';
import type { Finding } from '../../../cli/diagnosis/finding.ts';
import { isReady, nodesSeenBy } from '../cluster.ts';
import { Lab, type LabHost, labMissing, waitFor } from '../lab.ts';
import { create, nodeNamed, runInContainer, swarmOf, waitForRunning, webServer } from '../requests.ts';
import { type HomeRouter, Topology } from './topology.ts';

const patienceMs = 60_000;

describe('lab: joins and doctor behind NAT', () => {
  let lab: Lab;
  let topology: Topology;
  let h1: LabHost;
  let h2: LabHost;
  let h3: LabHost;
  let h4: LabHost;
  let routerOfH3: HomeRouter;

  before(async function () {
    if (labMissing()) return this.skip();
    lab = await Lab.up(4, 'shoal-nat-joins', { LAB_NET: '203.0.113' });
    [h1, h2, h3, h4] = lab.hosts as [LabHost, LabHost, LabHost, LabHost];
    topology = new Topology(lab);
    await topology.cloud(h1, h2);
    routerOfH3 = await topology.home(h3);
    await topology.home(h4);
    await Promise.all(lab.hosts.map((host) => host.startShoald({ choosesAddresses: true })));
  });

  after(() => lab?.down());

  async function join(host: LabHost, role: string, flags: string[] = [], address = h1.address) {
    const token = (await h1.shoal('swarm', 'join-token', '-q', role)).stdout.trim();
    return host.shoal('swarm', 'join', '--token', token, ...flags, address);
  }

  /** Returns the message of a command that must fail. */
  const refusal = (command: Promise<unknown>) =>
    command.then(
      () => assert.fail('the command succeeded'),
      ({ stderr }: { stderr: string }) => stderr,
    );

  async function restart(host: LabHost, ...flags: string[]): Promise<void> {
    await host.killShoald('SIGTERM');
    await host.startShoald({ choosesAddresses: true, flags });
  }

  async function assertMembers(...members: LabHost[]): Promise<void> {
    const names = (await nodesSeenBy(h1)).map(({ Description }) => Description.Hostname);
    assert.deepEqual(
      names.sort(),
      members.map(({ name }) => name),
    );
    for (const host of lab.hosts.filter((one) => !members.includes(one)))
      assert.equal((await swarmOf(host)).LocalNodeState, 'inactive');
  }

  const votesAtPublicAddress = (host: LabHost) =>
    waitFor(`${host.name} to vote at its public address`, patienceMs, async () => {
      const node = await nodeNamed(host, host.name);
      const { Addr, Reachability } = node.ManagerStatus ?? {};
      return isReady(node) && Addr === `${host.address}:2377` && Reachability === 'reachable';
    });

  async function removeH2(): Promise<void> {
    await h1.shoal('node', 'demote', 'h2');
    await waitFor('h2 to be a worker', patienceMs, async () => !(await swarmOf(h2)).ControlAvailable);
    await h2.shoal('swarm', 'leave');
    await h1.shoal('node', 'rm', '--force', 'h2');
  }

  /** Returns the faults that doctor finds, apart from the number of managers. */
  async function faults(): Promise<Finding[]> {
    const { stdout } = await h1
      .shoal('doctor', '--format', 'json')
      .catch((error: { stdout: string }) => error);
    const findings = JSON.parse(stdout) as Finding[];
    return findings.filter(({ note, kind }) => !note && kind !== 'configuration');
  }

  async function onlyFault(expected: RegExp): Promise<Finding> {
    const found = await faults();
    const text = found.map(({ where, what, remedy }) => `${where}: ${what}\n${remedy}`).join('\n');
    assert.equal(found.length, 1, text);
    assert.match(text, expected);
    return found[0]!;
  }

  async function tasksReachEachOther(...hosts: LabHost[]): Promise<void> {
    await waitFor('the tasks to reach each other', patienceMs, async () => {
      const tasks = await waitForRunning(h1, 'web', (await nodesSeenBy(h1)).length);
      for (const from of hosts) {
        const { ID } = await nodeNamed(h1, from.name);
        const id = tasks.find(({ NodeID }) => NodeID === ID)!.Status.ContainerStatus!.ContainerID;
        for (const to of hosts.filter((one) => one !== from))
          await runInContainer(from, id, 'timeout', '2', 'wget', '-qO-', `http://web.${to.name}/`);
      }
      return true;
    });
  }

  it('refuses joins while the first manager advertises its private address, and the remedy works', async () => {
    assert.match((await h1.shoal('swarm', 'init')).stderr, /advertises the private address 192\.168\.1\.11/);
    const [throughPublic, throughPrivate] = await Promise.all([
      refusal(join(h2, 'worker')),
      refusal(join(h3, 'worker', [], topology.ownAddress(h1))),
    ]);
    assert.match(throughPrivate, /allow 2377\/tcp .* is a private address: .* public address/);
    assert.match(
      throughPublic,
      /not the leader at its advertised address 192\.168\.1\.11:2377 .* behind NAT/,
    );
    await assertMembers(h1);
    await restart(h1, '--advertise-addr', /"advertise-addr" to "(.*?)"/.exec(throughPublic)![1]!);
    await votesAtPublicAddress(h1);
  });

  it('refuses a manager behind a home router or with a wrong address, and leaves no node', async () => {
    const [atHome, misaddressed] = await Promise.all([
      refusal(join(h3, 'manager')),
      refusal(join(h2, 'manager', ['--advertise-addr', topology.ownAddress(h2)])),
    ]);
    assert.match(atHome, /behind NAT: the managers see it as 203\.0\.113\.99.*join-token worker/);
    await assertMembers(h1);
    await join(h2, 'manager', /Join again with (\S+) (\S+)/.exec(misaddressed)!.slice(1));
    await votesAtPublicAddress(h2);
    await removeH2();
  });

  it('lets a manager behind 1:1 NAT join at its public address once its port is open, and keeps that address', async () => {
    const rule = ['INPUT', '-p', 'tcp', '--dport', '2377', '-j', 'REJECT'];
    await h2.exec('iptables', '-I', ...rule);
    assert.match(
      await refusal(join(h2, 'manager')),
      /203\.0\.113\.12:2377 \(connection refused\).*allow 2377\/tcp/,
    );
    await h2.exec('iptables', '-D', ...rule);
    await assertMembers(h1);
    await join(h2, 'manager');
    await votesAtPublicAddress(h2);
    await restart(h2);
    await votesAtPublicAddress(h2);
    await removeH2();
  });

  it('notes unencrypted traffic between public addresses, and exits with 0', async () => {
    await join(h2, 'worker');
    const { stdout } = await h1.shoal('doctor');
    assert.match(
      stdout,
      /^nothing found .*\nnote: cluster: .* not encrypted\n.*shoal swarm update --encrypt\n$/,
    );
  });

  it('warns a worker behind a home router, and promotes only the worker behind 1:1 NAT', async () => {
    assert.match((await join(h3, 'worker')).stderr, /behind NAT.*4789\/udp.*shoal swarm update --encrypt/);
    const [refused] = await Promise.all([
      refusal(h1.docker('node', 'promote', 'h3')),
      h1.shoal('node', 'promote', 'h2'),
    ]);
    assert.match(refused, /node h3 can't become a manager: .*behind NAT/);
    assert.equal((await nodeNamed(h1, 'h3')).Spec.Role, 'worker');
    await votesAtPublicAddress(h2);
  });

  it('names NAT for a worker behind a home router, and a firewall only when packets reach the host', async () => {
    const { remedy } = await onlyFault(/^h3: it is behind NAT.*\n.*--encrypt\nor forward 4789\/udp to h3/);
    assert.doesNotMatch(remedy, /iptables/);

    await topology.forward(routerOfH3, h3, '4789/udp');
    const rule = ['INPUT', '-p', 'udp', '--dport', '4789', '-j', 'DROP'];
    await h3.exec('iptables', '-I', ...rule);
    const { advice } = await onlyFault(/^h3: 4789\/udp .* can’t be reached from h\d, h\d/);
    await h3.exec('sh', '-ec', advice[0]!.Command!);
    await h1.shoal('network', 'create', '-d', 'overlay', 'app');
    await create(
      h1,
      'web',
      '--mode',
      'global',
      '--network',
      'app',
      '--stop-grace-period',
      '0s',
      ...webServer(),
    );
    await tasksReachEachOther(h1, h3);
    assert.deepEqual(await faults(), []);
    await h3.exec('iptables', '-D', ...rule);
  });

  it('refuses to encrypt while a firewall closes a port of WireGuard, and the remedy works', async () => {
    const rule = ['INPUT', '-p', 'udp', '--dport', '51841', '-j', 'DROP'];
    await h1.exec('iptables', '-I', ...rule);
    const message = await refusal(h1.shoal('swarm', 'update', '--encrypt'));
    assert.match(message, /until these ports are open:\nh1: 51841\/udp /);
    assert.doesNotMatch((await h1.shoal('info')).stdout, /encrypted/);
    await h1.exec('sh', '-ec', /on h1: (iptables .*)/.exec(message)![1]!);
    assert.match((await h2.shoal('swarm', 'update', '--encrypt', '--dry-run')).stdout, /Nothing was changed/);
    await h1.exec('iptables', '-D', ...rule);
  });

  it('names packets from an unknown address, and finds nothing after encryption, even with 4789/udp closed', async () => {
    await topology.sendUdpFrom(h2, 60);
    const { advice } = await onlyFault(/^h2: it is known as 203\.0\.113\.12, .* from 203\.0\.113\.60/);
    await h1.shoal(...advice[0]!.Command!.split(' ').slice(1));
    await h1.exec('iptables', '-I', 'INPUT', '-i', 'eth0', '-p', 'udp', '--dport', '4789', '-j', 'DROP');
    await tasksReachEachOther(h1, h2, h3);
    assert.deepEqual(await faults(), []);
  });

  it('names two nodes behind different routers, until one router forwards WireGuard’s ports', async () => {
    assert.equal((await join(h4, 'worker')).stderr, '');
    await tasksReachEachOther(h1, h4);
    await onlyFault(/^h3: it and h4 are behind NAT.*\nforward 51840 and 51841\/udp to h3.*\n.*VPN/);
    await topology.forward(routerOfH3, h3, '51840/udp', '51841/udp');
    await tasksReachEachOther(h3, h4);
    assert.deepEqual(await faults(), []);
  });
});
