/**
 * Creates the bridge of the ingress network before the engine does. On a node without tasks no container uses that
 * network, so `docker network prune` removes it from the engine. But an engine keeps a bridge that it did not create,
 * with its addresses, and published ports need nothing else from it.
 */
import { isIpv6, macAddressOf } from '../../../proto/syntax/ip-address.ts';
import { bridgeName, type DesiredNetwork } from '../desired-state.ts';
import type { Kernel } from '../kernel/kernel.ts';

/** Resolves with whether it created the bridge. If it could not, the engine uses the existing one or creates its own. */
export async function createIngressBridge(kernel: Kernel, network: DesiredNetwork): Promise<boolean> {
  const name = bridgeName(network);
  const gateway = network.gateways.find((one) => !isIpv6(one));
  if (gateway === undefined) return false;
  // Without an address of its own, a bridge changes it whenever a port with a lower one is added.
  const options = ['address', macAddressOf(gateway), 'mtu', String(network.mtu)];
  try {
    await kernel.run('ip', ['link', 'add', name, ...options, 'type', 'bridge']);
  } catch {
    return false;
  }
  // As on the engine's own bridges, containers must not be able to give the host routes.
  const routerAdvertisements = await kernel.settings([`net/ipv6/conf/${name}/accept_ra`]);
  await kernel.set(new Map([...routerAdvertisements.keys()].map((path) => [path, '0'])));
  return true;
}
