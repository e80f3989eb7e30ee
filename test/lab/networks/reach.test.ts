/**
 * Tests the ways to reach a service: over TCP and UDP, IPv4 and IPv6, through published ports of nodes with and without a task,
 * with the client's address, by SRV and PTR records, and from standalone containers on an encrypted network. Also tests traces
 * and long idle connections. overlay-pairs.test.ts tests who can reach a service.
 */
import assert from 'node:assert/strict';
import type { NetworkTrace } from '../../../proto/api/network-trace.ts';
import type { Service, Task } from '../../../proto/objects/objects.ts';
import {
  ask,
  type ExchangeResult,
  enterContainer,
  enterTask,
  exchangePort,
  hold,
  records,
  serve,
} from '../clients/exchange.ts';
import { clientOf, formCluster, runningTasks } from '../cluster.ts';
import { Lab, type LabHost, labMissing, waitFor } from '../lab.ts';
import { idle } from '../requests.ts';
import { safety } from '../safety.ts';

const boundMs = 60_000;
const outside = ['exec', 'sw'];
const protocols = ['tcp', 'udp'] as const;
/** In Docker Swarm, idle connections are lost after 15 minutes. */
const idleSeconds = 1_200;
/** With SHOAL_IDLE_MINUTES=20, connections stay idle for that long. Otherwise the test only reads their timeouts from the kernel. */
const idleMinutes = Number(process.env.SHOAL_IDLE_MINUTES ?? 0);

function ipv6Of(host: number): string {
  return `fd77::${host}`;
}

