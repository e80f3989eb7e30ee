/** The addresses, routes and resolvers of a node's host, as it reports them. */

/** The most important kind comes first. `gateway`: of a default route; `router`: of another route. */
export const hostNetworkKinds = ['address', 'gateway', 'resolver', 'router', 'route'] as const;

export interface HostNetwork {
  readonly Kind: (typeof hostNetworkKinds)[number];
  /** CIDR form for an address (with the prefix of its LAN) and for a route; else without prefix. */
  readonly Address: string;
  /** The interface. */
  readonly Device?: string;
}

/** The names of the engine's own bridges, which a node reports as routes. */
export const engineBridge = /^(?:docker0|docker_gwbridge|br-[0-9a-f]{12})$/;

/** How many of them a node reports and managers store. */
export const maxHostNetworks = 64;

/**
 * The lowest vxlan id of new networks. A Docker Swarm counts its ids from 4096, as Shoal did before 0.3.0, and a host
 * can have each id only once for a UDP port. Ours start where no Swarm on the same host arrives.
 */
export const ingressVxlanId = 5_700_000;
