/** Decides what `shoal volume assign` changes: which node's copy is the data of a volume from now on. Pure. */

import { type AssignResponse, userName } from '../../../../proto/api/volumes.ts';
import type { VolumeId } from '../../../../proto/objects/ids.ts';
import { nodeName } from '../../../../proto/objects/node.ts';
import type { ClusterNode, VolumeCopy } from '../../../../proto/objects/objects.ts';
import { matchesConstraints, parseConstraints } from '../../../../proto/options/placement-constraint.ts';
import { serviceOption } from '../../../../proto/options/service-options.ts';
import { isSlotPin } from '../../../../proto/options/volume-mounts.ts';
import { ShoalError } from '../../../../proto/runtime/errors.ts';
import { isDirectoryName } from '../../../../proto/syntax/host-directory.ts';
import { stackOfVolume } from '../../../model/access/ownership.ts';
import type { Change } from '../../../model/change.ts';
import type { View } from '../../../model/view.ts';
import { copiesOf, oldCopyAdvice } from '../../../model/volume-descriptions.ts';
import { volumeNamed } from '../../../model/volumes/claims.ts';
import {
  copyOn,
  damageOf,
  mayHoldData,
  nodesWithData,
  ownerName,
  reportsVolumes,
} from '../../../model/volumes/copies.ts';
import { placedSpec, reasonToStay } from '../../../model/volumes/directories.ts';
import { withOutcome } from '../../../model/volumes/operations.ts';
import { presentUsersOf } from '../../../model/volumes/present-users.ts';
import { newVolume, nextGeneration, withEndedGeneration } from '../../../model/volumes/records.ts';
import { boundUsersOf, namesPlacedWith, usersOf } from '../../../model/volumes/users.ts';
import { SpeculativeView } from '../../../store/speculative-view.ts';
import { otherCopy } from './copies/listing.ts';
import { requireNoOperation } from './volume-lookup.ts';

/** The engine's rule for the names of local volumes. */
const validName = /^[a-zA-Z0-9][a-zA-Z0-9_.-]{1,254}$/;

export interface Assignment {
  readonly name: string;
  readonly node: ClusterNode;
  readonly isEmpty: boolean;
  /** For a name without a record. */
  readonly newId: VolumeId;
  readonly now: number;
}

/** Throws when the assignment is refused. */
export function assignmentChanges(view: View, assignment: Assignment): Change[] {
  const { name, node, newId, now } = assignment;
  const volume = volumeNamed(view, name);
  checkUsers(view, name);
  if (!volume) checkNewName(view, name, node);
  // No operation can end without the volume's node.
  else if (view.get('node', volume.NodeID)) requireNoOperation(volume);
  // The node of a directory is asked for it afterwards.
  if (!isSlotPin(name) && !volume?.Path && reportsVolumes(node)) checkCopy(view, assignment);
  if (!volume)
    return [
      { op: 'create', kind: 'volume', object: newVolume(newId, name, stackOfVolume(view, name), node) },
    ];
  // Before the managers have seen a volume, only its node knows that it was lost.
  const mayBeLost = damageOf(view, volume) || (!volume.Seen && !isSlotPin(name) && reportsVolumes(node));
  if (volume.NodeID === node.ID && !mayBeLost) return [];
  const idle = withOutcome(volume, now, 'its node was removed, and the volume was assigned to another node');
  const next = nextGeneration(withEndedGeneration(view, idle, now), node);
  return [{ op: 'update', kind: 'volume', object: { ...next, AssignedGeneration: next.Generation } }];
}

/** The leader would remove the record at once. */
function checkUsers(view: View, name: string): void {
  const users = usersOf(view, name);
  if (
    users.length === 0 ||
    users.some(({ service }) => serviceOption(service.Spec.Labels, 'volume.sticky') !== false)
  )
    return;
  throw new ShoalError(
    'failed-precondition',
    `volume ${name} can't be assigned to a node, because all services that mount it have the label shoal.volume.sticky=false. Remove that label first`,
  );
}

