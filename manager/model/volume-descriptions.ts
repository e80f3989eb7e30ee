/** Describes volumes for clients: their state, the services that use them, and their copies. Pure. */

import type {
  InspectedVolume,
  ListedCopy,
  ListedOldCopy,
  ListedVolume,
  ListedVolumeUser,
  VolumeState,
} from '../../proto/api/volumes.ts';
import { nodeName, runsShoald } from '../../proto/objects/node.ts';
import { type ClusterNode, stackLabel, type Volume } from '../../proto/objects/objects.ts';
import { isActive } from '../../proto/objects/task-state.ts';
import type { VolumeOutcome } from '../../proto/objects/volume.ts';
import { isSlotPin, volumeMountsOf } from '../../proto/options/volume-mounts.ts';
import { advised } from '../../proto/problems/remedies.ts';
import { withOutput } from '../../proto/syntax/program-output.ts';
import { oldCopyKeptMs, oldCopyName, timeOfOldCopy } from '../../proto/volumes/copy-names.ts';
import { stackOfVolume } from './access/ownership.ts';
import type { View } from './view.ts';
import { claimsOfTask, volumeNamed } from './volumes/claims.ts';
import { copyOn, damageOf, isRemovedCopy, mayHoldData, ownerName } from './volumes/copies.ts';
import { candidatesFor } from './volumes/location.ts';
import { listedMirrors, pairObstacle } from './volumes/pair-descriptions.ts';
import { boundUsersOf, namesPlacedWith, presentUsersOf } from './volumes/users.ts';

/** Lists the recorded volumes, and the volume names for which the user must choose between copies. */
export function listedVolumes(view: View): ListedVolume[] {
  return [
    ...view.list('volume').map((volume) => listedVolume(view, volume)),
    ...ambiguousNames(view).map((name) => ambiguousVolume(view, name)),
  ];
}

/** The volumes that tasks can't use, each with the node that has it. */
export function volumesWithProblems(view: View) {
  const all = [
    ...view.list('volume').map((one) => ({ Name: one.Spec.Name, NodeID: one.NodeID, ...stateOf(view, one) })),
    ...ambiguousNames(view).map((name) => ({ ...ambiguousVolume(view, name), NodeID: undefined })),
  ];
  return all.flatMap(({ Name, NodeID, State, Problem }) =>
    Problem ? [{ name: Name, state: State, cause: Problem.Message, node: view.get('node', NodeID) }] : [],
  );
}

function listedOutcome({ Output, ...outcome }: VolumeOutcome): VolumeOutcome {
  return outcome.Error ? { ...outcome, Error: withOutput(outcome.Error, Output) } : outcome;
}

export function listedVolume(view: View, volume: Volume): ListedVolume {
  const { ID, Spec, NodeID, Generation, CreatedAt, Operation, Outcome, Backup } = volume;
  return {
    ID,
    Name: Spec.Name,
    Stack: Spec.Labels[stackLabel] ?? '',
    NodeID,
    Node: ownerName(view, volume),
    ...(volume.Path && { Path: volume.Path }),
    Generation,
    CreatedAt,
    ...stateOf(view, volume),
    Users: listedUsers(view, Spec.Name),
    ...(Operation ? { Operation } : {}),
    ...(Outcome ? { Outcome: listedOutcome(Outcome) } : {}),
    ...(Backup ? { Backup } : {}),
    ...(volume.Copies && { Mirrors: listedMirrors(view, volume) }),
  };
}

/** Returns undefined when the name has no record and no node reports such a volume. */
export function inspectedVolume(view: View, name: string): InspectedVolume | undefined {
  const volume = volumeNamed(view, name);
  const Copies = copiesOf(view, name);
  if (!volume && Copies.length === 0) return undefined;
  const details = {
    PlacedWith: namesPlacedWith(view, name).slice(1),
    Copies,
    OldCopies: oldCopiesOf(view, name),
  };
  if (volume) return { ...listedVolume(view, volume), ...details };
  if (ambiguousNames(view).includes(name)) return { ...ambiguousVolume(view, name), ...details };
  return { ...withoutRecord(view, name), State: 'unrecorded', ...details };
}

function stateOf(view: View, volume: Volume): Pick<ListedVolume, 'State' | 'Problem'> {
  const node = view.get('node', volume.NodeID);
  const [name, owner] = [volume.Spec.Name, ownerName(view, volume)];
  const failing = (State: VolumeState, Message: string) => ({ State, Problem: problemWith(Message) });
  if (!node) {
    // This is not a problem: the record was created only because the node was removed, and the volume may never have been used by a service.
    if (!volume.Seen && !isSlotPin(name) && listedUsers(view, name).length === 0)
      return { State: 'node-removed' };
    return failing('node-removed', `it is on node ${owner}, which is not in the cluster`);
  }
  if (volume.Operation) return { State: 'busy' };
  if (node.Status.State === 'down') return failing('node-down', `it is on node ${owner}, which is down`);
  const damage = damageOf(view, volume);
  if (damage === 'missing')
    return failing(
      damage,
      volume.Path
        ? `the directory ${volume.Path} is missing on node ${owner}, or its disk is not mounted`
        : `node ${owner} no longer has it`,
    );
  if (damage === 'replaced')
    return failing(
      damage,
      `node ${owner} has a volume of this name, but that volume was recreated or is an older copy`,
    );
  const obstacle = pairObstacle(view, volume);
  if (obstacle) return failing('blocked', obstacle);
  const State = volume.IsReserved ? 'reserved' : 'ready';
  if (node.Spec.Availability !== 'drain' || !listedUsers(view, name).some(({ IsBound }) => IsBound))
    return { State };
  return failing(State, `it is on node ${owner}, which is drained, so its tasks can't start`);
}

