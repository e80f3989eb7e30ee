/**
 * Builds the commands that let published ports and routes reach a server which listens only on its service's name or its host name. Pure. Those names lead
 * to the task's address on its own network. Compose publishes that address, whereas our connections arrive at the task's ingress address.
 *
 * Only TCP connections for which nothing listens on the ingress address are redirected. A UDP flow that began before its server would stay redirected.
 */
import { isOfProject } from '../../../proto/syntax/host-directory.ts';
import { hostOf, isIpv6 } from '../../../proto/syntax/ip-address.ts';
import type { WireTask } from '../../message-conversion.ts';
import { inLookupOrder } from '../dns/dns-zone.ts';
import { redirectedMark } from './ingress-replies.ts';

const table = 'inet shoal_ingress';

/** Returns each ingress address of a task with the address that the task's names lead to. */
function redirectionsOf(task: WireTask): { from: string; to: string }[] {
  const networks = (task.networks ?? []).map(({ network, addresses = [] }) => ({
    name: network?.spec?.annotations?.name ?? '',
    isInternal: network?.spec?.internal === true,
    isIngress: network?.spec?.ingress === true,
    addresses: addresses.map(hostOf),
  }));
  const own = networks
    .filter(({ isIngress }) => !isIngress)
    .sort(inLookupOrder)
    .flatMap(({ addresses }) => addresses);
  return (networks.find(({ isIngress }) => isIngress)?.addresses ?? []).flatMap((from) => {
    const to = own.find((address) => isIpv6(address) === isIpv6(from));
    return to === undefined ? [] : [{ from, to }];
  });
}

/** Returns no commands unless the task belongs to a Compose project, and is on the ingress network and another one. It is safe to repeat them. */
export function ingressRedirectionCommands(task: WireTask): string[] {
  const redirections = isOfProject(task.service_annotations?.labels ?? {}) ? redirectionsOf(task) : [];
  const [first] = redirections;
  if (first === undefined) return [];
  const rules = redirections.flatMap(({ from, to }) => {
    const ip = isIpv6(from) ? 'ip6' : 'ip';
    const marking = `ct status dnat ct original ${ip} daddr ${from} meta mark set ${redirectedMark}`;
    return [
      // This test of the socket matches any ordinary listener.
      `redirection ${ip} daddr ${from} socket transparent 0 return`,
      `redirection ${ip} daddr ${from} meta l4proto tcp dnat ${ip} to ${to}`,
      `requests ${marking}`,
      `replies ${marking}`,
    ];
  });
  const script = [
    `add table ${table}`,
    `flush table ${table}`,
    `add chain ${table} redirection { type nat hook prerouting priority -110; }`,
    `add chain ${table} requests { type filter hook prerouting priority 0; }`,
    `add chain ${table} replies { type route hook output priority -150; }`,
    ...rules.map((rule) => `add rule ${table} ${rule}`),
  ];
  return [
    // This fails in any other namespace.
    `ip route get ${first.to} from ${first.from}`,
    `nft "${script.join('; ')}"`,
    // A strict reverse-path filter must look up the route that the replies take.
    'echo 1 > /proc/sys/net/ipv4/conf/all/src_valid_mark',
  ];
}
