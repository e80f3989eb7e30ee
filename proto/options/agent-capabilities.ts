/**
 * Capabilities that not every version of Shoal's agent has. Each agent lists its capabilities in a node label. Newer managers use
 * the list to avoid placing tasks or publishing ports where a service would silently lack a feature. Stock engines and agents of
 * 0.1.0 have no such label.
 */
import type { Labels } from '../objects/objects.ts';

/** Label in Engine.Labels with the capabilities of our agents, separated by commas. */
export const capabilitiesLabel = 'shoal.agent.abilities';

/**
 * - `proxy-protocol`: sends tasks the client's address in a header on published ports
 *   (shoal.ingress=proxy-protocol)
 * - `privileges`: gives containers devices, privileges, shared memory, ipc and pid modes
 * - `stop-on-isolation`: stops tasks by itself when it has been isolated from its managers
 * - `default-isolation`: does so also for tasks without the label, if the managers send a limit
 * - `maintenance`: checks its host for `shoal doctor`, and follows the cleanup policy
 * - `network-probes`: sends DNS queries and connections from its tasks' networks, and reads its host's firewall
 * - `volumes`: reports its engine's volumes, and checks them before a task starts
 * - `port-addresses`: publishes ports on single addresses of its host
 * - `images`: pulls the images that the cluster keeps
 * - `cleanup-plans`: says what a cleanup policy would remove
 * - `dump-loading`: loads a dump into a database's new volume
 * - `routes`: serves routes with HAProxy
 * - `verified-copies`: computes the digests by which a move compares a volume with its copy
 * - `repository-checks`: checks and repairs the repositories of backups
 * - `host-directories`: treats the directories that Compose projects use in place as volumes
 * - `container-streams`: attaches to containers, and relays the managers' requests about them
 * - `promotion-check`: tests before a promotion whether the leader can reach it
 * - `route-options`: enforces the options of routes, and keeps a log of their requests
 * - `cluster-encryption`: encrypts networks whose MTU has no room for WireGuard's headers
 * - `reboot`: reboots its host if systemd runs it, and as a leader ends the drain of a rebooted node
 * - `entry-address`: holds the cluster's entry addresses with keepalived
 * - `mirrors`: keeps copies of replicated volumes, if it also has the capability `drbd`
 * - `port-forwarding`: carries the connections of `shoal service forward` into its tasks
 * - `device-requests`: gives containers shared GPUs, CDI devices and a runtime
 * - `route-wildcards`: serves wildcard and sticky routes
 * - `kept-hashes`: hashes the files of a moving volume while its tasks run
 * - `reserved-pairs`: stores the pairs of replicated volumes on a full disk
 * - `dump-repositories`: saves a dump in a repository of its own
 * - `writable-files`: gives containers writable copies of configs, and gives files to a container's user
 * - `network-paths`: reports a host path on a network file system as an external volume
 */
export const agentCapabilities = [
  'proxy-protocol',
  'privileges',
  'stop-on-isolation',
  'maintenance',
  'network-probes',
  'volumes',
  'port-addresses',
  'images',
  'cleanup-plans',
  'dump-loading',
  'routes',
  'verified-copies',
  'repository-checks',
  'host-directories',
  'container-streams',
  'promotion-check',
  'route-options',
  'cluster-encryption',
  'reboot',
  'entry-address',
  'mirrors',
  'port-forwarding',
  'device-requests',
  'route-wildcards',
  'kept-hashes',
  'reserved-pairs',
  'dump-repositories',
  'default-isolation',
  'writable-files',
  'network-paths',
] as const;
/** An agent lists this capability only while its host has the programs that mirrors need, and its kernel has or can load their modules. */
export const drbdCapability = 'drbd';
export type AgentCapability = (typeof agentCapabilities)[number] | typeof drbdCapability;

/** Whether the agent of a node with these engine labels has the capability. */
export function hasCapability(labels: Labels, capability: AgentCapability): boolean {
  return (labels[capabilitiesLabel] ?? '').split(',').includes(capability);
}
