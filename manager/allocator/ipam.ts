/**
 * Allocates subnets and vxlan ids for networks. Subnets come from the network's spec or the cluster's pools. Each
 * IPv4 subnet gets a vxlan id; ids ascend and are not reused, because a host may still have the interface of a
 * removed network.
 */
import { defaultPool, preferredRange } from '../../proto/networks/default-pool.ts';
import { ingressVxlanId } from '../../proto/objects/host-networks.ts';
import {
  type Cluster,
  type Driver,
  type IPAMConfig,
  type Network,
  vxlanIdListOption,
} from '../../proto/objects/objects.ts';
import {
  formatAddress,
  formatSubnet,
  lastOf,
  overlaps,
  parseSubnet,
  type Subnet,
  sizeOf,
  subnetsOf,
} from '../../proto/syntax/ip-address.ts';
import { hasClusterAddresses } from '../model/networks/network-attachment.ts';
import type { ClaimsView } from '../model/view.ts';

const defaultSubnetSize = 24;
/** Each service with a port or a route takes two addresses of the ingress network, so a /24 would be full at 125 services. */
export const ingressSubnetSize = 20;
const defaultPoolStart = parseSubnet(preferredRange)!.base;
const firstVxlanId = ingressVxlanId + 1;
const lastVxlanId = 2 ** 24 - 1;
/** Prefix length of a network's IPv6 subnet. A cluster's own /48 prefix in fd00::/8 (RFC 4193) holds 2^16 such subnets. */
const localPrefixBits = 64;

type Pools = Pick<Cluster, 'ID' | 'DefaultAddrPool' | 'SubnetSize' | 'Private'>;

/**
 * Returns a network's complete IPAM options, with a gateway for each subnet, or undefined when no subnet is free. If the spec
 * omits a subnet, a subnet that doesn't overlap `taken` is chosen: IPv4 from the cluster's pools, IPv6 from the cluster's own
 * prefix.
 */
export function allocateSubnets(
  network: Network,
  cluster: Pools | undefined,
  taken: readonly Subnet[],
  sizes?: readonly number[],
): Network['IPAMOptions'] | undefined {
  const requested = network.Spec.IPAMOptions;
  const Driver = requested?.Driver?.Name ? requested.Driver : { Name: 'default' };
  const configs = (requested?.Configs ?? []).filter((config) => config.Subnet);
  const subnets = subnetsOf(configs);
  if (!subnets.some(({ family }) => family === 4)) {
    const subnet = freeSubnet(cluster, taken, network.Spec.Ingress === true, sizes);
    if (!subnet) return undefined;
    configs.unshift({ Subnet: formatSubnet(subnet) });
  }
  if (network.Spec.IPv6Enabled && !subnets.some(({ family }) => family === 6)) {
    const subnet = freeLocalSubnet(cluster, taken);
    if (!subnet) return undefined;
    configs.push({ Subnet: formatSubnet(subnet) });
  }
  return { Driver, Configs: configs.map(withGateway) };
}

/** Adds the default gateway to a config that has none: the first address of the subnet or of its range. */
function withGateway(config: IPAMConfig): IPAMConfig {
  const subnet = parseSubnet(config.Subnet ?? '');
  if (config.Gateway || !subnet || sizeOf(subnet) < 4n) return config;
  const range = config.IPRange ? parseSubnet(config.IPRange) : undefined;
  const value = range && range.base > subnet.base ? range.base : subnet.base + 1n;
  return { ...config, Gateway: formatAddress({ family: subnet.family, value }) };
}

/** Whether a network has all its allocations: subnets with gateways and vxlan ids, if it needs them. */
export function isAllocated(network: Network): boolean {
  if (!hasClusterAddresses(network)) return true;
  return hasSubnets(network) && vxlanIdsOf(network).length === vxlanIdCount(network.IPAMOptions.Configs);
}

/** Whether a network has a subnet with a gateway for each of its address families. */
export function hasSubnets(network: Network): boolean {
  const { Configs } = network.IPAMOptions;
  const subnets = subnetsOf(Configs);
  return (
    subnets.some(({ family }) => family === 4) &&
    (!network.Spec.IPv6Enabled || subnets.some(({ family }) => family === 6)) &&
    Configs.every((config) => withGateway(config) === config)
  );
}

export function vxlanIdsOf(network: Network): number[] {
  const list = network.DriverState?.Options?.[vxlanIdListOption];
  return list ? list.split(',').map(Number) : [];
}

