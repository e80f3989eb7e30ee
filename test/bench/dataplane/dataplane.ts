/**
 * Measures the data plane between two hosts, which are network namespaces without an engine. Throughput and latency through a
 * virtual address and a published port are compared with a direct connection (the limit is nine tenths of its result) and with
 * docker-proxy. The bench also measures how long it takes to program 1,000 services of 10 endpoints each, and to change one
 * service. Swarm's ingress needs IPVS, and is reported as not measured on kernels without IPVS. DNS lookups and encryption are measured
 * in labs with real engines (dns-lookups.ts, encrypted.ts).
 */
import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import { existsSync } from 'node:fs';
import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { DataPlane } from '../../../agent/network/data-plane.ts';
import { bridgeName } from '../../../agent/network/desired-state.ts';
import { DnsServer } from '../../../agent/network/dns/dns-server.ts';
import { Kernel } from '../../../agent/network/kernel/kernel.ts';
import { difference } from '../../../agent/network/trace/task-trace.ts';
import { realClock } from '../../../cli/runtime.ts';
import type { EndpointsUpdate } from '../../../proto/generated/shoal/v1/EndpointsUpdate.ts';
import { silentLog } from '../../../proto/runtime/runtime.ts';
import { macAddressOf } from '../../../proto/syntax/ip-address.ts';
import { NetworkNamespace } from '../../agent/network/network-namespace.ts';
import { labMissing, waitClosely } from '../../lab/lab.ts';
import { type Bench, type BenchOptions, sized } from '../bench-options.ts';
import type { Metric } from '../report.ts';
import { dnsLookups } from './dns-lookups.ts';
import { encryptedPaths } from './encrypted.ts';
import { type StreamResult, streamProgram } from './stream.ts';

const defaultRuns = 11;
const askMs = sized(700, 100);
const boundMs = 60_000;
const serverPort = 80;
const publishedPort = 18_080;
const proxyPort = 18_081;
const proxies = ['/usr/bin/docker-proxy', '/usr/sbin/docker-proxy', '/usr/libexec/docker/docker-proxy'];
/** The client's address on a link to the first host, and that host's address there. */
const outside = { client: '198.51.100.2', host: '198.51.100.1' };
/** The first two bytes of each network's addresses. */
const prefixes = { net: '10.60', ingress: '10.59' } as const;
const vxlanIds = { net: 1, ingress: 2 } as const;
type NetworkName = keyof typeof prefixes;
type HostNumber = 1 | 2;

const underlayOf = (host: HostNumber) => `192.0.2.${host}`;
const gatewayOf = (network: NetworkName, host: HostNumber) => `${prefixes[network]}.255.${host}`;

export const dataplane: Bench = {
  name: 'dataplane',
  description:
    'throughput through virtual address, published port and WireGuard; 1,000 services programmed; DNS look-ups',
  missing: () => {
    if (process.getuid?.() !== 0) return 'network namespaces need root';
    return proxies.some((path) => existsSync(path)) ? labMissing() : 'there is no docker-proxy';
  },
  run: async (options) => {
    if (!existsSync('/proc/net/ip_vs')) {
      options.progress('the kernel has no IPVS (or it is not loaded): Swarm’s ingress is not measured');
    }
    return [
      ...(await traffic(options)),
      ...(await programming(options)),
      await dnsLookups(options),
      ...(await encryptedPaths(options)),
    ];
  },
};

/** A network namespace with the processes that the bench starts in it. */
class Namespace {
  readonly kernel: Kernel;
  readonly #namespace: NetworkNamespace;
  readonly #started: ChildProcess[] = [];

  private constructor(namespace: NetworkNamespace) {
    this.#namespace = namespace;
    this.kernel = new Kernel({ prefix: namespace.enter });
  }

  get pid(): number {
    return this.#namespace.pid;
  }

  static async make(): Promise<Namespace> {
    const made = new Namespace(await NetworkNamespace.start());
    await made.kernel.ip(['link set lo up']);
    return made;
  }

