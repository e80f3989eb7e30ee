/**
 * The commands that send a running container's DNS queries straight to the node's server. Pure. The engine's resolver
 * would forward them there, but opens a socket for each, which takes several times as long as the answer. Before the
 * commands have run in the container's network namespace, and when they fail, the engine's resolver forwards.
 */
import { engineResolver } from './resolver-settings.ts';

/** `source`, `server`: IPv4 addresses of the container and of the node's server on one network. */
export function enableDirectQueries(source: string, server: string): string[] {
  const rules = [
    'add table ip shoal',
    'add chain ip shoal shoal_dns { type nat hook output priority -110; }',
    `add rule ip shoal shoal_dns ip saddr ${source} ip daddr ${engineResolver} udp dport 53 dnat to ${server}`,
  ];
  return [`ip route add ${routeOf(source)}`, `nft "${rules.join('; ')}"`];
}

/** Without the route, queries come from 127.0.0.1 again, and the rule does not match. */
export function disableDirectQueries(source: string): string[] {
  return [`ip route delete ${routeOf(source)}`];
}

/** Gives queries the container's own address as their source, because packets from 127.0.0.1 can't leave it. */
function routeOf(source: string): string {
  return `local ${engineResolver} dev lo src ${source} table local`;
}
