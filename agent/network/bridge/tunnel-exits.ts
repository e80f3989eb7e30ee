/**
 * Builds the commands that keep the guests of a tunnel (proto/options/shared-network.ts) from leaving by a second network. Pure. After a sidecar's crash,
 * the engine disconnects its networks one by one, and meanwhile gives the namespace a default route through the next one. The guests are still running
 * then. Under Compose, a published port adds no second network.
 */
import { hostOf, isIpv6 } from '../../../proto/syntax/ip-address.ts';
import { isTunnel, type WireTask } from '../../message-conversion.ts';

const chain = 'inet shoal_tunnel exits';

/** Returns no commands unless the task is a tunnel on several networks. It is safe to repeat them. */
export function tunnelExitCommands(task: WireTask): string[] {
  const { networks = [] } = task;
  const addresses = networks.flatMap(({ addresses = [] }) => addresses);
  if (!isTunnel(task) || networks.length < 2 || addresses.length === 0) return [];
  const closings = addresses.map((address) => {
    const [routes, ip] = isIpv6(address) ? ['ip -6 route show', 'ip6'] : ['ip route show', 'ip'];
    // Engines before 28 choose the network with the default route themselves, so the routes must tell.
    const isUnused = `${routes} | grep -q ' via ' && [ -z "$(${routes} via ${address})" ]`;
    const rule = `${ip} saddr ${hostOf(address)} ${ip} daddr != ${address} ct direction original drop`;
    return `if ${isUnused}; then nft "add rule ${chain} ${rule}"; fi`;
  });
  const first = hostOf(addresses[0]!);
  return [
    // This fails in any other namespace.
    `ip route get ${first} | grep -q '^local'`,
    `nft "add table inet shoal_tunnel; add chain ${chain} { type filter hook output priority 0; }; flush chain ${chain}"`,
    ...closings,
  ];
}
