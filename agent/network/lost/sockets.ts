/** Chooses the TCP sockets that lead to lost addresses. Pure. In: the listings of `ss` and `conntrack`. Out: filters for `ss`. */

import { joinHostPort, splitHostPort } from '../../../proto/syntax/host-port.ts';
import { formatAddress, parseUnmapped } from '../../../proto/syntax/ip-address.ts';
import type { Side } from '../proxy/proxy-protocol.ts';

/** The kernel limits a filter's size. */
const conditionsPerFilter = 100;

/** A connection as its client's socket names it. */
export interface Flow {
  readonly client: Side;
  /** The virtual address or the published port. */
  readonly server: Side;
  /** The address of the task that our rules chose. */
  readonly task: string;
}

/** Gives all spellings of an address the same text, including the form ::ffff:10.57.1.5 of sockets that serve both families. */
export function normalAddress(text: string): string {
  const address = parseUnmapped(text);
  return address ? formatAddress(address) : text;
}

/** Reads `conntrack -L -p tcp`. Connections without an answer are left out, because their next attempt goes to another task. */
export function forwardedFlows(listing: string): Flow[] {
  const pattern = /(\w+) src=(\S+) dst=(\S+) sport=(\d+) dport=(\d+) .*?src=(\S+)/g;
  return [...listing.matchAll(pattern)].flatMap(([, state, from, to, fromPort, toPort, task]) => {
    if (state === 'SYN_SENT' || to === task) return [];
    const client = { address: normalAddress(from!), port: Number(fromPort) };
    const server = { address: normalAddress(to!), port: Number(toPort) };
    return [{ client, server, task: normalAddress(task!) }];
  });
}

/** A connection that another node has forwarded to a task of this node, as the task's socket names it. */
export interface EnteredFlow {
  readonly local: Side;
  readonly peer: Side;
  /** The conntrack zone of the node of entry. */
  readonly zone: number;
}

/** Reads `conntrack -L -p tcp`. The reply direction counts, because the kernel changes a client's port that is in use through another node. */
export function enteredFlows(listing: string): EnteredFlow[] {
  const pattern = / zone-orig=(\d+) .*?src=(\S+) dst=(\S+) sport=(\d+) dport=(\d+)/g;
  return [...listing.matchAll(pattern)].map(([, zone, task, client, taskPort, clientPort]) => ({
    local: { address: normalAddress(task!), port: Number(taskPort) },
    peer: { address: normalAddress(client!), port: Number(clientPort) },
    zone: Number(zone),
  }));
}

export interface Doomed {
  readonly addresses: ReadonlySet<string>;
  /** The flows that were forwarded to one of the addresses. */
  readonly flows: readonly Flow[];
  /** The flows that have entered through the node with one of the addresses. */
  readonly entered?: readonly EnteredFlow[];
  /** The namespace's own addresses on cluster networks. A socket with another local address is on another network, which may have the same subnet. */
  readonly locals: ReadonlySet<string>;
}

/** Returns the filters that match the doomed sockets in `listing`, which is the output of `ss -Htn` in one network namespace. */
export function socketFilters(listing: string, { addresses, flows, entered = [], locals }: Doomed): string[] {
  const forwarded = new Set([
    ...flows.map(({ client, server }) => conditionOf(client, server)),
    ...entered.map(({ local, peer }) => conditionOf(local, peer)),
  ]);
  const conditions = new Set<string>();
  for (const [, state, unsent, ...sides] of listing.matchAll(/^(\S+) +\d+ +(\d+) +(\S+) +(\S+)/gm)) {
    // The peer has closed this connection, and the program may still have to read its last data.
    if (state === 'CLOSE-WAIT' && unsent === '0') continue;
    const [local, peer] = sides.map(sideOf) as [Side, Side];
    if ((addresses.has(peer.address) && locals.has(local.address)) || forwarded.has(conditionOf(local, peer)))
      conditions.add(conditionOf(local, peer));
  }
  const all = [...conditions];
  return Array.from({ length: Math.ceil(all.length / conditionsPerFilter) }, (_, index) =>
    all.slice(index * conditionsPerFilter, (index + 1) * conditionsPerFilter).join(' or '),
  );
}

function sideOf(text: string): Side {
  // A socket that is bound to an interface is listed as ADDRESS%INTERFACE:PORT.
  const { host, port } = splitHostPort(text.replace(/%[^:]*/, ''));
  return { address: normalAddress(host), port };
}

function conditionOf(local: Side, peer: Side): string {
  return `( src ${joinHostPort(local.address, local.port)} and dst ${joinHostPort(peer.address, peer.port)} )`;
}
