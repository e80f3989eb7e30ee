/**
 * Builds the commands that send a running container's DNS queries straight to the node's DNS server. Pure. The engine's resolver
 * would forward the queries too, but it opens a socket for each query, which takes several times as long as answering. That
 * resolver is still used until the commands have run in the container's network namespace, and if they fail.
 */
import { engineResolver } from './resolver-settings.ts';

/** The engine uses no routing table of its own in a container. */
const routingTable = 53;

/**
 * The table that holds the route. The kernel removes a route from `main` together with its source address, which suits a container that can be
 * disconnected. But a route in `main` has no effect once the container has routing rules.
 */
type Table = 'local' | 'main';

/** `source` is the container's IPv4 address, and `server` is the address of the node's DNS server on the same network. */
export function enableDirectQueries(source: string, server: string, table: Table = 'local'): string[] {
  return [`ip route add ${routeOf(source, table)}`, redirection(source, engineResolver, server)];
}

/** Removes only the route. Queries then come from 127.0.0.1 again, so the redirect rule no longer matches them. */
export function disableDirectQueries(source: string, table: Table = 'local'): string[] {
  return [`ip route delete ${routeOf(source, table)}`];
}

/**
 * Sends the queries for `upstream` to `server` instead. Only they get the address `source`, and only while the container has it, so the
 * redirection ends when the container is disconnected.
 */
export function redirectUpstreamQueries(source: string, upstream: string, server: string): string[] {
  return [
    `ip route add default via ${server} src ${source} table ${routingTable}`,
    `ip rule add to ${upstream} ipproto udp dport 53 table ${routingTable}`,
    redirection(source, upstream, server),
  ];
}

function redirection(source: string, destination: string, server: string): string {
  const rules = [
    'add table ip shoal',
    'add chain ip shoal shoal_dns { type nat hook output priority -110; }',
    `add rule ip shoal shoal_dns ip saddr ${source} ip daddr ${destination} udp dport 53 dnat to ${server}`,
  ];
  return `nft "${rules.join('; ')}"`;
}

/** Returns a route that sends queries from the container's own address, because packets from 127.0.0.1 can't leave the container. */
function routeOf(source: string, table: Table): string {
  return `local ${engineResolver} dev lo src ${source} table ${table}`;
}
