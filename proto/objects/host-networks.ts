/** The addresses, routes and resolvers of a node's host, as it reports them. */

/** Ordered by importance. A `gateway` is the next hop of a default route, and a `router` is the next hop of another route. */
export const hostNetworkKinds = ['address', 'gateway', 'resolver', 'router', 'route'] as const;

export interface HostNetwork {
  readonly Kind: (typeof hostNetworkKinds)[number];
  /** Host addresses (with their LAN's prefix length) and routes are in CIDR form. The other kinds have no prefix length. */
  readonly Address: string;
  /** The name of the network interface. */
  readonly Device?: string;
}

/** The names of the engine's own bridges, which a node reports as routes. */
export const engineBridge = /^(?:docker0|docker_gwbridge|br-[0-9a-f]{12})$/;

/** The maximum number of host networks that a node reports and managers store. */
export const maxHostNetworks = 64;

/**
 * The lowest vxlan id of new networks. Docker Swarm counts its ids from 4096, and a host can use each
 * id only once per UDP port. Shoal's ids start too high to collide with a Swarm on the same host.
 */
export const ingressVxlanId = 5_700_000;
