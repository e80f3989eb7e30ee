/**
 * Decides which failed port probes are faults, and whether NAT is the cause. Pure. Behind NAT, nodes also use each other's own addresses, and WireGuard
 * needs only one direction to be open.
 */
import {
  candidateAddresses,
  dataPathAddress,
  isBehindNat,
  isPrivateAddress,
  isPublicAddress,
  ownAddresses,
} from '../../proto/networks/nat.ts';
import type { PortPath } from '../../proto/objects/host-checks.ts';
import type { NodeId } from '../../proto/objects/ids.ts';
import type { ClusterNode } from '../../proto/objects/objects.ts';

export interface ProbedPath {
  readonly path: PortPath;
  readonly hasArrived: boolean;
  /** The sender's address in a UDP probe that reached the host, even if its firewall then dropped the probe. */
  readonly source?: string | undefined;
}

export interface PortVerdicts {
  readonly blocked: readonly PortPath[];
  /** The vxlan paths whose packets arrive from an address that the receiver doesn't accept. FromAddress is that address. */
  readonly unknownSources: readonly PortPath[];
  /** The nodes that NAT hides from at least one other node. */
  readonly hidden: ReadonlySet<NodeId>;
}

/** `all` may have several addresses for one port of a node. The first is the node's address in the cluster. */
export function judgePorts(
  nodes: readonly ClusterNode[],
  all: readonly ProbedPath[],
  encryptsAll: boolean,
): PortVerdicts {
  const probed = encryptsAll ? withoutUnusedVxlan(nodes, all) : all;
  const behindNat = new Set(nodes.filter(isBehindNat).map(({ ID }) => ID));
  const known = new Map(nodes.map((node) => [node.ID, candidateAddresses(node)]));
  const isUnknown = ({ path, source }: ProbedPath) =>
    source !== undefined && !known.get(path.From)?.includes(source);
  const own = new Map(nodes.map((node) => [node.ID, ownAddresses(node)]));
  const rewritten = probed.filter((one) => isUnknown(one) && !own.get(one.path.From)?.includes(one.source!));
  const translated = new Set([...behindNat, ...rewritten.map(({ path }) => path.From)]);
  const isOutOfReach = ({ Address, FromAddress }: PortPath) =>
    isPrivateAddress(Address) && isPublicAddress(FromAddress);

  const ports = [
    ...Map.groupBy(probed, ({ path }) => `${keyOf(path.From, path.To, path.Use)} ${path.Port}`).values(),
  ];
  const closed = ports
    .filter((attempts) => !attempts.some(({ hasArrived }) => hasArrived))
    .map((attempts): PortPath => {
      const dropped = attempts.find(({ source }) => source !== undefined);
      if (dropped) return { ...dropped.path, FromAddress: dropped.source! };
      const { path } = attempts[0]!;
      const isNat = path.Protocol === 'udp' && (translated.has(path.To) || isOutOfReach(path));
      return isNat ? { ...path, IsBehindNat: true } : path;
    });
  const hidden = new Set(closed.filter(({ IsBehindNat }) => IsBehindNat).map(({ To }) => To));
  const closedByPair = Map.groupBy(closed, ({ From, To, Use }) => keyOf(From, To, Use));
  const isExcused = ({ From, To, Use, IsBehindNat }: PortPath): boolean => {
    if (Use !== 'wireguard') return false;
    const back = closedByPair.get(keyOf(To, From, Use)) ?? [];
    // If a firewall closes the other direction, opening that firewall is enough.
    return IsBehindNat ? !back.some((path) => path.IsBehindNat) : behindNat.has(To) && back.length === 0;
  };
  const blocked = closed
    .filter((path) => !isExcused(path))
    .map((path): PortPath => {
      const isNat = path.Use === 'cluster' && (hidden.has(path.To) || isOutOfReach(path));
      return isNat ? { ...path, IsBehindNat: true } : path;
    });
  const unknownSources = ports.flatMap((attempts) => {
    const [first, ...others] = attempts.filter(({ hasArrived }) => hasArrived);
    const isRefused = first?.path.Use === 'vxlan' && [first, ...others].every(isUnknown);
    return isRefused ? [{ ...first.path, FromAddress: first.source! }] : [];
  });
  return { blocked, unknownSources, hidden };
}

/**
 * With encryption, the vxlan port carries only address probes. Two nodes need them if WireGuard's packets arrive only at their private addresses. If none
 * arrive, they are assumed to need them only behind the same router.
 */
function withoutUnusedVxlan(nodes: readonly ClusterNode[], probed: readonly ProbedPath[]): ProbedPath[] {
  const usual = new Map(nodes.map((node) => [node.ID, dataPathAddress(node)]));
  const pairOf = ({ path }: ProbedPath) => [path.From, path.To].sort().join(' ');
  const arrivals = Map.groupBy(
    probed.filter(({ path, hasArrived }) => path.Use === 'wireguard' && hasArrived),
    pairOf,
  );
  const needsProbes = (one: ProbedPath) =>
    arrivals.get(pairOf(one))?.every(({ path }) => path.Address !== usual.get(path.To)) ??
    usual.get(one.path.From) === usual.get(one.path.To);
  return probed.filter((one) => one.path.Use !== 'vxlan' || needsProbes(one));
}

function keyOf(from: NodeId, to: NodeId, use: PortPath['Use']): string {
  return `${from} ${to} ${use}`;
}
