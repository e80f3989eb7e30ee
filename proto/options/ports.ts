/** Ports that hosts need for themselves. */

/** The port of Docker's gossip between stock engines. */
export const gossipPort = 7946;

/** The WireGuard ports, indexed by key slot. */
export const wireguardPorts = [51840, 51841] as const;
/** The WireGuard interface and port of replicated volumes. Encrypted networks have other interfaces, whose addresses change with their keys. */
export const mirrorTunnel = 'shdrbd0';
export const mirrorTunnelPort = 51842;
/** The UDP ports of all WireGuard tunnels. */
export const tunnelPorts = [...wireguardPorts, mirrorTunnelPort] as const;
/** Inside the tunnel of replicated volumes, DRBD connects to one port, which a rule redirects to the other. firewalld accepts redirected connections, so it needs no rule. */
export const mirrorDialedPort = 24377;
export const mirrorListeningPort = 24378;

/**
 * The port of the node's DNS server. A rule sends queries for port 53 there, so that port 53 of the host stays free. It is
 * above the ranges of ephemeral and of automatically published ports.
 */
export const dnsServerPort = 61053;

/** The port to which a rule redirects the probes of a node's addresses. Firewalls need no rule for it. */
export const addressProbePort = 61054;
/** The size of such a probe. It is too small for an Ethernet frame, so a probe can't inject traffic into a network. */
export const addressProbeBytes = 20;

/** Any user's stored services may have these ports, because they were reserved later than the others. */
export const formerlyFreePorts: readonly number[] = [
  mirrorDialedPort,
  mirrorListeningPort,
  dnsServerPort,
  addressProbePort,
];

/** The default ports of ssh, the API, the cluster, vxlan, metrics and the dashboard, plus the ports defined above. */
export const usualHostPorts: readonly number[] = [
  22,
  2375,
  2376,
  2377,
  4789,
  9323,
  9443,
  gossipPort,
  ...tunnelPorts,
  ...formerlyFreePorts,
];
