/** Ports that can't be changed. */

/** Of Docker's gossip between stock engines. */
export const gossipPort = 7946;

/** Of WireGuard, by the slot of the key. */
export const wireguardPorts = [51840, 51841] as const;

/**
 * The port of the node's DNS server. A rule sends queries for port 53 there, so that port 53 of the host stays free. It is
 * above the ranges of ephemeral and of automatically published ports.
 */
export const dnsServerPort = 61053;