function vxlanIdCount(configs: readonly IPAMConfig[]): number {
  return subnetsOf(configs).filter(({ family }) => family === 4).length;
}

/**
 * Returns the driver's options and a vxlan id for each IPv4 subnet in `configs`, or undefined when no id is free. `assigned`
 * lists ids that are in use but not stored yet.
 */
export function allocateDriverState(
  network: Network,
  configs: readonly IPAMConfig[],
  claims: Pick<ClaimsView, 'holderOfVxlanId' | 'lastVxlanId'>,
  assigned: Set<number>,
): Driver | undefined {
  const isFree = (id: number) => claims.holderOfVxlanId(id) === undefined && !assigned.has(id);
  const ids = vxlanIdsOf(network).slice(0, vxlanIdCount(configs));
  let next = Math.max(firstVxlanId, claims.lastVxlanId + 1, ...[...assigned].map((id) => id + 1));
  while (ids.length < vxlanIdCount(configs)) {
    const isFirst = network.Spec.Ingress === true && ids.length === 0 && isFree(ingressVxlanId);
    const id = isFirst ? ingressVxlanId : next <= lastVxlanId ? next++ : lowestFree(isFree);
    if (id === undefined) return undefined;
    assigned.add(id);
    ids.push(id);
  }
  const { Name, Options } = network.Spec.DriverConfiguration;
  return { Name, Options: { ...Options, [vxlanIdListOption]: ids.join(',') } };
}

/** Finds a vxlan id to reuse. This is needed only after eleven million networks have been created. */
function lowestFree(isFree: (id: number) => boolean): number | undefined {
  for (let id = firstVxlanId; id <= lastVxlanId; id += 1) if (isFree(id)) return id;
  return undefined;
}

function freeSubnet(
  cluster: Pools | undefined,
  taken: readonly Subnet[],
  isIngress: boolean,
  sizes?: readonly number[],
): Subnet | undefined {
  const pools = cluster?.DefaultAddrPool?.length ? cluster.DefaultAddrPool : [defaultPool];
  const prefixBits = cluster?.SubnetSize || defaultSubnetSize;
  const isDefault = pools.join() === defaultPool && !cluster?.Private.IsAddrPoolGiven;
  // In a pool that the user has given, as at a takeover, networks with fixed subnets may expect the addresses after the first /24.
  const isLarge = isIngress && isDefault && prefixBits === defaultSubnetSize;
  for (const pool of subnetsOf(pools.map((Subnet) => ({ Subnet })))) {
    if (pool.family !== 4) continue;
    for (const bits of sizes ?? (isLarge ? [ingressSubnetSize, prefixBits] : [prefixBits])) {
      const preferred = isDefault ? firstFree(pool, bits, taken, defaultPoolStart) : undefined;
      const found = preferred ?? firstFree(pool, bits, taken);
      if (found) return found;
    }
  }
  return undefined;
}

function freeLocalSubnet(cluster: Pools | undefined, taken: readonly Subnet[]): Subnet | undefined {
  const globalId = hashOf(cluster?.ID ?? '') & 0xff_ffff_ffffn;
  const pool: Subnet = { family: 6, base: (0xfdn << 120n) | (globalId << 80n), prefixBits: 48 };
  return firstFree(pool, localPrefixBits, taken);
}

/** A 64-bit hash (FNV-1a). It is not secret and only has to differ between clusters. */
function hashOf(text: string): bigint {
  let hash = 0xcbf29ce484222325n;
  for (const letter of text) {
    hash = BigInt.asUintN(64, (hash ^ BigInt(letter.codePointAt(0)!)) * 0x100000001b3n);
  }
  return hash;
}

/** Returns the first subnet of the given size in `pool` that starts at or after `from` and doesn't overlap `taken`. */
function firstFree(
  pool: Subnet,
  prefixBits: number,
  taken: readonly Subnet[],
  from = pool.base,
): Subnet | undefined {
  if (pool.prefixBits > prefixBits) return undefined;
  const { family } = pool;
  const size = sizeOf({ family, prefixBits });
  const sorted = taken
    .filter((other) => other.family === family)
    .sort((a, b) => (a.base < b.base ? -1 : a.base > b.base ? 1 : 0));
  let base = ((from + size - 1n) / size) * size;
  for (const other of sorted) {
    if (!overlaps({ family, base, prefixBits }, other)) continue;
    base = ((lastOf(other) + size) / size) * size;
  }
  return base + size - 1n <= lastOf(pool) ? { family, base, prefixBits } : undefined;
}
