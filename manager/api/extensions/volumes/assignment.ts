/** Decides what `shoal volume assign` changes: which node's copy becomes the volume's current data. Pure. */

import { type AssignResponse, userName } from '../../../../proto/api/volumes.ts';
import type { VolumeId } from '../../../../proto/objects/ids.ts';
import { nodeName, nodeReference, runsShoald } from '../../../../proto/objects/node.ts';
import type { ClusterNode, VolumeCopy } from '../../../../proto/objects/objects.ts';
import { matchesConstraints, parseConstraints } from '../../../../proto/options/placement-constraint.ts';
import { serviceOption } from '../../../../proto/options/service-options.ts';
import { isSlotPin } from '../../../../proto/options/volume-mounts.ts';
import { ShoalError } from '../../../../proto/runtime/errors.ts';
import { isDirectoryName } from '../../../../proto/syntax/host-directory.ts';
import { shoal } from '../../../../proto/syntax/recommended-commands.ts';
import { stackOfVolume } from '../../../model/access/ownership.ts';
import type { Change } from '../../../model/change.ts';
import type { View } from '../../../model/view.ts';
import { copiesOf, oldCopyAdvice } from '../../../model/volume-descriptions.ts';
import { volumeNamed } from '../../../model/volumes/claims.ts';
import { copyOn, damageOf, mayHoldData, nodesWithData, ownerName } from '../../../model/volumes/copies.ts';
import { placedSpec, reasonToStay } from '../../../model/volumes/directories.ts';
import { withOutcome } from '../../../model/volumes/operations.ts';
import { pairObstacle } from '../../../model/volumes/pair-descriptions.ts';
import { isSwap } from '../../../model/volumes/pairs.ts';
import {
  mountedPath,
  newVolume,
  nextGeneration,
  withEndedGeneration,
} from '../../../model/volumes/records.ts';
import { generationOn } from '../../../model/volumes/recovery.ts';
import { boundUsersOf, namesPlacedWith, presentUsersOf, usersOf } from '../../../model/volumes/users.ts';
import { SpeculativeView } from '../../../store/speculative-view.ts';
import { otherCopy } from './copy-listing.ts';
import { refuse, requireNoOperation } from './volume-lookup.ts';

/** The engine's rule for the names of local volumes. */
const validName = /^[a-zA-Z0-9][a-zA-Z0-9_.-]{1,254}$/;

export interface Assignment {
  readonly name: string;
  readonly node: ClusterNode;
  readonly isEmpty: boolean;
  /** The id to use if the volume has no record yet. */
  readonly newId: VolumeId;
  readonly now: number;
}

/** Throws when the assignment is refused. */
export function assignmentChanges(view: View, assignment: Assignment): Change[] {
  const { name, node, newId, now } = assignment;
  const volume = volumeNamed(view, name);
  checkUsers(view, name);
  if (!volume) checkNewName(view, name, node);
  // An operation whose node was removed can never finish, so it doesn't block the assignment.
  else if (view.get('node', volume.NodeID)) requireNoOperation(volume);
  // A host directory is not checked here, because its node is queried for it afterwards.
  if (!isSlotPin(name) && !volume?.Path && runsShoald(node)) checkCopy(view, assignment);
  const { Mirror } = copyOn(node, name) ?? {};
  if (!volume) {
    const object = {
      ...newVolume(newId, name, stackOfVolume(view, name), node),
      ...mountedPath(view, name, node),
    };
    return [
      { op: 'create', kind: 'volume', object: { ...object, ...(Mirror && { AssignedGeneration: 1 }) } },
    ];
  }
  // If no report has ever shown the marker, the managers can't tell whether the volume was lost or recreated. Only its node knows.
  const mayBeLost =
    damageOf(view, volume) || (volume.Seen !== 'marker' && !isSlotPin(name) && runsShoald(node));
  const isWaiting = Mirror?.Pair !== undefined && Mirror.Role !== 'serving';
  const isAhead = generationOn(node, volume) > volume.Generation;
  if (volume.NodeID === node.ID && !isAhead && !mayBeLost && !isWaiting) return [];
  const idle = withOutcome(volume, now, 'its node was removed, and the volume was assigned to another node');
  const Generation = Math.max(volume.Generation, generationOn(node, volume));
  const next = nextGeneration({ ...withEndedGeneration(view, idle, now), Generation }, node);
  return [{ op: 'update', kind: 'volume', object: { ...next, AssignedGeneration: next.Generation } }];
}