/** The remedies are left empty here, because the API adds them from the list of problems. */
function problemWith(Message: string) {
  return { Message, ...advised([]) };
}

/** Returns the names of unrecorded volumes that block tasks because several nodes have data under the same name. */
function ambiguousNames(view: View): string[] {
  const claimed = view
    .list('service')
    .filter(({ ID, Spec }) => volumeMountsOf(Spec, ID).length > 0)
    .flatMap(({ ID }) => view.find('task', 'service', ID))
    .filter((task) => !task.NodeID && isActive(task))
    .flatMap((task) => claimsOfTask(view, task));
  return [...new Set(claimed)].filter(
    (name) => !volumeNamed(view, name) && candidatesFor(view, name).length > 1,
  );
}

function ambiguousVolume(view: View, name: string): ListedVolume {
  const nodes = candidatesFor(view, name)
    .map((id) => nodeName(view.get('node', id)!))
    .sort()
    .join(', ');
  const Problem = problemWith(
    `nodes ${nodes} each have a volume of this name, and its tasks wait until you choose a node`,
  );
  return { ...withoutRecord(view, name), State: 'ambiguous', Problem };
}

function withoutRecord(view: View, Name: string): Omit<ListedVolume, 'State'> {
  const Stack = stackOfVolume(view, Name) ?? '';
  return { ID: '', Name, Stack, NodeID: '', Node: '', Generation: 0, Users: listedUsers(view, Name) };
}

export function listedUsers(view: View, name: string): ListedVolumeUser[] {
  const bound = new Set(boundUsersOf(view, name).map(({ service }) => service.ID));
  return presentUsersOf(view, name).map(({ service, slot, isWritable }) => ({
    ServiceID: service.ID,
    Service: service.Spec.Name,
    ...(slot === undefined ? {} : { Slot: slot }),
    IsWritable: isWritable,
    IsBound: bound.has(service.ID),
    ...(service.JobStatus && { IsJob: true }),
  }));
}

/** Lists the copies of a volume on all nodes. The owner's copy is listed even if the owner reports no volumes. */
export function copiesOf(view: View, name: string): ListedCopy[] {
  const volume = volumeNamed(view, name);
  const nodes = view.find('node', 'volume', name).filter((node) => copyOn(node, name));
  const owner = view.get('node', volume?.NodeID);
  const isUnreported = owner && !runsShoald(owner) && !copyOn(owner, name) && !isSlotPin(name);
  return [...nodes, ...(isUnreported ? [owner] : [])]
    .map((node) => ({ ...placeOf(node), Status: statusOf(view, node, name) }))
    .sort(
      (a, b) =>
        Number(b.Status === 'current') - Number(a.Status === 'current') || a.Node.localeCompare(b.Node),
    );
}

/** Lists the old copies of a volume, newest first. */
export function oldCopiesOf(view: View, name: string): ListedOldCopy[] {
  return view
    .list('node')
    .flatMap((node) =>
      (node.Volumes ?? []).flatMap(({ Name }): ListedOldCopy[] => {
        const timeMs = timeOfOldCopy(Name);
        if (timeMs === undefined || Name !== oldCopyName(name, timeMs)) return [];
        const KeptUntil = new Date(timeMs + oldCopyKeptMs).toISOString();
        return [{ ...placeOf(node), Status: 'outdated', Name, KeptUntil }];
      }),
    )
    .sort((a, b) => b.KeptUntil.localeCompare(a.KeptUntil));
}

/** Returns advice that names the newest old copy that is currently readable, if there is one. */
export function oldCopyAdvice(view: View, name: string): string[] {
  const copy = oldCopiesOf(view, name).find(({ IsNodeDown }) => !IsNodeDown);
  return copy ? [`go back to the old copy ${copy.Name} on ${copy.Node} (docs/volumes.md, "Old copies")`] : [];
}

function placeOf(node: ClusterNode): Pick<ListedCopy, 'NodeID' | 'Node' | 'IsNodeDown'> {
  return { NodeID: node.ID, Node: nodeName(node), IsNodeDown: node.Status.State === 'down' };
}

function statusOf(view: View, node: ClusterNode, name: string): ListedCopy['Status'] {
  const volume = volumeNamed(view, name);
  const copy = copyOn(node, name);
  const marker = copy?.Marker;
  if (node.ID === volume?.NodeID && !damageOf(view, volume)) return 'current';
  if (node.ID === volume?.Pair?.Secondary) return 'secondary';
  if (!mayHoldData(copy)) return 'unused';
  if (isRemovedCopy(view, node, name)) return 'removed';
  return volume && marker?.ID === volume.ID && marker.Generation < volume.Generation ? 'outdated' : 'unknown';
}
