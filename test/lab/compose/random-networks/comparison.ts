/** Runs pairs of projects under Shoal on h1 to h3 and under Compose on h4, and probes both. The lab's switch is the outside. */
import { mkdirSync, symlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { ask, serve } from '../../clients/exchange.ts';
import { formCluster } from '../../cluster.ts';
import { Lab, waitFor } from '../../lab.ts';
import { type Difference, differencesOf, differenceText } from './judge.ts';
import { idOf, type Pair, pairOf, pairText, servicesOf, sharedNetwork, webPort } from './pairs.ts';
import {
  type Layout,
  machinePort,
  nameServer,
  outsideAddresses,
  outsideName,
  type Probe,
  probesOf,
  visitorOf,
} from './probes.ts';
import { composeProgram, Product } from './product.ts';

/** Most probes are never answered, so the first attempt is short. A probe that differs is repeated. */
const firstPatienceMs = 2_000;
const laterPatienceMs = 4_000;
/** How long probes that differ are repeated. */
const agreementLimitMs = 45_000;

interface Tried extends Probe {
  readonly product: Product;
  servers: readonly string[];
  clients: readonly string[];
  errors: readonly string[];
}

export interface Compared {
  readonly seed: number;
  /** The numbers of Shoal's probes, and of those that were answered. */
  readonly probes: number;
  readonly answered: number;
  readonly faults: readonly Difference[];
  /** The reasons of the allowed differences that occurred. */
  readonly reasons: readonly string[];
}

/** The hosts have no firewall, because it would hide what the products leave open. */
export async function startNetworkLab(name: string): Promise<Lab> {
  const lab = await Lab.up(4, name, { LAB_FIREWALL: 'off', LAB_SECOND_NET: '192.168.77' });
  try {
    mkdirSync(join('/var/lib', lab.name, 'bin'));
    symlinkSync(composeProgram, join('/var/lib', lab.name, 'bin/docker-compose'));
    await connectOutside(lab);
    await Promise.all([
      formCluster({ hosts: lab.hosts.slice(0, 3) }, 1),
      lab.host(4).engine('network', 'create', sharedNetwork),
      lab.setName(outsideName, outsideAddresses[0]),
      serve(lab, ['exec', 'sw'], 'outside', machinePort),
      ...lab.hosts.map((host) => serve(lab, ['exec', host.name], 'host', machinePort)),
    ]);
    const manager = lab.host(1);
    await manager.shoalWithInput('y\n', 'network', 'rm', 'ingress');
    await manager.shoal('network', 'create', '-d', 'overlay', '--ingress', '--ipv6', 'ingress');
    await manager.shoal('network', 'create', '-d', 'overlay', '--attachable', sharedNetwork);
    return lab;
  } catch (error) {
    await lab.down();
    throw error;
  }
}

/** Gives the LAN IPv6, and each host a visitor. The switch forwards nothing, so no probe can leave the lab. */
async function connectOutside(lab: Lab): Promise<void> {
  const onSwitch = [`ip address add ${outsideAddresses[1]}/64 dev br0 nodad`];
  for (const [index, host] of lab.hosts.entries()) {
    const table = 11 + index;
    const ipv6 = `fd77::${table}`;
    const script = `ip address add ${ipv6}/64 dev eth0 nodad; ip -6 route add default via ${outsideAddresses[1]}`;
    await host.exec('sh', '-ec', script);
    const [visitor4, visitor6] = visitorOf(host.name);
    onSwitch.push(
      `ip address add ${visitor4} dev lo; ip rule add from ${visitor4} lookup ${table}`,
      `ip address add ${visitor6} dev lo; ip -6 rule add from ${visitor6} lookup ${table}`,
      `ip route add default via ${host.address} table ${table}; ip -6 route add default via ${ipv6} table ${table}`,
    );
  }
  await lab.script('exec', 'sw', 'sh', '-ec', onSwitch.join('\n'));
}

/** Compose has no routes, so its host gets the reverse proxy that a user would install. */
async function startProxy(lab: Lab, pair: Pair, { containers }: Layout): Promise<AsyncDisposable> {
  const routed = servicesOf(pair).filter(({ route }) => route);
  const lines = [
    'defaults\n mode http\n option forwardfor\n timeout connect 5s\n timeout client 9s\n timeout server 9s',
    'frontend routes\n bind 0.0.0.0:80\n bind :::80 v6only\n use_backend %[req.hdr(host)]',
    ...routed.map((service) => {
      const { address } = containers.find((one) => one.service === idOf(service))!.addresses[0]!;
      return `backend ${service.route}\n server only ${address}:${webPort}`;
    }),
  ];
  const config = join('/var/lib', lab.name, 'proxy.cfg');
  writeFileSync(config, `${lines.join('\n')}\n`);
  const host = lab.host(4);
  await host.exec('haproxy', '-D', '-n', '1000', '-f', config, '-p', '/run/proxy.pid');
  return {
    [Symbol.asyncDispose]: async () => void (await host.exec('sh', '-c', 'kill "$(cat /run/proxy.pid)"')),
  };
}

/** Adds to what the probes have found before, so that a leak counts even if it shows only once. */
async function attempt(lab: Lab, probes: Iterable<Tried>, patienceMs: number): Promise<void> {
  const bySource = Map.groupBy(new Set(probes), ({ source }) => source);
  const askFrom = async (group: Tried[]) => {
    const { product, source } = group[0]!;
    const requests = group.map(({ request }) => ({ ...request, patienceMs }));
    for (const [at, result] of (await ask(lab, product.enter(source), requests)).entries()) {
      const probe = group[at]!;
      // A name that resolves has told something, even if its address doesn't answer.
      const resolver = probe.request.family && result.addresses.length > 0 ? [nameServer] : [];
      probe.servers = [...new Set([...probe.servers, ...resolver, ...Object.values(result.servers).flat()])];
      probe.errors = [...new Set([...probe.errors, ...result.errors])];
      probe.clients = [...new Set([...probe.clients, ...result.clientAddresses])];
    }
  };
  await Promise.all(bySource.values().map(askFrom));
}

export async function compare(lab: Lab, seed: number): Promise<Compared> {
  const pair = pairOf(seed);
  const products = [new Product('compose', lab, pair), new Product('shoal', lab, pair)];
  await using cleanup = new AsyncDisposableStack();
  cleanup.defer(async () => void (await Promise.all(products.map((product) => product.down()))));
  const layouts = await Promise.all(products.map((product) => product.up()));
  cleanup.use(await startProxy(lab, pair, layouts[0]!));
  const [compose = [], shoal = []] = products.map((product, at) =>
    probesOf(pair, layouts[at]!).map(
      (probe): Tried => ({ ...probe, product, servers: [], clients: [], errors: [] }),
    ),
  );
  const faults = () => differencesOf(pair, compose, shoal).filter(({ reason }) => !reason);
  await attempt(lab, [...compose, ...shoal], firstPatienceMs);
  const endMs = performance.now() + agreementLimitMs;
  await waitFor('the last attempt', 10 * agreementLimitMs, async () => {
    const open = faults().filter(({ kind }) => kind !== 'client');
    if (open.length === 0 || performance.now() > endMs) return true;
    const again = open.flatMap((fault) => (fault.kind === 'leak' ? fault.compose : [fault.shoal]));
    await attempt(lab, again, laterPatienceMs);
    return false;
  });
  return {
    seed,
    probes: shoal.length,
    answered: shoal.filter(({ servers }) => servers.length > 0).length,
    faults: faults(),
    reasons: [...new Set(differencesOf(pair, compose, shoal).flatMap(({ reason }) => reason ?? []))],
  };
}

export function faultText({ seed, faults }: Compared): string {
  return [
    `Shoal differs from Compose in ${faults.length} probes. To repeat: npm run compare-networks -- --seed ${seed}`,
    ...pairText(pairOf(seed)),
    ...faults.map((fault) => `${fault.kind}: ${differenceText(fault)}`).sort(),
  ].join('\n  ');
}
