/** Plans the conversion of a volume between one copy and two. It is a move to the volume's own node. Pure. */
import type { Volume } from '../../../proto/objects/objects.ts';
import type { MoveOperation } from '../../../proto/volumes/operations.ts';
import type { View } from '../../model/view.ts';
import { copyOn } from '../../model/volumes/copies.ts';
import { reasonToStay } from '../../model/volumes/directories.ts';
import { hasData, refusalOfSource, volumesMovedWith } from '../../model/volumes/operations.ts';
import { refusalOfMirrors } from '../../model/volumes/pairs.ts';
import { secondaryCandidates } from './placement.ts';

/** Returns the volumes of the group that lack that number of copies, sorted by name, their operation, and why it can't start. */
export function conversionOf(view: View, volume: Volume, Copies: 1 | 2, ID: string, now: number) {
  const isMirror = ({ NodeID, Spec, Pair }: Volume) =>
    Boolean(Pair ?? copyOn(view.get('node', NodeID), Spec.Name)?.Mirror);
  const volumes = volumesMovedWith(view, volume)
    .filter(
      (one) => hasData(one) && !one.Path && (Copies === 2 ? !isMirror(one) : isMirror(one) || one.Copies),
    )
    .sort((a, b) => a.Spec.Name.localeCompare(b.Spec.Name));
  const operation: MoveOperation = {
    ID,
    Kind: 'conversion',
    StartedAt: new Date(now).toISOString(),
    Description: `being converted to ${Copies === 2 ? 'two copies' : 'one copy'}`,
    Source: volume.NodeID,
    Target: volume.NodeID,
    Step: 'prepare',
    Progress: { Text: 'checking the node' },
    Force: true,
    Copies,
  };
  return { volumes, operation, refusal: refusalOfConversion(view, volume, Copies) };
}

/** Returns why the volume can't be converted now, or undefined if it can. */
export function refusalOfConversion(view: View, volume: Volume, copies: 1 | 2): string | undefined {
  const group = volumesMovedWith(view, volume);
  const tied = group.find((one) => one.Path || !hasData(one));
  if (copies === 2 && tied)
    return tied.Path
      ? `the directory ${tied.Path} of the host can't be replicated: use a named volume instead`
      : `${tied.Spec.Name} is pinned to its node: remove the label shoal.volume.sticky`;
  const unreadable = group
    .filter(hasData)
    .map((one) => refusalOfSource(view, one))
    .find(Boolean);
  return unreadable || copies === 1 ? unreadable : refusalOfNodes(view, volume);
}

/** Returns why the nodes can't keep two copies of the volume, whatever its data. The volume need not have a record. */
export function refusalOfNodes(view: View, volume: Volume): string | undefined {
  const group = [...volumesMovedWith(view, volume), volume];
  const refusal = refusalOfMirrors(view.get('node', volume.NodeID)!) ?? reasonToStay(view, group);
  if (refusal) return refusal;
  const candidates = secondaryCandidates(view, volume);
  if (candidates.some((one) => !one.refusal)) return undefined;
  const refusals = candidates.map((one) => one.refusal).slice(0, 5);
  return `no other node can have the second copy: ${refusals.join('; ') || 'the cluster has only one node'}`;
}