describe('lab: reaching services', () => {
  let lab: Lab;
  let first: LabHost;
  /** This host has no task of web. */
  let third: LabHost;
  let virtual: { ipv4: string; ipv6: string };

  before(async function () {
    const missing = labMissing();
    if (missing) return this.skip();
    lab = await Lab.up(3, 'shoal-lab-reach');
    [first, third] = [lab.host(1), lab.host(3)];
    await lab.script('exec', 'sw', 'ip', 'address', 'add', `${ipv6Of(100)}/64`, 'dev', 'br0', 'nodad');
    for (const [index, host] of lab.hosts.entries()) {
      await host.exec('ip', 'address', 'add', `${ipv6Of(index + 1)}/64`, 'dev', 'eth0', 'nodad');
    }
    await formCluster(lab, 1);
    // A long heartbeat keeps a node from being marked down while its agent restarts on a busy machine.
    await first.shoal('swarm', 'update', '--dispatcher-heartbeat', '10s');
    await first.dockerWithInput('y\n', 'network', 'rm', 'ingress');
    await waitFor('the ingress network to be gone', boundMs, async () => {
      return !(await first.docker('network', 'ls', '--format', '{{.Name}}')).stdout.includes('ingress');
    });
    await first.shoal('network', 'create', '-d', 'overlay', '--ingress', '--ipv6', 'mesh');
    await first.shoal('network', 'create', '-d', 'overlay', '--ipv6', 'front');
    const secret = ['--opt', 'encrypted', '--attachable', '--ipv6', 'secret'];
    await first.shoal('network', 'create', '-d', 'overlay', ...secret);
    const create = (name: string, ...flags: string[]) =>
      first.shoal('service', 'create', '--detach', '--name', name, ...flags, ...idle);
    await create(
      'web',
      ...['--replicas', '2', '--replicas-max-per-node', '1', '--constraint', 'node.hostname!=h3'],
      ...['--network', 'front', '--network', 'secret'],
      ...['--publish', `8000:${exchangePort}`, '--publish', `8000:${exchangePort}/udp`],
    );
    await create('probe', '--mode', 'global', '--network', 'front');
    for (const [name, count] of [
      ['web', 2],
      ['probe', 3],
    ] as const) {
      await waitFor(`${name} to run`, boundMs * 2, async () => {
        return (await runningTasks(first, name)).length === count;
      });
    }
    for (const host of [lab.host(1), lab.host(2)]) {
      await serve(lab, await enterTask(host, 'web'), host.name);
    }
    virtual = await virtualAddresses('web', 'front');
  });

  after(async () => {
    await lab?.down();
  });

  async function virtualAddresses(service: string, network: string) {
    const client = clientOf(first);
    const { Id } = await client.get<{ Id: string }>(`/networks/${network}`);
    const { Endpoint } = await client.get<Service>(`/services/${service}`);
    const all = (Endpoint.VirtualIPs ?? [])
      .filter(({ NetworkID }) => NetworkID === Id)
      .map(({ Addr }) => Addr.replace(/\/\d+$/, ''));
    return {
      ipv4: all.find((address) => !address.includes(':')) ?? '',
      ipv6: all.find((address) => address.includes(':')) ?? '',
    };
  }

  const namesIn = ({ servers }: ExchangeResult) => Object.values(servers).flat().sort();
  const published = (to: string, protocol: 'tcp' | 'udp', servers = 2) => ({
    to,
    protocol,
    port: 8000,
    servers,
  });
  const addressesOfHosts = () => lab.hosts.flatMap(({ address }, index) => [address, ipv6Of(index + 1)]);

  it('a published TCP or UDP port answers in both IP versions on every node, even a node without a task', async () => {
    const asked = addressesOfHosts().flatMap((to) => protocols.map((protocol) => published(to, protocol)));
    for (const [at, answered] of (await ask(lab, outside, asked)).entries()) {
      assert.deepEqual(namesIn(answered), ['h1', 'h2'], JSON.stringify([asked[at], answered]));
    }
  });

  it('a node reaches its own published port on 127.0.0.1 and on its other addresses', async () => {
    for (const [index, host] of lab.hosts.entries()) {
      const asked = ['127.0.0.1', host.address, ipv6Of(index + 1)].flatMap((to) =>
        protocols.map((protocol) => published(to, protocol)),
      );
      for (const [at, answered] of (await ask(lab, ['exec', host.name], asked)).entries()) {
        const what = `${host.name}: ${JSON.stringify([asked[at], answered])}`;
        assert.deepEqual(namesIn(answered), ['h1', 'h2'], what);
      }
      // The host does not forward connections to ::1. They are refused at once, so a client can use the other address.
      const [itself] = await ask(lab, ['exec', host.name], [published('::1', 'tcp')]);
      safety.deepEqual(namesIn(itself!), [], host.name);
      assert.deepEqual(itself?.errors, ['ECONNREFUSED'], host.name);
    }
  });

  it('a port that is published with an address answers only on that address, as with docker run', async () => {
    const short = (from: number) => [
      `127.0.0.1:${from}:${exchangePort}`,
      `127.0.0.1:${from}:${exchangePort}/udp`,
      `[::1]:${from}:${exchangePort}`,
      `${third.address}:${from + 1}:${exchangePort}`,
      `[${ipv6Of(3)}]:${from + 2}:${exchangePort}`,
    ];
    const inHostMode = (text: string) =>
      text.replace(
        /^(.*):(\d+):(\d+)\/?(\w*)$/,
        (_, address, number, target, protocol) =>
          `mode=host,host_ip=${address},published=${number},target=${target},protocol=${protocol || 'tcp'}`,
      );
    const flags = (ports: string[]) => ports.flatMap((port) => ['-p', port]);
    const create = (name: string, ...more: string[]) =>
      first.shoal('service', 'create', '--detach', '--name', name, ...more, ...idle);
    const random = `127.0.0.1::${exchangePort}`;
    // A container can still publish the routing mesh's port 8111 on another address.
    const beside = `[::1]:8111:${exchangePort}`;
    await Promise.all([
      create('meshed', '--constraint', 'node.hostname==h1', ...flags([...short(8110), random])),
      // Only the third host has the addresses on which these ports are published.
      create('hosted', ...flags(short(8120).map(inHostMode))),
      third.engine('run', '-d', '--name', 'plain', ...flags([...short(8130), beside]), ...idle),
      // Opens the IPv6 ports in the host's firewall, because the engine's own proxy accepts those connections.
      lab.allow(8122, 8132),
    ]);
    await first.docker('service', 'update', '--detach', '--label-add', 'team=db', 'meshed');
    await Promise.all([
      enterTask(first, 'meshed').then((enter) => serve(lab, enter, 'bound')),
      enterTask(third, 'hosted').then((enter) => serve(lab, enter, 'bound')),
      enterContainer(third, 'plain').then((enter) => serve(lab, enter, 'bound')),
    ]);
    const { stdout: listed } = await first.shoal(
      'service',
      'ls',
      '-f',
      'name=meshed',
      '--format',
      '{{.Ports}}',
    );
    const assigned = Number(/^127\.0\.0\.1:8110->7000\/tcp, 127\.0\.0\.1:(3\d{4})->/.exec(listed)?.[1]);
    assert.ok(assigned, listed);
    assert.match((await first.shoal('service', 'ps', 'hosted')).stdout, /\[::1\]:8120->7000\/tcp/);

    /** Returns the destinations that answer, as `ADDRESS +OFFSET/PROTOCOL`, for each of the three base ports. */
    const answering = async (from: string, addresses: string[]) => {
      const asked = [8110, 8120, 8130].flatMap((base) =>
        addresses.flatMap((to) =>
          (
            [
              [0, 'tcp'],
              [0, 'udp'],
              [1, 'tcp'],
              [2, 'tcp'],
            ] as const
          ).map(([offset, protocol]) => ({
            to,
            protocol,
            port: base + offset,
            base,
            name: `${to} +${offset}/${protocol}`,
          })),
        ),
      );
      const answers = await ask(lab, ['exec', from], asked);
      const answered = asked.filter((_, at) => namesIn(answers[at]!).length > 0);
      return [8110, 8120, 8130].map((base) =>
        answered.filter((one) => one.base === base).map(({ name }) => name),
      );
    };
    await waitFor('the mesh to answer', boundMs, async () => {
      const [answer] = await ask(lab, ['exec', third.name], [{ to: '127.0.0.1', port: assigned }]);
      return namesIn(answer!).length > 0;
    });
    const onSwitch = (script: string) => lab.script(...outside, 'sh', '-c', script);
    // Without these settings, the switch itself would drop replies that come from 127.0.0.1.
    await onSwitch('sysctl -w net.ipv4.conf.br0.route_localnet=1 net.ipv4.conf.br0.accept_local=1');
    await onSwitch(`ip route replace table local 127.0.0.1/32 via ${third.address} src 10.77.0.1`);
    const [own, foreign, second] = await Promise.all([
      answering(third.name, ['127.0.0.1', '127.0.0.2', '::1', third.address, ipv6Of(3)]),
      answering('sw', ['127.0.0.1', third.address, ipv6Of(3), first.address, ipv6Of(1)]),
      answering('h2', ['127.0.0.1', '::1', lab.host(2).address]),
    ]).finally(() => onSwitch('ip route delete table local 127.0.0.1/32'));
    const onLoopback = ['127.0.0.1 +0/tcp', '127.0.0.1 +0/udp', '::1 +0/tcp'];
    const onInterface = [`${third.address} +1/tcp`, `${ipv6Of(3)} +2/tcp`];
    const all = [...onLoopback, ...onInterface];
    const found = { own, foreign, second };
    const expected = {
      own: [[...onLoopback, '::1 +1/tcp', ...onInterface], all, all],
      foreign: [onInterface, onInterface, onInterface],
      second: [onLoopback, [], []],
    };
    // An unexpected answer is a breach, but a missing answer may only be late.
    for (const from of ['own', 'foreign', 'second'] as const) {
      const extra = found[from].map((names, at) => names.filter((one) => !expected[from][at]!.includes(one)));
      safety.deepEqual({ [from]: extra }, { [from]: [[], [], []] });
    }
    assert.deepEqual(found, expected);

    const traces = [['h2:8110'], ['--ipv6', 'h2:8110'], ['h3:8111'], ['h2:8111']];
    const traced = await Promise.all(traces.map((words) => trace(...words)));
    assert.deepEqual(
      traced.map(({ Outcome }) => Outcome),
      ['reached', 'reached', 'reached', 'broken'],
      JSON.stringify(traced.map(wordsOf)),
    );
    assert.match(wordsOf(traced[3]!).join(), /on 10\.77\.0\.13: the node does not have this address/);
    await Promise.all([first.shoal('service', 'rm', 'meshed', 'hosted'), third.engine('rm', '-f', 'plain')]);
  });

  it('the virtual address answers TCP and UDP from every node, in both IP versions', async () => {
    const asked = [virtual.ipv4, virtual.ipv6].flatMap((to) =>
      protocols.map((protocol) => ({ to, protocol, servers: 2 })),
    );
    assert.ok(asked.every(({ to }) => to !== ''));
    for (const host of lab.hosts) {
      for (const [at, answered] of (await ask(lab, await enterTask(host, 'probe'), asked)).entries()) {
        const what = `${host.name}: ${JSON.stringify([asked[at], answered])}`;
        assert.deepEqual(namesIn(answered), ['h1', 'h2'], what);
      }
    }
  });

  it('a service’s name resolves only on its own networks, and never on the ingress network', async () => {
    const asked = ['web', 'web.secret', 'web.mesh'].map((to) => ({ to, servers: 0 }));
    const answers = await ask(lab, await enterTask(lab.host(1), 'web'), asked);
    safety.deepEqual(answers[2]!.addresses, []);
    const onSecret = await virtualAddresses('web', 'secret');
    assert.deepEqual(
      answers.map(({ addresses }) => addresses),
      [[virtual.ipv4], [onSecret.ipv4], []],
    );
  });

  it('SRV and PTR records resolve', async () => {
    const probe = await enterTask(first, 'probe');
    const tasks = await runningTasks(first, 'web');
    const nameOf = (slot: number) => `web.${slot}.${tasks.find(({ Slot }) => Slot === slot)?.ID}`;
    const found = (await records(lab, probe, 'SRV', `_${exchangePort}._tcp.web`)) as {
      name: string;
      port: number;
    }[];
    assert.deepEqual(found.map(({ name, port }) => `${name}:${port}`).sort(), [
      `${nameOf(1)}:${exchangePort}`,
      `${nameOf(2)}:${exchangePort}`,
    ]);
    for (const address of [virtual.ipv4, virtual.ipv6]) {
      assert.deepEqual(await records(lab, probe, 'PTR', address), ['web'], address);
    }
    const asked = ([4, 6] as const).map((family) => ({ to: 'web.1', family, servers: 0 }));
    for (const { addresses } of await ask(lab, probe, asked)) {
      const [own] = (await records(lab, probe, 'PTR', addresses[0] ?? '')) as string[];
      assert.equal(own, `${nameOf(1)}.front`, addresses.join());
    }
  });

  it('standalone containers reach a service on an encrypted network, over IPv4 and IPv6', async () => {
    for (const host of [lab.host(2), third]) {
      await host.docker('run', '-d', '--name', `plain-${host.name}`, '--network', 'secret', ...idle);
      await serve(lab, await enterContainer(host, `plain-${host.name}`), `plain@${host.name}`);
    }
    const enter = await enterContainer(third, 'plain-h3');
    const asked = ([4, 6] as const).flatMap((family) =>
      protocols.flatMap((protocol) => [
        { to: 'web', family, protocol, servers: 2 },
        { to: 'plain-h2', family, protocol },
      ]),
    );
    await waitFor('the container to find all of them', boundMs, async () => {
      const answers = await ask(lab, enter, asked);
      const wrong = answers.flatMap((answered, at) => {
        const expected = asked[at]!.to === 'web' ? 'h1,h2' : 'plain@h2';
        return namesIn(answered).join() === expected ? [] : [[asked[at], answered]];
      });
      if (wrong.length > 0) throw new Error(JSON.stringify(wrong));
      return true;
    });
  });

  async function trace(...words: string[]): Promise<NetworkTrace> {
    const ended = await first
      .shoal('network', 'trace', '--format', 'json', ...words)
      .catch((error: { stdout: string }) => error);
    return JSON.parse(ended.stdout) as NetworkTrace;
  }

  const wordsOf = ({ Steps, Ways }: NetworkTrace) =>
    [...Steps, ...Ways.flatMap((way) => [...way.Steps, ...way.Ends.flatMap((end) => end.Steps)])].map(
      ({ Text }) => Text,
    );

  it('`network trace` shows the path from an outside client to a service', async () => {
    for (const host of lab.hosts) {
      for (const flags of [[], ['--ipv6'], ['/udp']]) {
        const isUdp = flags[0] === '/udp';
        const words = isUdp ? [`${host.name}:8000/udp`] : [...flags, `${host.name}:8000`];
        const traced = await trace(...words);
        const what = `${words.join(' ')}: ${JSON.stringify(traced)}`;
        assert.equal(traced.Outcome, 'reached', what);
        assert.deepEqual(traced.Ways[0]?.Ends.map(({ Node }) => Node).sort(), ['h1', 'h2'], what);
      }
    }
    assert.match(wordsOf(await trace('h1:8001')).join(), /^no service publishes port 8001\/tcp$/);
    await third.whileRepeating('nft delete element inet shoal shoal_ports "{ 6 . 8000 }"', async () => {
      await waitFor('the rule to be missed', boundMs, async () => {
        const broken = await trace('h3:8000');
        const last = wordsOf(broken).at(-1) ?? '';
        return broken.Outcome === 'broken' && /^no rule in the kernel forwards port 8000\/tcp$/.test(last);
      });
      await waitFor('a trace that says so, and fails', boundMs, () =>
        first.shoal('network', 'trace', 'h3:8000').then(
          () => false,
          (error: unknown) => /the connection reaches no task/.test(String(error)),
        ),
      );
    });
    await waitFor('the node to heal it', boundMs, async () => (await trace('h3:8000')).Outcome === 'reached');
  });

  for (const [family, client] of [
    ['IPv4', '10.77.0.1'],
    ['IPv6', ipv6Of(100)],
  ] as const) {
    it(`over ${family}, a task sees the client’s address through every node`, async () => {
      const asked = lab.hosts.flatMap(({ address }, index) =>
        protocols.map((protocol) => published(family === 'IPv4' ? address : ipv6Of(index + 1), protocol)),
      );
      const seen = (await ask(lab, outside, asked)).map((one) => [namesIn(one), one.clientAddresses]);
      assert.deepEqual(seen, Array(asked.length).fill([['h1', 'h2'], [client]]));
    });
  }

  it('with shoal.ingress=local, a node serves a port only with its own task', async () => {
    await first.shoal('service', 'update', '--detach', '--label-add', 'shoal.ingress=local', 'web');
    const asked = addressesOfHosts().flatMap((to) =>
      protocols.map((protocol) => ({ ...published(to, protocol, 1), host: to })),
    );
    await waitFor('every node to follow', boundMs, async () => {
      const answers = await ask(lab, outside, asked);
      for (const [at, answered] of answers.entries()) {
        const { host } = asked[at]!;
        const own = lab.hosts.findIndex(({ address }, index) => [address, ipv6Of(index + 1)].includes(host));
        const isServed = own < 2;
        const what = JSON.stringify([asked[at], answered]);
        assert.deepEqual(namesIn(answered), isServed ? [`h${own + 1}`] : [], what);
        assert.deepEqual(
          answered.clientAddresses,
          isServed ? [host.includes(':') ? ipv6Of(100) : '10.77.0.1'] : [],
          what,
        );
      }
      return true;
    });
    assert.match(wordsOf(await trace('h3:8000')).at(-1) ?? '', /no healthy task on this node/);
    await first.shoal('service', 'update', '--detach', '--label-rm', 'shoal.ingress', 'web');
    await waitFor('the third node to answer', boundMs, async () => {
      const [answered] = await ask(lab, outside, [published(third.address, 'tcp')]);
      return namesIn(answered!).join() === 'h1,h2';
    });
  });

  /** Returns the remaining conntrack timeout of each idle connection, in seconds. */
  async function tracked(host: LabHost): Promise<number[]> {
    const established = ['-p', 'tcp', '--state', 'ESTABLISHED'];
    const listings = await Promise.all([
      host.exec('conntrack', '-L', ...established),
      host.exec('conntrack', '-L', '-f', 'ipv6', ...established),
    ]);
    return listings.flatMap(({ stdout }) =>
      stdout
        .split('\n')
        .flatMap((line) => /^tcp +6 (\d+) ESTABLISHED .*? dport=(?:8000|7000) /.exec(line)?.[1] ?? [])
        .map(Number),
    );
  }

  /** Removes the host's neighbour entries, as several minutes without traffic would. */
  async function forgetNeighbours(host: LabHost): Promise<void> {
    await host.exec('sh', '-c', 'ip neigh flush all; ip -6 neigh flush all');
    const vxlans = "for v in $(ip -o link show type vxlan | sed -n 's/^[0-9]*: \\([^:]*\\):.*/\\1/p'); do";
    const forget = `bridge fdb show dev $v | grep -v permanent | while read mac rest; do bridge fdb del $mac dev $v master 2>/dev/null; bridge fdb del $mac dev $v self 2>/dev/null; done; done; true`;
    await host.exec('sh', '-c', `${vxlans} ${forget}`);
  }

  it('only a few connections reach the new version during an update with shoal.rollout.share', async () => {
    const shared = [
      '--label',
      'shoal.rollout.share=10%',
      '--update-parallelism',
      '1',
      '--update-delay',
      '1h',
    ];
    const ofShared = ['--name', 'shared', '--replicas', '2', '--network', 'front', ...shared];
    await first.shoal('service', 'create', '--detach', ...ofShared, '--stop-grace-period', '1s', ...idle);
    await waitFor('shared to run', boundMs, async () => (await runningTasks(first, 'shared')).length === 2);
    const addressesNow = async () => {
      const filters = JSON.stringify({ service: { shared: true }, 'desired-state': { running: true } });
      const tasks = await clientOf(first).get<Task[]>('/tasks', { filters });
      const running = tasks.filter(({ Status }) => Status.State === 'running');
      const all = running.flatMap(({ NetworksAttachments = [] }) => NetworksAttachments);
      return all
        .flatMap(({ Addresses }) => Addresses.map((one) => one.replace(/\/.*/, '')))
        .filter((one) => !one.includes(':'));
    };
    const old = await addressesNow();
    await first.shoal('service', 'update', '--detach', '--env-add', 'VERSION=2', 'shared');
    await waitFor('a tenth for the new version in the rules', boundMs, async () => {
      const now = await addressesNow();
      const [fresh = '', ...more] = now.filter((one) => !old.includes(one));
      const [stays = ''] = now.filter((one) => old.includes(one));
      if (fresh === '' || stays === '' || more.length > 0) return false;
      const map = fresh < stays ? `0 : ${fresh}, 1-9 : ${stays}` : `0-8 : ${stays}, 9 : ${fresh}`;
      const { stdout } = await third.exec('nft', '-nn', 'list', 'table', 'inet', 'shoal');
      if (stdout.includes(`numgen random mod 10 map { ${map} }`)) return true;
      throw new Error(
        `no ${map} in ${stdout
          .split('\n')
          .filter((line) => line.includes('mod 10'))
          .join()}`,
      );
    });
    assert.match(
      wordsOf(await trace('probe.h3', `shared:${exchangePort}`)).join(),
      /2 tasks, chosen by weight/,
    );
    await first.shoal('service', 'rm', 'shared');
  });

  it(`connections through a virtual address or a published port survive ${idleMinutes || 20} idle minutes`, async function () {
    if (idleMinutes > 0) this.timeout(idleMinutes * 120_000);
    const probe = await enterTask(third, 'probe');
    const held = await Promise.all([
      hold(lab, probe, virtual.ipv4),
      hold(lab, probe, virtual.ipv6),
      hold(lab, outside, third.address, 8000),
      hold(lab, outside, ipv6Of(3), 8000),
      hold(lab, outside, first.address, 8000),
    ]);
    const before = await Promise.all(held.map((one) => one.sendLine()));
    if (idleMinutes > 0) {
      const began = performance.now();
      const idleMs = idleMinutes * 60_000;
      await waitFor('the time to pass', idleMs * 2, () => performance.now() - began >= idleMs);
    } else {
      // A connection has a shorter timeout until its last data is acknowledged.
      await waitFor('all connections to be remembered for long enough', boundMs, async () => {
        const left = await Promise.all(lab.hosts.map(tracked));
        assert.ok(left[2]!.length >= 4 && left[0]!.length >= 1, JSON.stringify(left));
        assert.ok(Math.min(...left.flat()) > idleSeconds, JSON.stringify(left));
        return true;
      });
      await Promise.all(lab.hosts.map(forgetNeighbours));
    }
    // While the connections are idle, the agents read and replace their rules many times.
    const another = ['--name', 'another', '--publish', '8100:8100', ...idle];
    await first.shoal('service', 'create', '--detach', ...another);
    await third.killShoald();
    await third.startShoald();
    await waitFor('the rules of the change', boundMs, async () => {
      return (await trace('h3:8100')).Steps.some(({ Text }) => /publishes port 8100/.test(Text));
    });
    const after = await Promise.all(held.map((one) => one.sendLine().catch((error: Error) => error.message)));
    assert.deepEqual(after, before);
    for (const one of held) one.end();
  });
});
