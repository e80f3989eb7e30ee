/** Finds out which networks a failed plan left without their vxlan interface, and explains it. */
import { type DesiredDataPlane, vxlanName } from '../desired-state.ts';
import type { Kernel } from '../kernel/kernel.ts';
import type { Problem } from '../network-readiness.ts';
import type { Links } from './vxlan-links.ts';

/** The problems after a plan for `links` failed with `message`: one for each network that has no way to other hosts. */
export async function vxlanFailures(
  kernel: Kernel,
  desired: DesiredDataPlane,
  links: Links,
  message: string,
): Promise<Problem[]> {
  const listing = await kernel.run('ip', ['-o', 'link', 'show', 'up', 'type', 'vxlan']);
  const up = new Set([...listing.matchAll(/^\d+: (vx\d+)[:@]/gm)].map(([, name]) => name));
  const isIdTaken = /specified VNI already exists/.test(message);
  return desired.networks
    .filter((network) => links.vxlans.has(vxlanName(network)) && !up.has(vxlanName(network)))
    .map(({ id, name, vxlanId }) => ({
      networkId: id,
      preventsUse: true,
      message: isIdTaken
        ? `network ${name}: another program on this host, usually a Docker Swarm, uses vxlan id ${vxlanId} on UDP port ${desired.dataPathPort}: remove the network and create it again, which gives it another id, or let the host leave the Swarm and reboot it`
        : `network ${name} has no connection to other hosts: ${message}`,
    }));
}
