/**
 * Builds the commands that route a task's replies from published ports over the ingress network. Pure. The task's default route may be on another network,
 * and engines before 28 have no option to choose it. Replies that take that route would not get back to the node of entry. A UDP server even replies from
 * that network's address, and clients discard such a reply.
 */
import { hostOf, isIpv6 } from '../../../proto/syntax/ip-address.ts';
import { isTunnel, type WireAttachment, type WireTask } from '../../message-conversion.ts';

const table = 5700;
/** Marks the packets of connections that ingress-redirection.ts has redirected. Their replies don't come from the ingress address. */
export const redirectedMark = table;

function ingressPortsOf({ endpoint }: WireTask) {
  return (endpoint?.ports ?? []).filter((port) => port.publish_mode !== 'HOST');
}

/** Returns the task's attachment to the ingress network, or undefined when the task needs no such routes. */
export function replyAttachment(task: WireTask): WireAttachment | undefined {
  const { networks = [] } = task;
  if (networks.length < 2 || ingressPortsOf(task).length === 0) return undefined;
  return networks.find(({ network }) => network?.spec?.ingress);
}

/**
 * Whether a UDP port is published in both modes. All its replies then leave by the ingress network, so the host's port must lead there too. The engine
 * forwards that port to the network with the default route. A tunnel expects its published ports on that network too, as they are under Compose.
 */
export function needsIngressAsGateway(task: WireTask): boolean {
  if (isTunnel(task)) return ingressPortsOf(task).length > 0;
  const udpPorts = (task.endpoint?.ports ?? []).filter(({ protocol }) => protocol === 'UDP');
  const onHost = new Set(
    udpPorts.filter((port) => port.publish_mode === 'HOST').map((port) => port.target_port),
  );
  return udpPorts.some((port) => port.publish_mode !== 'HOST' && onHost.has(port.target_port));
}

/**
 * The usual rules would lead around the tunnel: a torrent client, for example, binds to each address, and sends from its published UDP port. Only a
 * TCP packet from a published port is certain to be a reply.
 */
function tunnelRules(task: WireTask, address: string): string[] {
  return ingressPortsOf(task)
    .filter(({ protocol = 'TCP' }) => protocol === 'TCP')
    .flatMap(({ target_port: port }) => {
      const reply = `from ${hostOf(address)} ipproto 6 sport ${port}`;
      return [
        `priority ${table} ${reply} lookup main suppress_prefixlength 0`,
        `priority ${table + 1} ${reply} lookup ${table}`,
      ];
    });
}

/** `gateways` are this node's addresses on the ingress network. It is safe to repeat the commands. */
export function ingressReplyCommands(task: WireTask, gateways: readonly string[]): string[] {
  const udpPorts = new Set(
    ingressPortsOf(task)
      .filter(({ protocol }) => protocol === 'UDP')
      .map((port) => port.target_port),
  );
  return (replyAttachment(task)?.addresses ?? []).flatMap((address) => {
    const gateway = gateways.find((one) => isIpv6(one) === isIpv6(address));
    if (gateway === undefined) return [];
    const ip = isIpv6(address) ? 'ip -6' : 'ip';
    const rules = isTunnel(task)
      ? tunnelRules(task, address)
      : [
          // Replies to containers on the task's other networks keep using their normal routes.
          `priority ${table} lookup main suppress_prefixlength 0`,
          `priority ${table + 1} from ${hostOf(address)} lookup ${table}`,
          `priority ${table + 1} fwmark ${redirectedMark} lookup ${table}`,
          ...[...udpPorts].map((port) => `priority ${table + 1} ipproto 17 sport ${port} lookup ${table}`),
        ];
    return [
      `${ip} route replace default via ${hostOf(gateway)} src ${hostOf(address)} table ${table}`,
      // The kernel refuses a rule that it has already.
      ...rules.map((rule) => `{ ${ip} rule add ${rule} || true; }`),
    ];
  });
}
