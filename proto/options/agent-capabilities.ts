/** The label with which an agent says whether its host can keep replicated volumes. */
import type { Labels } from '../objects/objects.ts';

/** Label in Engine.Labels with a list that is separated by commas. */
export const capabilitiesLabel = 'shoal.agent.abilities';

/** An agent lists this only while its host has the programs that mirrors need, and its kernel has or can load their modules. */
export const drbdCapability = 'drbd';

/** Every agent has these. Only the managers and clients of the previous release still look for them, so the next release deletes the list. */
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
  'writable-files',
] as const;

export function hasDrbd(labels: Labels): boolean {
  return (labels[capabilitiesLabel] ?? '').split(',').includes(drbdCapability);
}