/** Throws if all services of the volume have turned `sticky` off, because the leader would remove the record at once. */
function checkUsers(view: View, name: string): void {
  const users = usersOf(view, name);
  if (
    users.length === 0 ||
    users.some(({ service }) => serviceOption(service.Spec.Labels, 'volume.sticky') !== false)
  )
    return;
  refuse(
    `volume ${name} can't be assigned to a node, because all services that mount it have the label shoal.volume.sticky=false. Remove that label first`,
  );
}

/** Throws unless a record may be created for the name. `holder` is the node whose copy becomes the volume's data. */
export function checkNewName(view: View, name: string, holder?: ClusterNode): void {
  if (isDirectoryName(name) && !mountedPath(view, name, holder).Path)
    refuse(
      `${name} is the name of a host directory, and the cluster has no record of it. A directory is recorded once a service that writes to it has started. To access the directory's snapshots, restore them with --as NAME (docs/backups.md#after-the-loss-of-all-machines)`,
    );
  if (isSlotPin(name) ? boundUsersOf(view, name).length > 0 : validName.test(name)) return;
  if (isSlotPin(name)) throw new ShoalError('not-found', `volume ${name} not found`);
  throw new ShoalError(
    'invalid-argument',
    `${JSON.stringify(name)} is not a valid name for a volume: use 2 to 255 letters, digits, "_", "." and "-", beginning with a letter or digit`,
  );
}

function checkCopy(view: View, { name, node, isEmpty }: Assignment): void {
  const [copy, host] = [copyOn(node, name), nodeName(node)];
  if (copy?.IsExternal)
    refuse(
      `volume ${name} on node ${host} uses a volume driver or a network server, so its data is not tied to a node. Use a constraint to choose the node of its services`,
    );
  if (isEmpty && mayHoldData(copy))
    refuse(
      `node ${host} has a copy of volume ${name} that may hold data. Leave out --empty to use that copy. To start without it, first run ${copyRemoval(view, node, copy)}`,
    );
  const volume = volumeNamed(view, name);
  const owner = view.get('node', volume?.NodeID);
  const { Disk } = copy?.Mirror ?? {};
  if (Disk === 'partial' || Disk === 'failed')
    refuse(
      `the copy of volume ${name} on node ${host} can't be used, because ${Disk === 'partial' ? 'it had not finished catching up' : 'its disk has failed'}`,
    );
  if (volume && isSwap([volume], node.ID) && owner?.Status.State === 'ready' && !pairObstacle(view, volume))
    refuse(
      `node ${host} has the second copy of volume ${name}. To use it without losing writes, run \`${shoal} volume move ${name} ${nodeReference(node)}\``,
    );
  if (isEmpty || mayHoldData(copy)) return;
  const canMove =
    volume && owner?.Status.State === 'ready' && owner.ID !== node.ID && !damageOf(view, volume);
  const others = nodesWithData(view, name)
    .filter(({ Status }) => Status.State !== 'down')
    .map(nodeName)
    .sort();
  const ways = [
    ...(canMove ? [`copy the data there with \`${shoal} volume move ${name} ${nodeReference(node)}\``] : []),
    ...(!canMove && others.length > 0 ? [`choose a node that has one (${others.join(', ')})`] : []),
    ...(canMove ? [] : oldCopyAdvice(view, name)),
    'add --empty to start without data there',
  ];
  refuse(`node ${host} has no copy of volume ${name}: ${ways.join(', or ')}`);
}

