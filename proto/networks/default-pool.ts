/** The addresses that networks get when the user has not chosen a pool. */

export const defaultPool = '10.0.0.0/8';

/**
 * The range where allocation from the default pool starts. A host can't reach other machines whose addresses are in the subnet of one of its bridges,
 * and nodes can't detect the networks behind their routers. So this range avoids well-known defaults: 10.0 to 10.20 (clouds, Docker Swarm, OpenVPN),
 * 10.32 to 10.47 (Weave, k3s), 10.64 and up (VPN providers, podman, Kubernetes), 10.128 and up (Google Cloud, Azure, OpenShift, flannel).
 */
export const preferredRange = '10.57.0.0/16';
