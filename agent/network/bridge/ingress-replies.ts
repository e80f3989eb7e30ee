/**
 * Builds the commands that route a task's replies from published ports over the ingress network. Pure. The task's default route may be on another network,
 * and engines before 28 have no option to choose it. A host with a strict `rp_filter` drops replies that take that route. A UDP server even replies from
 * that network's address, and clients discard such a reply.
 */
import { hostOf, isIpv6 } from '../../../proto/syntax/ip-address.ts';
import type { WireTask } from '../../message-conversion.ts';

const table = 5700;

/** `gateways` are this node's addresses on the ingress network. Returns no commands when the task needs no such routes. */
export function ingressReplyCommands(
  { networks = [], endpoint }: WireTask,
  gateways: readonly string[],
): string[] {
  const ports = (endpoint?.ports ?? []).filter((port) => port.publish_mode !== 'HOST');
  const udpPorts = new Set(
    ports.filter(({ protocol }) => protocol === 'UDP').map((port) => port.target_port),
  );
  if (networks.length < 2 || ports.length === 0) return [];
  const addresses = networks.find(({ network }) => network?.spec?.ingress)?.addresses ?? [];
  return addresses.flatMap((address) => {
    const gateway = gateways.find((one) => isIpv6(one) === isIpv6(address));
    if (gateway === undefined) return [];
    const ip = isIpv6(address) ? 'ip -6' : 'ip';
    return [
      `${ip} route add default via ${hostOf(gateway)} src ${hostOf(address)} table ${table}`,
      // Replies to containers on the task's other networks keep using their normal routes.
      `${ip} rule add priority ${table} lookup main suppress_prefixlength 0`,
      `${ip} rule add priority ${table + 1} from ${hostOf(address)} lookup ${table}`,
      ...[...udpPorts].map(
        (port) => `${ip} rule add priority ${table + 1} ipproto 17 sport ${port} lookup ${table}`,
      ),
    ];
  });
}