  start(...command: string[]): ChildProcess {
    const [program = '', ...rest] = [...this.#namespace.enter, ...command];
    // docker-proxy signals on the fourth file descriptor that it is listening.
    const child = spawn(program, rest, { stdio: ['ignore', 'pipe', 'inherit', 'pipe'] });
    this.#started.push(child);
    return child;
  }

  async end(): Promise<void> {
    for (const child of this.#started) child.kill('SIGKILL');
    await this.#namespace.end();
  }
}

/** The gateways are in the namespaces, where this process can't listen. */
class UnboundDns extends DnsServer {
  override listen = async () => [];
}

/** A data plane in a namespace. It creates the bridges that an engine would create. */
class Plane {
  readonly plane: DataPlane;
  #revision = 0;
  #confirmed = '';
  readonly #folder: string;

  private constructor({ kernel }: Namespace, nodeId: string, local: string, folder: string) {
    this.#folder = folder;
    this.plane = new DataPlane({
      kernel,
      networks: {
        ensureOverlay: async (network) => {
          const [bridge, gateway = ''] = [bridgeName(network), network.gateways[0]];
          const creation = ['link', 'add', bridge, 'address', macAddressOf(gateway), 'type', 'bridge'];
          await kernel.run('ip', creation).catch(() => '');
          await kernel.ip([`address replace ${gateway} dev ${bridge}`, `link set ${bridge} up`]);
          return bridge;
        },
        pruneOverlays: async () => new Set(Object.values(vxlanIds).map((vxlanId) => bridgeName({ vxlanId }))),
      },
      dns: new UnboundDns({ clock: realClock, log: silentLog }),
      clock: realClock,
      log: silentLog,
      folder,
      nodeId: () => nodeId,
      local,
    });
    this.plane.connect((report) => {
      this.#confirmed = report.revision ?? '';
    });
  }

  static async start(namespace: Namespace, nodeId: string, local: string): Promise<Plane> {
    const one = new Plane(namespace, nodeId, local, await mkdtemp(join(tmpdir(), 'shoal-bench-plane-')));
    await one.plane.start();
    return one;
  }

  /** Returns how many milliseconds it takes until the update's rules are in the kernel. */
  async follow(update: EndpointsUpdate): Promise<number> {
    this.#revision += 1;
    const revision = String(this.#revision);
    const began = performance.now();
    this.plane.follow({ ...update, revision });
    while (this.#confirmed !== revision) {
      if (performance.now() - began > boundMs) throw new Error('the data plane does not confirm');
      await new Promise((resolve) => setImmediate(resolve));
    }
    return performance.now() - began;
  }

  /**
   * Waits until the kernel is fully programmed. An empty plan is not enough: rules are confirmed before the bridge is created, and the plan has no steps
   * for a missing bridge.
   */
  async settled(): Promise<void> {
    await waitClosely('the bridge to exist and the plan to be done', boundMs, async () => {
      const context = await this.plane.look();
      const hasBridges = context.desired.networks.every((one) => context.actual.bridges.has(bridgeName(one)));
      return hasBridges && difference(context).length === 0;
    });
  }

  async end(): Promise<void> {
    await this.plane.leave();
    await rm(this.#folder, { recursive: true, force: true });
  }
}

function networksOf(host: HostNumber): NonNullable<EndpointsUpdate['networks']> {
  const other = host === 1 ? 2 : 1;
  return (['net', 'ingress'] as const).map((id) => ({
    id,
    name: id,
    vxlan_id: vxlanIds[id],
    subnets: [`${prefixes[id]}.0.0/16`],
    gateways: [`${gatewayOf(id, host)}/16`],
    mtu: 1450,
    ingress: id === 'ingress',
    keeps_tasks_apart: id === 'ingress',
    peers: [
      {
        node_id: underlayOf(other),
        underlay: underlayOf(other),
        gateways: [gatewayOf(id, other)],
        returns_replies: id === 'ingress',
      },
    ],
  }));
}

/** Gives a container's namespace an interface on a network. `last` is the last byte of its address. */
async function attach(host: Namespace, inside: Namespace, network: NetworkName, last: number): Promise<void> {
  await host.kernel.ip([
    `link add veth-${network} mtu 1450 type veth peer name ${network} mtu 1450 netns ${inside.pid}`,
    `link set veth-${network} master ${bridgeName({ vxlanId: vxlanIds[network] })} up`,
  ]);
  await inside.kernel.ip([
    `address add ${prefixes[network]}.0.${last}/16 dev ${network}`,
    `link set ${network} up`,
  ]);
}

async function traffic({ runs = defaultRuns, progress }: BenchOptions): Promise<Metric[]> {
  const spaces = [
    await Namespace.make(),
    await Namespace.make(),
    await Namespace.make(),
    await Namespace.make(),
  ];
  const [near, far, client, server] = spaces as [Namespace, Namespace, Namespace, Namespace];
  const planes: Plane[] = [];
  try {
    await near.kernel.ip([
      `link add eth0 type veth peer name eth0 netns ${far.pid}`,
      'address add 192.0.2.1/24 dev eth0',
      'link set eth0 up',
    ]);
    await far.kernel.ip(['address add 192.0.2.2/24 dev eth0', 'link set eth0 up']);
    planes.push(
      await Plane.start(near, '192.0.2.1', '192.0.2.1'),
      await Plane.start(far, '192.0.2.2', '192.0.2.2'),
    );
    const service = {
      id: 'web',
      name: 'web',
      networks: [{ network_id: 'net', virtual_addresses: ['10.60.0.2'] }],
      ports: [{ protocol: 'tcp', target_port: serverPort, published_port: publishedPort }],
      endpoints: [
        { task_id: 't1', node_id: '192.0.2.2', addresses: { net: '10.60.0.20', ingress: '10.59.0.20' } },
      ],
    };
    for (const host of [1, 2] as const) {
      await planes[host - 1]!.follow({ complete: true, networks: networksOf(host), services: [service] });
      await planes[host - 1]!.settled();
    }
    await attach(near, client, 'net', 10);
    await attach(far, server, 'net', 20);
    await attach(far, server, 'ingress', 20);
    await server.kernel.ip([`route add default via ${gatewayOf('ingress', 2)}`]);
    await near.kernel.ip([
      `link add outside type veth peer name outside netns ${client.pid}`,
      `address add ${outside.host}/24 dev outside`,
      'link set outside up',
    ]);
    await client.kernel.ip([`address add ${outside.client}/24 dev outside`, 'link set outside up']);
    await once(server.start(process.execPath, streamProgram, 'serve', String(serverPort)).stdout!, 'data');
    const proxy = proxies.find((path) => existsSync(path))!;
    near.start(
      ...[proxy, '-proto', 'tcp', '-host-ip', '0.0.0.0', '-host-port', String(proxyPort)],
      ...['-container-ip', '10.59.0.20', '-container-port', String(serverPort)],
    );
    const paths = {
      direct: ['10.60.0.20', serverPort],
      vip: ['10.60.0.2', serverPort],
      mesh: [outside.host, publishedPort],
      proxy: [outside.host, proxyPort],
    } as const;
    const found: Record<keyof typeof paths, StreamResult[]> = { direct: [], vip: [], mesh: [], proxy: [] };
    for (let run = 0; run < runs; run += 1) {
      for (const [path, [address, port]] of Object.entries(paths)) {
        const result = await measureFrom(client, address, port);
        found[path as keyof typeof paths].push(result);
        progress(`${path}: ${JSON.stringify(result)}`);
      }
    }
    const tracked = await far.kernel.run('conntrack', ['-L', '-s', outside.client]);
    if (tracked === '') throw new Error('the published port has not kept the client’s address');
    return comparisons(found);
  } finally {
    for (const plane of planes) await plane.end();
    for (const space of spaces) await space.end();
  }
}

async function measureFrom(client: Namespace, address: string, port: number): Promise<StreamResult> {
  const child = client.start(process.execPath, streamProgram, 'ask', address, String(port), String(askMs));
  let output = '';
  child.stdout?.on('data', (data: Buffer) => {
    output += data.toString();
  });
  await once(child, 'close');
  return JSON.parse(output) as StreamResult;
}

function comparisons(found: Record<'direct' | 'vip' | 'mesh' | 'proxy', StreamResult[]>): Metric[] {
  const metrics: Metric[] = [];
  for (const path of ['vip', 'mesh'] as const) {
    for (const [against, least] of [['direct', 0.9] as const, ['proxy', 1] as const]) {
      for (const [measure, unit] of [
        ['connectionsPerSecond', '1/s'],
        ['megabytesPerSecond', 'MB/s'],
        ['roundTripUs', 'µs'],
      ] as const) {
        metrics.push({
          name: `${path}-against-${against}-${measure}`,
          unit,
          ours: found[path].map((one) => one[measure]),
          peer: found[against].map((one) => one[measure]),
          limit:
            measure === 'roundTripUs'
              ? { kind: 'ratio', atMost: 1 / least }
              : { kind: 'ratio-least', atLeast: least },
        });
      }
    }
  }
  return metrics;
}

const many = sized({ services: 1_000, endpoints: 10 }, { services: 30, endpoints: 10 });
const programmedMs = 3_000;
const changedMs = 150;

async function programming({ runs = defaultRuns, progress }: BenchOptions): Promise<Metric[]> {
  const whole: number[] = [];
  const changes: number[] = [];
  for (let run = 0; run < runs; run += 1) {
    const space = await Namespace.make();
    const plane = await Plane.start(space, '192.0.2.1', '192.0.2.1');
    try {
      await plane.settled();
      const services = Array.from({ length: many.services }, (_, at) => serviceAt(at, many.endpoints));
      whole.push(await plane.follow({ complete: true, networks: networksOf(1), services }));
      await plane.settled();
      for (let change = 0; change < 5; change += 1) {
        changes.push(await plane.follow({ services: [serviceAt(change * 7, many.endpoints - 1)] }));
      }
      progress(
        `programmed in ${whole.at(-1)?.toFixed(0)} ms, changes ${changes
          .slice(-5)
          .map((ms) => ms.toFixed(0))
          .join(' ')} ms`,
      );
    } finally {
      await plane.end();
      await space.end();
    }
  }
  return [
    {
      name: 'services-programmed',
      unit: 'ms',
      ours: whole,
      peer: [],
      limit: { kind: 'worst', atMost: programmedMs },
    },
    {
      name: 'change-among-them',
      unit: 'ms',
      ours: changes,
      peer: [],
      limit: { kind: 'worst', atMost: changedMs },
    },
  ];
}

function serviceAt(at: number, endpoints: number): NonNullable<EndpointsUpdate['services']>[number] {
  const [high, low] = [at >> 8, at & 255];
  return {
    id: `service${at}`,
    name: `service-${at}`,
    networks: [{ network_id: 'net', virtual_addresses: [`10.61.${high}.${low}`] }],
    endpoints: Array.from({ length: endpoints }, (_, slot) => ({
      task_id: `task${at}-${slot}`,
      name: `service-${at}.${slot}`,
      node_id: `192.0.2.${1 + (slot % 5)}`,
      slot,
      addresses: { net: `10.${64 + high}.${low}.${slot + 10}` },
    })),
  };
}
