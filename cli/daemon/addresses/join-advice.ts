/** Explains why a join or a promotion can't work, and what to do. Pure. */
import { isPrivateAddress } from '../../../proto/networks/nat.ts';
import { hostOf, portOf } from '../host-addresses.ts';

/** An address at which the leader has tried to reach this node. `failure` is empty if it succeeded. */
export interface Attempt {
  readonly address: string;
  readonly failure: string;
}

export interface ManagerAttempts {
  readonly advertised: Attempt;
  /** The address from which the managers see this node's connections, with the advertised port. It may equal the advertised address. */
  readonly seen: Attempt;
  /** Whether the user has chosen the advertised address. */
  readonly isGiven: boolean;
  /** Whether this host lacks the seen address. */
  readonly isBehindNat: boolean;
}

export type Occasion = 'join' | 'promotion';

function settingAdvice(address: string): string {
  return `set "advertise-addr" to "${address}" in /etc/shoal/shoald.json and run \`systemctl restart shoald\``;
}

/** Returns the reason why the node can't be a manager. The text follows "… can't become a manager: ". */
export function unreachableManager(attempts: ManagerAttempts, occasion: Occasion): string {
  const { advertised, seen, isGiven, isBehindNat } = attempts;
  const [seenHost, port] = [hostOf(seen.address), portOf(seen.address)];
  const tried = advertised.address === seen.address ? [advertised] : [advertised, seen];
  const failed = tried
    .filter(({ failure }) => failure)
    .map(({ address, failure }) => `${address} (${failure})`);
  const cause = `the leader can't reach it at ${failed.join(' or ')}`;
  const asWorker =
    occasion === 'join'
      ? 'A worker needs no open port: run `shoal swarm join-token worker` on a manager, and the printed command here'
      : 'As a worker it needs no open port';
  if (!seen.failure && isGiven) {
    const remedy =
      occasion === 'join'
        ? `Join again with --advertise-addr ${seen.address}`
        : `On that host, ${settingAdvice(seen.address)}`;
    return `${cause}, but does reach it at ${seen.address}. ${remedy}`;
  }
  if (!seen.failure)
    return `${cause}, and ${withoutLoopback(seen.address)}. Turn on NAT loopback in its router, or connect the hosts with a VPN. ${asWorker}`;
  if (isBehindNat)
    return `${cause}. It is behind NAT: the managers see it as ${seenHost}, which is not an address of its host. On a rented server, allow ${port}/tcp in the firewalls of the host and of the provider. Behind a router, forward ${port}/tcp to the host with NAT loopback, or connect the hosts with a VPN. ${asWorker}`;
  const check =
    isGiven && tried.length > 1 ? `, and check that ${hostOf(advertised.address)} is its address` : '';
  return `${cause}. Allow ${port}/tcp from the other nodes in the firewalls of its host and of your provider${check}, and try again`;
}

/** A manager's own agent connects to the advertised address too. */
export function withoutLoopback(address: string): string {
  return `it can't reach itself at ${address}, so it would count as down whenever it is the leader`;
}

/** `remote` is the address at which a manager has answered this node. */
export function unreachableLeader(
  { address, failure }: Attempt,
  remote: string,
  isSameManager: boolean,
): string {
  const cause = `this node reaches a manager at ${remote}, but not the leader at its advertised address ${address} (${failure}), which all nodes use`;
  const firewall = `allow ${portOf(address)}/tcp from this host in the leader's firewalls`;
  if (isSameManager)
    return `${cause}. If the leader is behind NAT, ${settingAdvice(remote)} there. Otherwise ${firewall}. Then join again`;
  return `${cause}. If that is a private address, the managers must advertise addresses that this host can reach ("advertise-addr" in /etc/shoal/shoald.json). Otherwise ${firewall}`;
}

/** Returns what to check when no manager has answered at `remote`. */
export function silentManagerAdvice(remote: string): string {
  const host = hostOf(remote);
  const checks = `Check that a manager runs at ${remote}, and that the firewalls of its host and of its provider allow ${portOf(remote)}/tcp from this host`;
  return isPrivateAddress(host)
    ? `${checks}. ${host} is a private address: from another network, use the manager's public address`
    : checks;
}

export function plainNetworksWarning(seenHost: string, dataPathPort: number): string {
  return `this node is behind NAT: the managers see it as ${seenHost}. Unless ${dataPathPort}/udp is forwarded to this host, as on most rented servers, its tasks reach other nodes only after \`shoal swarm update --encrypt\` on a manager. \`shoal doctor\` tests the connections`;
}
