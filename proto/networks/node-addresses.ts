/** Determines which nodes can publish a port on a given host address. Pure. */
import { engineBridge } from '../objects/host-networks.ts';
import { runsShoald } from '../objects/node.ts';
import type { ClusterNode } from '../objects/objects.ts';
import { contains, hostOf, parseAddress } from '../syntax/ip-address.ts';
import { rangeOf } from './host-overlap.ts';
import { isLoopback } from './port-addresses.ts';

/** Whether the node is known to have the address. Nodes without overlay networks report only the address from which they connect. */
export function hasAddress({ Status, HostNetworks = [] }: ClusterNode, address: string): boolean {
  if (isLoopback(address) || Status.Addr === address) return true;
  return HostNetworks.some((entry) => {
    if (entry.Kind === 'address') return hostOf(entry.Address) === address;
    // For the engine's bridges, nodes report only the routes and not the addresses.
    const range = engineBridge.test(entry.Device ?? '') && rangeOf(entry);
    return range && contains(range, parseAddress(address)!);
  });
}

/** Whether the node should serve a port that is published on `address`. Undefined means all addresses. */
export function answersOn(node: ClusterNode, address: string | undefined): boolean {
  return address === undefined || (runsShoald(node) && hasAddress(node, address));
}