/** Returns the command that removes a copy. `shoal volume rm --node` works only for leftover copies on a node that is up. */
function copyRemoval(view: View, node: ClusterNode, copy: VolumeCopy): string {
  const { Name, Node, Status, IsNodeDown, IsLastResort } = otherCopy(view, node, copy);
  if (volumeNamed(view, Name)?.NodeID === node.ID || Status === 'in-use' || IsNodeDown)
    return `\`docker volume rm ${Name}\` on ${Node}`;
  return `\`${shoal} volume rm ${IsLastResort ? '--force ' : ''}--node ${Node} ${Name}\``;
}

/** Describes `changes` for the user. `view` is the state before the changes. */
export function assignmentResponse(
  view: View,
  assignment: Assignment,
  changes: readonly Change[],
): AssignResponse {
  const { name, node, now } = assignment;
  const after = new SpeculativeView(view);
  after.apply({ now, changes });
  const lost = volumeNamed(view, name) ? 'current' : 'unknown';
  return {
    Name: name,
    Node: nodeName(node),
    IsChanged: changes.length > 0,
    GivenUp: copiesOf(view, name).filter(({ NodeID, Status }) => NodeID !== node.ID && Status === lost),
    Warnings: [
      ...nodeWarnings(assignment),
      ...(changes.length > 0 ? pinWarnings(view, assignment) : []),
      ...constraintWarnings(after, assignment),
      ...namesPlacedWith(after, name)
        .slice(1)
        .flatMap((other) => companionWarnings(after, assignment, other)),
    ],
  };
}

function nodeWarnings({ name, node, isEmpty }: Assignment): string[] {
  const host = nodeName(node);
  const { Availability } = node.Spec;
  const obstacle =
    node.Status.State === 'down'
      ? 'is down'
      : Availability !== 'active' && `has the availability ${Availability}`;
  const unchecked = `node ${host} does not report its volumes, because it is a stock engine. If the node has a volume ${name}, tasks use it${isEmpty ? ', even with --empty' : ''}; otherwise they start without data`;
  return [
    ...(obstacle ? [`node ${host} ${obstacle}, so tasks that use ${name} can't start`] : []),
    ...(isSlotPin(name) || runsShoald(node) ? [] : [unchecked]),
  ];
}

function pinWarnings(view: View, { name }: Assignment): string[] {
  const pin = isSlotPin(name) ? volumeNamed(view, name) : undefined;
  const reason = pin && reasonToStay(view, [pin]);
  return reason ? [`${name} has left node ${ownerName(view, pin)}, although ${reason}`] : [];
}

function constraintWarnings(view: View, { name, node }: Assignment): string[] {
  const bound = new Set(boundUsersOf(view, name).map(({ service }) => service.ID));
  return presentUsersOf(view, name)
    .filter(({ service }) => bound.has(service.ID))
    .filter(
      ({ service }) =>
        !matchesConstraints(
          parseConstraints(placedSpec(view, service.ID, service.Spec).TaskTemplate.Placement?.Constraints),
          node,
        ),
    )
    .map(({ service, slot }) => userName({ Service: service.Spec.Name, ...(slot && { Slot: slot }) }))
    .map(
      (user) =>
        `the constraints of ${user} exclude node ${nodeName(node)}, so its tasks wait until the constraints are changed`,
    );
}

/** Tasks wait until all of their volumes are on one node. */
function companionWarnings(view: View, { name, node }: Assignment, other: string): string[] {
  const volume = volumeNamed(view, other);
  if (!volume || (volume.NodeID === node.ID && !damageOf(view, volume))) return [];
  const needsEmpty = runsShoald(node) && !mayHoldData(copyOn(node, other));
  const command = `${shoal} volume assign ${other} ${nodeReference(node)}${needsEmpty ? ' --empty' : ''}`;
  const where = volume.NodeID === node.ID ? 'is lost too' : `is still on node ${ownerName(view, volume)}`;
  return [
    `volume ${other} is mounted together with ${name} and ${where}. Tasks wait until both are on one node: \`${command}\``,
  ];
}
