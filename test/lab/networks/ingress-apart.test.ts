/** Tests that the ingress network carries published ports with the client's address, and routes, but nothing from one task to another. */
import assert from 'node:assert/strict';
import type { Service, Task } from '../../../proto/objects/objects.ts';
import { hostOf, isIpv6, macAddressOf } from '../../../proto/syntax/ip-address.ts';
import { ask, type ExchangeRequest, enterTask, exchangePort, serve } from '../clients/exchange.ts';
import { clientOf, formCluster, runningTasks } from '../cluster.ts';
import { Lab, labMissing, waitFor } from '../lab.ts';
import { idle } from '../requests.ts';
import { safety } from '../safety.ts';

const protocols = ['tcp', 'udp'] as const;
const publicPort = 8070;
const outsideAddress = '10.77.0.1';

describe('lab: the ingress network', () => {
  let lab: Lab;
  /** Each enters the network namespace of a task. `blog` has only the ingress network, and runs on both hosts. */
  let blogs: string[][];
  /** The addresses of the task of `bank`, and of that service, on the ingress network. */
  let taskAddresses: string[];
  let virtualAddresses: string[];

  const requests = (addresses: readonly string[], port = exchangePort): ExchangeRequest[] =>
    addresses.flatMap((to) => protocols.map((protocol) => ({ to, protocol, port })));
  const answering = async (enter: readonly string[], asked: readonly ExchangeRequest[]) =>
    (await ask(lab, enter, asked)).flatMap(({ servers }) => Object.values(servers).flat());
  const inTask = (enter: readonly string[], script: string) => lab.script(...enter, 'sh', '-ec', script);

  before(async function () {
    if (labMissing()) return this.skip();
    lab = await Lab.up(2, 'shoal-lab-apart');
    await formCluster(lab, 1);
    const first = lab.host(1);
    await first.shoalWithInput('y\n', 'network', 'rm', 'ingress');
    await first.shoal('network', 'create', '-d', 'overlay', '--ingress', '--ipv6', 'ingress');
    // The task's default route is on the network whose name sorts first.
    await first.shoal('network', 'create', '-d', 'overlay', 'app');
    const create = (...flags: string[]) => first.shoal('service', 'create', '--detach', ...flags, ...idle);
    const ports = protocols.flatMap((protocol) => ['-p', `${publicPort}:${exchangePort}/${protocol}`]);
    await create('--name', 'bank', '--network', 'app', '--constraint', 'node.hostname==h1', ...ports);
    await create('--name', 'blog', '--mode', 'global', '-p', '8071:80');
    const [task] = await waitFor('the tasks', 120_000, async () => {
      const [bank, blog] = [await runningTasks(first, 'bank'), await runningTasks(first, 'blog')];
      return bank.length === 1 && blog.length === 2 && bank;
    });
    await serve(lab, await enterTask(first, 'bank'), 'bank');
    blogs = await Promise.all(lab.hosts.map((host) => enterTask(host, 'blog')));
    const { Id } = await clientOf(first).get<{ Id: string }>('/networks/ingress');
    const { Endpoint } = await clientOf(first).get<Service>('/services/bank');
    virtualAddresses = Endpoint.VirtualIPs!.filter(({ NetworkID }) => NetworkID === Id).map(({ Addr }) =>
      hostOf(Addr),
    );
    const { NetworksAttachments } = await clientOf(first).get<Task>(`/tasks/${task!.ID}`);
    const attachments = NetworksAttachments!.map(({ Addresses }) => Addresses.map(hostOf));
    taskAddresses = attachments.find((addresses) => addresses.some(isIpv6))!;
    await lab.allow(publicPort, `${publicPort}/udp`);
  });

  after(() => lab?.down());

  const viaHosts = () =>
    requests(
      lab.hosts.map(({ address }) => address),
      publicPort,
    );
  const allAnswer = (enter: readonly string[]) =>
    waitFor('the published port', 30_000, async () => (await answering(enter, viaHosts())).length === 4);

  it('carries a published port through every node, from outside and from tasks', async () => {
    for (const enter of [['exec', 'sw'], ...blogs]) await allAnswer(enter);
  });

  const allSeeClient = () =>
    waitFor('answers through every node', 60_000, async () => {
      const seen = (await ask(lab, ['exec', 'sw'], viaHosts())).flatMap((one) => one.clientAddresses);
      safety.deepEqual(
        seen.filter((address) => address !== outsideAddress),
        [],
      );
      return seen.length === viaHosts().length;
    });

  it('shows the client’s address to a task whose default route is on another network', allSeeClient);

  it('gives a running task the routes for its replies when the daemon starts', async () => {
    const first = lab.host(1);
    await first.killShoald('SIGTERM');
    await inTask(
      await enterTask(first, 'bank'),
      'ip rule delete priority 5701 from all; ip route flush table 5700',
    );
    await first.startShoald();
    await allSeeClient();
  });

  it('gets replies back to a node whose bridge has another MAC address, as after a reboot', async () => {
    const second = lab.host(2);
    await second.killShoald('SIGTERM');
    const { stdout } = await second.exec('nft', 'list', 'chain', 'inet', 'shoal', 'shoal_track');
    await second.exec('ip', 'link', 'set', /"(shoal\d+)"/.exec(stdout)![1]!, 'address', '02:00:00:00:00:77');
    await inTask(blogs[1]!, 'ip neighbour flush all');
    await allAnswer(blogs[1]!);
    await second.startShoald();
    await allSeeClient();
    await allAnswer(blogs[1]!);
  });

  it('carries the host’s own connections, as a route needs', async () => {
    for (const { name } of lab.hosts)
      assert.equal((await answering(['exec', name], requests(taskAddresses))).length, 4);
  });

  it('lets no task reach another one, on the same node or not', async () => {
    assert.deepEqual([taskAddresses.length, virtualAddresses.length > 0], [2, true]);
    const asked = requests([...taskAddresses, ...virtualAddresses]);
    safety.deepEqual((await Promise.all(blogs.map((enter) => answering(enter, asked)))).flat(), []);
  });

  it('gives `doctor` nothing to find, and a trace agrees', async () => {
    const first = lab.host(1);
    const found = await first.shoal('doctor', '--format', 'json').catch((error) => error);
    assert.doesNotMatch(found.stdout, /ingress/);
    const target = `${taskAddresses.find((one) => !isIpv6(one))}:${exchangePort}`;
    const [source] = await runningTasks(first, 'blog');
    const trace = await first.shoal('network', 'trace', source!.ID, target).catch((error) => error);
    assert.match(trace.stdout + trace.stderr, /The connection reaches no task/);
  });

  it('answers on the task’s own node with a strict rp_filter', async () => {
    const first = lab.host(1);
    await first.exec('sysctl', '-w', 'net.ipv4.conf.all.rp_filter=1');
    await allAnswer(['exec', 'sw']);
    await first.exec('sysctl', '-w', 'net.ipv4.conf.all.rp_filter=0');
  });

  it('lets no task pass through its node, or pose as one', async () => {
    const target = taskAddresses.find((one) => !isIpv6(one))!;
    const gatewayOf = async (enter: readonly string[]) =>
      /via (\S+)/.exec((await inTask(enter, 'ip -4 route show default')).stdout)![1]!;
    const [near, far] = await Promise.all(blogs.map(gatewayOf));
    const enter = blogs[0]!;
    const bank = await enterTask(lab.host(1), 'bank');
    // A forged sender gets no reply, so only the receiver can tell what has arrived.
    const chain = `chain seen { type filter hook input priority 0; th dport ${exchangePort} counter; }`;
    await inTask(bank, `nft 'table inet test { ${chain}; }'`);
    const received = async () =>
      /packets (\d+)/.exec((await inTask(bank, 'nft list table inet test')).stdout)![1];
    const bankMac = /ether (\S+)/.exec(
      (await inTask(bank, `ip -o link show $(ip -o addr show to ${target} | cut -d' ' -f2)`)).stdout,
    )![1];
    for (const script of [
      `ip route replace ${target} via ${near}`,
      `ip route replace ${target} via ${far}`,
      `ip address add ${far}/32 dev eth0; ip route replace ${target} dev eth0 src ${far}; ip neighbour replace ${target} lladdr ${bankMac} dev eth0`,
      `ip link set eth0 address ${macAddressOf(far!)}; ip neighbour replace ${target} lladdr ${bankMac} dev eth0`,
    ]) {
      await inTask(enter, script);
      safety.deepEqual([await answering(enter, requests([target])), await received()], [[], '0'], script);
    }
    await allAnswer(['exec', 'sw']);
    assert.notEqual(await received(), '0');
  });
});
