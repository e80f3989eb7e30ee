/** Decides which nodes take part in the election of each entry address. The nodes choose the holder themselves. */
import type { EntrySetting } from '../../../proto/generated/shoal/v1/EntrySetting.ts';
import { lanOf, maxCandidates, whyCannotHold } from '../../../proto/networks/entry-address.ts';
import type { NodeId } from '../../../proto/objects/ids.ts';
import type { ClusterNode } from '../../../proto/objects/objects.ts';
import { entryAddressesOf } from '../../../proto/routes/settings.ts';
import type { View } from '../view.ts';
import { chosenRouteServers } from './route-servers.ts';

/** Nodes that are down stay candidates while there is room, because they may return when no manager is left. */
export function entryCandidates(view: View, address: string): ClusterNode[] {
  const isDown = ({ Status }: ClusterNode) => Number(Status.State === 'down');
  return chosenRouteServers(view)
    .filter((node) => whyCannotHold(node, address) === undefined)
    .sort((a, b) => isDown(a) - isDown(b) || (a.ID < b.ID ? -1 : 1))
    .slice(0, maxCandidates);
}

/** Returns the setting of each node that is a candidate for an address. */
export function entrySettings(view: View): Map<NodeId, EntrySetting> {
  const settings = new Map<NodeId, EntrySetting>();
  for (const address of entryAddressesOf(view.cluster())) {
    const candidates = entryCandidates(view, address);
    const sources = candidates.map((node) => lanOf(node, address)!.source).sort();
    for (const node of candidates) {
      const { source, device } = lanOf(node, address)!;
      const own = { address, device, source, peers: sources.filter((one) => one !== source) };
      settings.set(node.ID, {
        addresses: [...(settings.get(node.ID)?.addresses ?? []), own],
        is_drained: node.Spec.Availability === 'drain',
      });
    }
  }
  return settings;
}
