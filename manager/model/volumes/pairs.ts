/** Reads what the store says about replicated volumes: how many copies users want, which nodes have mirrors, and what stops tasks. Pure. */

import type { NodeId } from '../../../proto/objects/ids.ts';
import { nodeName, runsShoald } from '../../../proto/objects/node.ts';
import type { ClusterNode, Service, Volume } from '../../../proto/objects/objects.ts';
import { type MirrorStatus, membersOf, type Pair } from '../../../proto/objects/pair.ts';
import { hasDrbd } from '../../../proto/options/agent-capabilities.ts';
import { serviceOption } from '../../../proto/options/service-options.ts';
import { isSlotPin, volumeMountsOf } from '../../../proto/options/volume-mounts.ts';
import { remedyLine } from '../../../proto/problems/remedies.ts';
import { kernelFaultText, kernelRemedy, reportedKernelFault } from '../../../proto/volumes/drbd-kernel.ts';
import { maxHeadroom } from '../../../proto/volumes/mirror-requests.ts';
import type { View } from '../view.ts';
import { copyOn } from './copies.ts';
import { placedWith, volumesPlacedWith } from './users.ts';

const defaultHeadroom = 2 ** 30;
const defaultReplaceAfterMs = 600_000;

/** Returns the node's report about its mirror of the volume's current generation. */
export function mirrorOn(
  view: View,
  nodeId: NodeId | undefined,
  { ID, Generation, Spec }: Volume,
): MirrorStatus | undefined {
  const { Marker, Mirror } = copyOn(view.get('node', nodeId), Spec.Name) ?? {};
  return Marker?.ID === ID && Marker.Generation === Generation ? Mirror : undefined;
}

/** Whether a mirror's data is from before `laterTick`. A power cut can interrupt the write of a tick, so a difference of one means nothing. */
export function isBeforeTick(tick = 0, laterTick = 0): boolean {
  return tick > 0 && tick + 1 < laterTick;
}

/** Whether a mirror that must have all writes of its peer has lost some. */
export function hasGoneBack(status: MirrorStatus, peer: MirrorStatus | undefined): boolean {
  return status.IsStale ?? (status.Disk === 'unproven' && isBeforeTick(status.Tick, peer?.Tick));
}

export function isMember({ Pair }: Volume, nodeId: NodeId): boolean {
  return Pair !== undefined && membersOf(Pair).includes(nodeId);
}

/** Whether the node has a current second copy of all the volumes, so that a move there only swaps the roles. */
export function isSwap(volumes: readonly Volume[], nodeId: NodeId): boolean {
  return volumes.every(({ Pair }) => Pair?.Secondary === nodeId && Pair.State === 'current' && !Pair.Inquiry);
}

/** Returns why the node can't have a mirror, or undefined if it can try. */
export function refusalOfMirrors(node: ClusterNode): string | undefined {
  const { Labels } = node.Description.Engine;
  if (!runsShoald(node)) return `node ${nodeName(node)} is a stock engine, and needs shoald`;
  if (hasDrbd(Labels)) return undefined;
  const kernel = reportedKernelFault(Labels);
  if (kernel)
    return `on node ${nodeName(node)}, ${kernelFaultText(kernel)} (${remedyLine(kernelRemedy(kernel))})`;
  return `node ${nodeName(node)} needs "apt-get install drbd-utils wireguard-tools e2fsprogs", and shoald must run as root on its host`;
}

/** Returns the services that mount the volume, or a volume that is placed with it. */
export function servicesWith(view: View, name: string): Service[] {
  return placedWith(view, name).services;
}

/** Returns the number of copies that labels ask for, with a service that asks. Volumes that are mounted together have the same number. */
export function labelledCopies(view: View, name: string): { copies: number; service: Service } | undefined {
  const wishes = servicesWith(view, name).flatMap((service) =>
    [
      serviceOption(service.Spec.Labels, 'volume.copies'),
      ...volumeMountsOf(service.Spec, service.ID).map(({ copies }) => copies),
    ].flatMap((copies) => (copies ? [{ copies, service }] : [])),
  );
  return wishes.sort((a, b) => b.copies - a.copies)[0];
}

/** Whether the volume is to have two copies. Removing a label changes nothing, so that a deploy without the flag doesn't end the replication. */
export function wantsTwoCopies(view: View, volume: Volume): boolean {
  const { Name } = volume.Spec;
  if (volume.Path || isSlotPin(Name)) return false;
  const { copies = volumesPlacedWith(view, volume).some(({ Copies }) => Copies) ? 2 : 1 } =
    labelledCopies(view, Name) ?? {};
  return copies === 2;
}

/** Returns the highest value that the volume's services have for the option. */
function labelledOption(view: View, { Spec }: Volume, option: 'volume.headroom' | 'volume.replaceAfter') {
  const values = servicesWith(view, Spec.Name).flatMap(
    ({ Spec: { Labels } }) => serviceOption(Labels, option) ?? [],
  );
  return values.length > 0 ? Math.max(...values) : undefined;
}

export function replaceAfterMsOf(view: View, volume: Volume): number {
  return labelledOption(view, volume, 'volume.replaceAfter') ?? defaultReplaceAfterMs;
}

/** Returns the headroom that the volume is to have. Only a label raises it, because a volume must not grow when its services are removed one by one. */
export function headroomOf(view: View, volume: Volume): number {
  const labelled = labelledOption(view, volume, 'volume.headroom');
  // Services from before the limit may be above it.
  if (labelled !== undefined) return Math.min(labelled, maxHeadroom);
  const present = volume.Pair?.Headroom ?? (volume.Copies && volume.Headroom) ?? defaultHeadroom;
  return servicesWith(view, volume.Spec.Name).length > 0 ? Math.min(present, defaultHeadroom) : present;
}

/** Returns the headroom for a new mirror of the volume on a node, or undefined if the data is to be in a plain volume. */
export function newMirrorOn(
  view: View,
  node: ClusterNode | undefined,
  volume: Volume,
  isWanted = wantsTwoCopies(view, volume),
) {
  return isWanted && node && !refusalOfMirrors(node) ? { headroom: headroomOf(view, volume) } : undefined;
}

/** Returns the record with a changed pair. */
export function withPair(view: View, volume: Volume, pair: Pair, update: Partial<Pair>, now: number): Volume {
  const next = { ...pair, Epoch: pair.Epoch + 1, ChangedAt: now, ...update };
  const primary = view.get('node', next.Primary);
  // Absent fields are removed, so that the stored pair equals the pair that nodes report.
  const Pair: Pair = JSON.parse(JSON.stringify(next));
  return {
    ...volume,
    Pair,
    Headroom: Pair.Headroom,
    Copies: 2,
    NodeID: Pair.Primary,
    Hostname: primary ? nodeName(primary) : volume.Hostname,
  };
}
