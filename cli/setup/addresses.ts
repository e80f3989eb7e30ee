/** Chooses the addresses of new nodes. In: the hosts' addresses, and the connections that succeeded between them. Pure. */
import { isPrivateAddress } from '../../proto/networks/nat.ts';
import { nodeName } from '../../proto/objects/node.ts';
import { splitHostPort } from '../../proto/syntax/host-port.ts';
import { contains, hostOf, parseAddress, parseSubnet } from '../../proto/syntax/ip-address.ts';
import { clusterPort, type Facts, type HostFacts, isHealthy, isMember, nodeOf, versionOf } from './facts.ts';

/** A test connection between two hosts, which are given by their names. */
export interface Probe {
  readonly from: string;
  readonly to: string;
  readonly address: string;
  readonly port: number;
  /** Whether the target is a manager. Other targets have to listen for the test. */
  readonly isManager: boolean;
}

const localRanges = ['127.0.0.0/8', '169.254.0.0/16', '::1/128', 'fe80::/10'];

export function isIn(subnets: readonly string[], text: string): boolean {
  const address = parseAddress(text);
  return subnets.some((one) => {
    const subnet = parseSubnet(one);
    return subnet && address && contains(subnet, address);
  });
}

export function ownAddresses({ networks }: HostFacts): string[] {
  return networks.map(hostOf);
}

/** Whether traffic to this address of the host leaves private networks: the address is public, or NAT translates it. */
export function isOuter(host: HostFacts, address: string): boolean {
  return !isPrivateAddress(address) || !ownAddresses(host).includes(address);
}

/** The addresses at which others may reach the host: first the address that ssh used, then public addresses, then private ones. */
export function candidatesOf(host: HostFacts): string[] {
  const own = ownAddresses(host);
  const named = [host.swarm?.NodeAddr, host.sshAddress].flatMap((address) => address || []);
  const all = new Set([...named, ...own.filter((address) => isOuter(host, address)), ...own]);
  return [...all].filter((address) => !isIn(localRanges, address));
}

/** Whether the connections to `targets` can be tested. A host that prevents the test has a fault. */
export function canProbe({ hosts }: Facts, targets = hosts): boolean {
  const canListen = (host: HostFacts) => isMember(host) || !host.usedPorts.includes(`${clusterPort}/tcp`);
  return hosts.every(({ has }) => has.includes('perl')) && targets.every(canListen);
}

/** Returns the connections to test: between each new host and all other hosts, and from new hosts to all managers. */
export function probesOf({ hosts, cluster }: Facts): Probe[] {
  const managers = (cluster?.nodes ?? []).flatMap((node) => {
    if (node.ManagerStatus?.Reachability !== 'reachable') return [];
    const { host: address, port } = splitHostPort(node.ManagerStatus.Addr);
    const to = hosts.find((host) => nodeOf(host, cluster) === node)?.name ?? nodeName(node);
    return { to, address, port, isManager: true };
  });
  return hosts.flatMap((from) => {
    const others = hosts
      .filter((to) => (to !== from || hosts.length === 1) && !to.swarm?.ControlAvailable)
      .filter((to) => !isMember(from) || !isMember(to))
      .flatMap((to) =>
        candidatesOf(to).map((address) => ({ to: to.name, address, port: clusterPort, isManager: false })),
      );
    return [...others, ...(isMember(from) ? [] : managers)].map((target) => ({ from: from.name, ...target }));
  });
}

/** Returns the connections that show which workers can become managers, if the cluster has too few managers. */
export function promotionProbes({ hosts, cluster }: Facts, wanted: number): Probe[] {
  const managers = cluster?.nodes.filter(({ Spec }) => Spec.Role === 'manager') ?? [];
  if (managers.length === 0 || managers.length >= wanted) return [];
  return hosts.flatMap((to) => {
    const node = nodeOf(to, cluster);
    if (node?.Spec.Role !== 'worker' || !isHealthy(node) || versionOf(node) !== versionOf(managers[0]!))
      return [];
    const target = { to: to.name, address: to.swarm!.NodeAddr, port: clusterPort, isManager: false };
    return hosts.filter((from) => from !== to).map(({ name }) => ({ from: name, ...target }));
  });
}

export function promotableOf(probes: readonly Probe[], answered: readonly Probe[]): string[] {
  const failing = probes.filter((probe) => !answered.includes(probe)).map(({ to }) => to);
  return [...new Set(probes.map(({ to }) => to))].filter((name) => !failing.includes(name));
}

export class Reach {
  readonly #probes: readonly Probe[];
  readonly #answered: readonly Probe[];

  constructor(facts: Facts, answered: readonly Probe[]) {
    this.#probes = probesOf(facts);
    this.#answered = answered;
  }

  /** The hosts that tried to reach `to` and failed, at `address` or by default at all of its addresses. */
  failing(to: string, address?: string): string[] {
    const sources = new Set(this.#probes.filter((probe) => probe.to === to).map(({ from }) => from));
    const answered = this.#answered.filter(
      (one) => one.to === to && one.address === (address ?? one.address),
    );
    return [...sources].filter((from) => !answered.some((one) => one.from === from));
  }

  get managers(): Probe[] {
    const probes = this.#probes.filter(({ isManager }) => isManager);
    return [...new Map(probes.map((probe) => [probe.to, probe])).values()];
  }
}

/** Returns the address of each new host that all other hosts reach. Private addresses are used if all hosts have one that works. */
export function chooseAddresses({ hosts }: Facts, reach: Reach): Map<HostFacts, string | undefined> {
  const working = (host: HostFacts) =>
    candidatesOf(host).filter((address) => reach.failing(host.name, address).length === 0);
  const inner = (host: HostFacts) => working(host).find((address) => !isOuter(host, address));
  // Later hosts will more likely reach a single host at the address that ssh used.
  const isPrivate =
    hosts.length > 1 &&
    hosts.every((host) => (isMember(host) ? !isOuter(host, host.swarm?.NodeAddr ?? '') : inner(host)));
  const added = hosts.filter((host) => !isMember(host));
  return new Map(added.map((host) => [host, isPrivate ? inner(host) : working(host)[0]]));
}
