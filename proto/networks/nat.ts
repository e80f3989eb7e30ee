/** Tells from a node's reported addresses whether it is behind NAT, and which addresses are public. Pure. */

import { dataPathLabel } from '../objects/node-labels.ts';
import type { ClusterNode } from '../objects/objects.ts';
import {
  contains,
  formatAddress,
  hostOf,
  parseAddress,
  parseSubnet,
  parseUnmapped,
} from '../syntax/ip-address.ts';
import { isLoopback } from './port-addresses.ts';

type AddressedNode = Pick<ClusterNode, 'Description' | 'Status' | 'HostNetworks'>;

const maxCandidates = 4;

/** The ranges that the internet doesn't route. They include 100.64.0.0/10, which carriers and Tailscale use. */
const privateRanges = [
  ...['0.0.0.0/8', '10.0.0.0/8', '100.64.0.0/10', '127.0.0.0/8', '169.254.0.0/16', '172.16.0.0/12'],
  ...['192.168.0.0/16', '198.18.0.0/15', '224.0.0.0/3', '::/127', 'fc00::/7', 'fe80::/10', 'ff00::/8'],
].map((range) => parseSubnet(range)!);

/** Whether `text` is an IP address outside of the private ranges. The ranges for documentation count as public, and host names don't. */
export function isPublicAddress(text: string): boolean {
  const address = parseUnmapped(text);
  return address !== undefined && !privateRanges.some((range) => contains(range, address));
}

/** Whether `text` is an IP address that only hosts on the same network can reach. Loopback addresses don't count. */
export function isPrivateAddress(text: string): boolean {
  return parseUnmapped(text) !== undefined && !isPublicAddress(text) && !isLoopback(text);
}

/** Returns the addresses of the node's host, without those of the engine's and Shoal's interfaces. Stock engines report none. */
export function ownAddresses({ HostNetworks = [] }: AddressedNode): string[] {
  return HostNetworks.flatMap(({ Kind, Address }) => (Kind === 'address' ? [hostOf(Address)] : []));
}

/** Returns the address to which other nodes send the traffic of networks. They write it into commands for root, so a label that is not an IP address is ignored. */
export function dataPathAddress({ Description, Status }: AddressedNode): string {
  const label = Description.Engine.Labels?.[dataPathLabel];
  const reported = label && parseUnmapped(label);
  return reported ? formatAddress(reported) : Status.Addr;
}

/**
 * Returns the addresses at which other nodes try to reach the node, and from which they accept its packets. The further candidates are private, so that
 * unencrypted traffic never moves to a public address. `--data-path-addr` leaves no choice.
 */
export function candidateAddresses(node: AddressedNode): string[] {
  const usual = dataPathAddress(node);
  const isFixed = parseAddress(usual)?.family !== 4 || node.Description.Engine.Labels[dataPathLabel];
  const others = ownAddresses(node).filter((one) => parseAddress(one)?.family === 4 && !isPublicAddress(one));
  return [...new Set([usual, ...(isFixed ? [] : others)])].slice(0, maxCandidates);
}

/** Whether the node's host lacks the address that other nodes use for it. False if the node reports no addresses. */
export function isBehindNat(node: AddressedNode): boolean {
  const own = ownAddresses(node);
  const address = dataPathAddress(node);
  // A node that reaches its own manager through loopback is recorded with that address.
  return (
    own.length > 0 && parseUnmapped(address) !== undefined && !isLoopback(address) && !own.includes(address)
  );
}
