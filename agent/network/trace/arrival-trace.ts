/**
 * Traces a connection on the node of the target task. Pure. In: the source node, the task's address and port, this node's desired
 * and actual state, and the /proc files of the task's network namespace. Out: a description of each step, up to the first step
 * that fails.
 */
import { digitsOf, isIpv6 } from '../../../proto/syntax/ip-address.ts';
import { listeners } from '../../engine/socket-table.ts';
import { bridgeName } from '../desired-state.ts';
import { memberSetName } from '../nftables/member-rules.ts';
import { inetTable } from '../nftables/nft-objects.ts';
import { decodePublicKeys } from '../overlay/wireguard.ts';
import { brokenStep, passingStep, type Step, stepToPeer, type TraceContext } from './task-trace.ts';

export interface Arrival {
  readonly fromNodeId: string;
  readonly networkId: string;
  /** The task's address. */
  readonly address: string;
  readonly port: number;
  readonly protocol: 'tcp' | 'udp';
  /** The /proc/PID/net files of the task's first process, by name. Undefined when they can't be read. */
  readonly files: ReadonlyMap<string, string> | undefined;
}

/** The files of /proc/PID/net that list listeners and addresses. */
export const networkFiles = ['tcp', 'tcp6', 'udp', 'udp6', 'fib_trie', 'if_inet6'] as const;

const loopback = /^(0100007F|0B00007F|0{24}01000000)$/;

export function arrivalAt(arrival: Arrival, context: TraceContext): Step[] {
  const step = arrivalStep(arrival, context);
  return step.breaks ? [step] : [step, listenerStep(arrival)];
}

function arrivalStep({ fromNodeId, networkId }: Arrival, context: TraceContext): Step {
  const { desired, actual, options } = context;
  const network = desired.networks.find(({ id }) => id === networkId);
  if (network === undefined)
    return brokenStep('this node has not received the network from the managers yet');
  const bridge = bridgeName(network);
  if (!actual.bridges.has(bridge))
    return brokenStep(`the bridge ${bridge} of network ${network.name} is missing`);
  if (fromNodeId === options.nodeId) return passingStep(`on bridge ${bridge} of network ${network.name}`);
  // Replies take the same path back, so the connection fails if that path is broken.
  const back = stepToPeer(network, fromNodeId, context);
  if (back.breaks) return back;
  const peer = network.peers.find(({ nodeId }) => nodeId === fromNodeId);
  const underlay = peer?.underlay ?? '';
  const host = `${peer?.hostname} (${underlay})`;
  const peers = actual.ruleset.get(inetTable)?.collections.get(memberSetName(network, underlay));
  const isKnown = network.isEncrypted
    ? decodePublicKeys(peer?.wireguardPublicKey ?? '').some(({ key }) =>
        [...actual.tunnels.values()].some((one) => one.peers.has(key)),
      )
    : peers?.elements.has(underlay) === true;
  if (!isKnown)
    return brokenStep(`packets from ${host} are dropped: that host is not a known peer of this node`);
  const tunnel = network.isEncrypted ? ' through WireGuard' : '';
  return passingStep(`comes in from ${host} to bridge ${bridge}${tunnel}`);
}

/** Returns the step that says whether a program in the task accepts the connection. */
function listenerStep({ address, port, protocol, files }: Arrival): Step {
  if (files === undefined) return passingStep('cannot check whether a program is listening there');
  if (!hasAddress(files, address))
    return brokenStep(`the task’s container does not have the address ${address}`);
  const all = listeners(files, protocol);
  const portName = `port ${port}/${protocol}`;
  if (all.some((one) => one.port === port && accepts(one.address, address))) {
    return passingStep(`a program of the task listens on ${portName}`);
  }
  if (all.some((one) => one.port === port && loopback.test(one.address))) {
    return brokenStep(`a program of the task listens on ${portName} on 127.0.0.1 only`);
  }
  const others = new Set(
    all.filter(({ address: own }) => accepts(own, address)).map((one) => `${one.port}/${protocol}`),
  );
  const instead = others.size === 0 ? '' : `; it listens on ${[...others].sort().join(', ')}`;
  return brokenStep(`no program of the task listens on ${portName}${instead}`);
}

/** Whether a socket bound to `own` accepts connections to `address`. */
function accepts(own: string, address: string): boolean {
  if (/^0+$/.test(own)) return true;
  const wanted = asProcWrites(address);
  return own === wanted || (own.length > 8 && own === `0000000000000000FFFF0000${wanted}`);
}

function asProcWrites(address: string): string {
  const groups = digitsOf(address).toUpperCase().match(/.{8}/g) ?? [];
  return groups.map((group) => (group.match(/../g) ?? []).reverse().join('')).join('');
}

function hasAddress(files: ReadonlyMap<string, string>, address: string): boolean {
  if (!isIpv6(address))
    return new RegExp(`\\|-- ${address.replaceAll('.', '\\.')}$`, 'm').test(files.get('fib_trie') ?? '');
  return (files.get('if_inet6') ?? '').split('\n').some((line) => line.startsWith(`${digitsOf(address)} `));
}
