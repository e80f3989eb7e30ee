/** The commands that give a host what its networks lack. Pure. */
import type { Remedy } from '../api/problems.ts';
import type { NetworkCause } from '../objects/node-labels.ts';

const commands = new Map<string, string>([
  ['br_netfilter', 'modprobe br_netfilter'],
  ['iproute2', 'apt-get install iproute2'],
  ['vxlan', 'modprobe vxlan'],
  ['nftables', 'apt-get install nftables && modprobe nf_tables'],
  ['wireguard-tools', 'apt-get install wireguard-tools'],
  ['wireguard', 'modprobe wireguard'],
] satisfies [NetworkCause, string][]);

/** Agents up to 0.2.0 report no cause, only one of these reasons. */
function causeOfOlderAgent(reason: string): NetworkCause | undefined {
  if (/runs with --data-plane|another shoald of this host/.test(reason)) return 'configured';
  if (/lacks br_netfilter/.test(reason)) return 'br_netfilter';
  if (/ip: the program is not installed/.test(reason)) return 'iproute2';
  if (/can't create vxlan/.test(reason)) return 'vxlan';
  if (/nftables can't be used/.test(reason)) return 'nftables';
  if (/wg is not installed/.test(reason)) return 'wireguard-tools';
  if (/kernel has no WireGuard/.test(reason)) return 'wireguard';
  return /not run as root/.test(reason) ? 'not-root' : undefined;
}

/** Undefined when the operator has set the node up this way. */
export function networkRemedy(
  host: string,
  reason: string,
  reported: string | undefined,
): Remedy | undefined {
  const cause = reported ?? causeOfOlderAgent(reason) ?? '';
  if (cause === 'configured' || cause === 'other-daemon') return undefined;
  const command = commands.get(cause);
  // The daemon tests the kernel when it starts.
  if (command)
    return { Text: 'to add what it lacks', Command: `${command} && systemctl restart shoald`, Host: host };
  if (cause === 'not-root') return { Text: `on ${host}: run shoald as root, or with --data-plane proxy` };
  return { Text: `on ${host}: install a kernel and nftables that support it, and reboot` };
}