/** Throws unless a record may be created for the name. `holder`: the node whose copy becomes the data. */
export function checkNewName(view: View, name: string, holder?: ClusterNode): void {
  if (isDirectoryName(name) && !copyOn(holder, name)?.Path)
    throw new ShoalError(
      'failed-precondition',
      `${name} is the name of a directory of a host, and the cluster has no record of it. Directories are recorded when \`shoal compose up\` has started a service that writes to them. To get at its snapshots, restore them with --as NAME (docs/directories.md)`,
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
  const refuse = (message: string): never => {
    throw new ShoalError('failed-precondition', message);
  };
  if (copy?.IsExternal)
    refuse(
      `volume ${name} on node ${host} has a driver or a network server, so its data is not tied to a node. Use a constraint to choose the node of its services`,
    );
  if (isEmpty && mayHoldData(copy))
    refuse(
      `node ${host} has a copy of volume ${name} that may hold data. Leave out --empty to use that copy. To start without it, first run ${copyRemoval(view, node, copy)}`,
    );
  if (isEmpty || mayHoldData(copy)) return;
  const volume = volumeNamed(view, name);
  const owner = view.get('node', volume?.NodeID);
  const canMove =
    volume && owner?.Status.State === 'ready' && owner.ID !== node.ID && !damageOf(view, volume);
  const others = nodesWithData(view, name)
    .filter(({ Status }) => Status.State !== 'down')
    .map(nodeName)
    .sort();
  const ways = [
    ...(canMove ? [`copy the data there with \`shoal volume move ${name} ${host}\``] : []),
    ...(!canMove && others.length > 0 ? [`choose a node that has one (${others.join(', ')})`] : []),
    ...(canMove ? [] : oldCopyAdvice(view, name)),
    'add --empty to start without data there',
  ];
  refuse(`node ${host} has no copy of volume ${name}: ${ways.join(', or ')}`);
}

/** `shoal volume rm --node` removes only left-over copies, and only on a node that is up. */
function copyRemoval(view: View, node: ClusterNode, copy: VolumeCopy): string {
  const { Name, Node, Status, IsNodeDown, IsLastResort } = otherCopy(view, node, copy);
  if (volumeNamed(view, Name)?.NodeID === node.ID || Status === 'in-use' || IsNodeDown)
    return `\`docker volume rm ${Name}\` on ${Node}`;
  return `\`shoal volume rm ${IsLastResort ? '--force ' : ''}--node ${Node} ${Name}\``;
}

/** What the user is told about `changes`, which have not been applied to `view`. */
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
  const unchecked = `node ${host} does not report its volumes, because it is a stock engine or runs an older shoald. Tasks use its volume ${name} if it has one${isEmpty ? ', even with --empty,' : ''} and otherwise start without data`;
  return [
    ...(obstacle ? [`node ${host} ${obstacle}, so tasks that use ${name} wait`] : []),
    ...(isSlotPin(name) || reportsVolumes(node) ? [] : [unchecked]),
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
        `the constraints of ${user} exclude node ${nodeName(node)}, so it waits until they are changed`,
    );
}

/** Tasks wait until all of their volumes are on one node. */
function companionWarnings(view: View, { name, node }: Assignment, other: string): string[] {
  const volume = volumeNamed(view, other);
  if (!volume || (volume.NodeID === node.ID && !damageOf(view, volume))) return [];
  const needsEmpty = reportsVolumes(node) && !mayHoldData(copyOn(node, other));
  const command = `shoal volume assign ${other} ${nodeName(node)}${needsEmpty ? ' --empty' : ''}`;
  const where = volume.NodeID === node.ID ? 'is lost too' : `is still on node ${ownerName(view, volume)}`;
  return [
    `volume ${other} is mounted together with ${name} and ${where}. Tasks wait until both are on one node: \`${command}\``,
  ];
}
