/** Requests and responses of /swarm/volumes. Docker's /volumes is separate: a single engine answers it for its own volumes. */

import type { BackupState, VolumeOperation, VolumeOutcome } from '../objects/volume.ts';
import { isSlotPin } from '../options/volume-mounts.ts';
import { nounWithNames } from '../syntax/wording.ts';
import type { Advised } from './problems.ts';
import type { ActionPlan } from './services.ts';

/**
 * The states of a volume:
 *
 * - `reserved`: no task has started on the volume yet.
 * - `busy`: an operation is in progress.
 * - `missing`, `replaced`: the node no longer has the volume, or has a different volume of that name.
 * - `blocked`: the volume is replicated, and its primary copy can't be used.
 * - `ambiguous`: there is no record because several nodes have data of that name, and a task waits for the user's choice.
 */
export const volumeStates = [
  'ready',
  'reserved',
  'busy',
  'node-down',
  'node-removed',
  'missing',
  'replaced',
  'ambiguous',
  'blocked',
] as const;
export type VolumeState = (typeof volumeStates)[number];

/** The fields are absent when the node was not queried, did not answer in time, or can't see its engine's directories. */
export interface VolumeSize {
  /** The size in bytes. */
  readonly Size?: number;
  /** When a file in the volume last changed, in RFC 3339. */
  readonly ChangedAt?: string;
}

/** An element of GET /swarm/volumes. Sizes are measured only with `?size=true`, so polling costs the nodes nothing. */
export interface ListedVolume extends VolumeSize {
  /** The volume's id. The id, the node and the generation are empty if the cluster has no record of the volume. */
  readonly ID: string;
  readonly Name: string;
  readonly Stack: string;
  readonly NodeID: string;
  readonly Node: string;
  /** The host directory that holds the data. Absent for an engine volume. */
  readonly Path?: string;
  readonly Generation: number;
  readonly CreatedAt?: string;
  readonly State: VolumeState;
  /** Why tasks can't use the volume, and the ways to change that. */
  readonly Problem?: { readonly Message: string } & Advised;
  readonly Users: readonly ListedVolumeUser[];
  readonly Operation?: VolumeOperation;
  readonly Outcome?: VolumeOutcome;
  readonly Backup?: BackupState;
  /** The copies of a replicated volume, with the primary first. Absent for other volumes. */
  readonly Mirrors?: readonly ListedMirror[];
  /** Why the secondary could not take over now. Absent for a protected volume and for a volume with one copy. */
  readonly Unprotected?: string;
}

/** One of the two copies of a replicated volume. */
export interface ListedMirror {
  readonly NodeID: string;
  readonly Node: string;
  readonly Role: 'primary' | 'secondary';
  /** `unconfirmed` means that the copy may be current, but has not been compared with the other since a reboot or a restore of the cluster. */
  readonly State:
    | 'current'
    | 'catching-up'
    | 'connecting'
    | 'outdated'
    | 'unconfirmed'
    | 'failed'
    | 'node-down';
  /** The progress of catching up. */
  readonly Percent?: number;
  readonly Error?: string;
  /** A risk that doesn't affect the copy's state. */
  readonly Warning?: string;
}

/** Describes a copy, such as `h2 (catching up, 40 %)`. A current copy is only its node's name. */
export function mirrorText({ Node, State, Percent, Error: error }: ListedMirror): string {
  const state = State === 'current' ? [] : [State.replace('-', ' ')];
  const details = [...state, ...(Percent === undefined ? [] : [`${Percent} %`]), ...(error ? [error] : [])];
  return details.length === 0 ? Node : `${Node} (${details.join(', ')})`;
}

/** Lists the copies of a replicated volume, such as `h1, h2 (node down)`. Only a protected volume has no remark. Empty for other volumes. */
export function copiesText({
  Mirrors = [],
  Unprotected,
}: Pick<ListedVolume, 'Mirrors' | 'Unprotected'>): string {
  const text = [...Mirrors.map(mirrorText), ...(Mirrors.length === 1 ? ['no second copy'] : [])].join(', ');
  const hasRemark = text !== Mirrors.map(({ Node }) => Node).join(', ');
  return Unprotected && !hasRemark ? `${text} (can't take over)` : text;
}

export function mirrorWarnings({ Mirrors = [] }: Pick<ListedVolume, 'Mirrors'>): string[] {
  return Mirrors.flatMap(({ Node, Warning }) => (Warning ? `on node ${Node}, ${Warning}` : []));
}

/** A service that mounts a volume. */
export interface ListedVolumeUser {
  readonly ServiceID: string;
  readonly Service: string;
  /** Absent when all slots mount the volume. */
  readonly Slot?: number;
  readonly IsWritable: boolean;
  /** Whether the service's tasks run only on the volume's node. This is false for global services, for example. */
  readonly IsBound: boolean;
  readonly IsJob?: true;
}

/** The response of GET /swarm/volumes/NAME. A volume that exists on nodes but has no record gets the state `unrecorded`. */
export interface InspectedVolume extends Omit<ListedVolume, 'State'> {
  readonly State: VolumeState | 'unrecorded';
  /** The other volumes that tasks mount together with this volume, and that must therefore be on the same node. */
  readonly PlacedWith: readonly string[];
  /** The volume's copies. The current copy comes first. */
  readonly Copies: readonly ListedCopy[];
  readonly OldCopies: readonly ListedOldCopy[];
}

/** A copy of the volume on one node, as the node last reported it. */
export interface ListedCopy extends VolumeSize {
  readonly NodeID: string;
  readonly Node: string;
  readonly IsNodeDown: boolean;
  /**
   * - `secondary`: the copy is the second copy of a replicated volume. `Mirrors` has its state.
   * - `outdated`: the copy was the volume's data before a move, a restore or `assign`.
   * - `unused`: the copy was created for a task that never started.
   * - `removed`: the copy stayed behind when a volume of this name was removed.
   * - `unknown`: the copy's relation to the volume is unknown.
   */
  readonly Status: 'current' | 'secondary' | 'outdated' | 'unused' | 'removed' | 'unknown';
}

/** Data that a move, an import or a restore has replaced. It is kept for a week in a volume with another name. */
export interface ListedOldCopy extends ListedCopy {
  readonly Name: string;
  /** When the old copy expires, in RFC 3339. */
  readonly KeptUntil: string;
}

/** An element of GET /swarm/volume-copies: data on a node that is not the current data of a recorded volume. */
export interface OtherCopy extends Omit<ListedCopy, 'Status'> {
  /** The path, if the copy is a host directory. */
  readonly Path?: string;
  readonly Name: string;
  /** The stack that the copy was created for. Empty when the node doesn't know. */
  readonly Stack: string;
  /**
   * - `outdated`: the volume is on another node, and this copy is its former data.
   * - `unknown`: the volume is on another node, and this copy's relation to it is unknown.
   * - `old`: a move, an import or a restore has replaced this copy.
   * - `removed`: the copy stayed behind when the volume was removed. No task starts on it.
   * - `in-use`: a service, such as a global service, mounts the copy without a record.
   * - `unused`: no service mounts the copy.
   */
  readonly Status: 'outdated' | 'unknown' | 'old' | 'removed' | 'in-use' | 'unused';
  /** Whether the user may need this copy, because the volume's current data is lost or is on a node that is down. */
  readonly IsLastResort: boolean;
  /** Whether this is the data of the volume's own host, which has joined again as a new node. */
  readonly IsRejoined?: true;
  /** When an old copy expires, RFC 3339. The old copy of a directory stays until the user deletes it. */
  readonly KeptUntil?: string;
}

/** Returns the name of the service or replica that mounts a volume, such as `db` or `db.2`. */
export function userName({ Service, Slot }: Pick<ListedVolumeUser, 'Service' | 'Slot'>): string {
  return Slot === undefined ? Service : `${Service}.${Slot}`;
}

/** Returns the volume's state for display, such as `node down`, or its operation, such as `being moved to node h2`. */
export function stateText({ State, Operation }: Pick<InspectedVolume, 'State' | 'Operation'>): string {
  if (State === 'busy' && Operation) return Operation.Description;
  return State === 'ambiguous' ? 'needs a choice' : State.replace('-', ' ');
}

/** Explains how the volumes or the pinned slot in a task's preview bind the task to its node. */
export function boundText(names: readonly string[]): string {
  if (names.every(isSlotPin)) return 'pinned to its node';
  return `stays with ${nounWithNames('volume', names)}`;
}

/** The body of POST /swarm/volumes/NAME/assign. */
export interface AssignRequest {
  readonly Node: string;
  /** Confirms that the node has no copy, so that tasks start without the data. */
  readonly Empty?: boolean;
}

export interface AssignResponse {
  readonly Name: string;
  readonly Node: string;
  /** False when the volume already was on that node. */
  readonly IsChanged: boolean;
  /** The copies that tasks no longer use. They stay on their nodes. */
  readonly GivenUp: readonly ListedCopy[];
  readonly Warnings: readonly string[];
}

/** The response of DELETE /swarm/volumes/NAME. */
export interface RemoveResponse {
  /** Warnings about data that stays on nodes. */
  readonly Warnings: readonly string[];
}

/** A service whose mounts don't behave as its spec suggests. */
export interface MountWarning {
  readonly Service: string;
  readonly Message: string;
  readonly Remedy: string;
}

/** The response of POST /swarm/volumes/NAME/remove/plan. */
export interface VolumeRemovalPlan extends ActionPlan {
  readonly DeletesData: boolean;
}

/** The response of POST /swarm/volumes/NAME/move/plan. */
export interface MovePlan extends ActionPlan {
  /** The node that the plan is for. Absent when no node was named and none is suitable. */
  readonly NodeID?: string;
  /** Why a drain does not move this volume or the volumes mounted with it. `Reason` is printed after "because". With `HasFile`, no command moves them. */
  readonly Stays?: {
    readonly Reason: string;
    readonly Volumes: readonly string[];
    readonly HasFile?: boolean;
  };
  /** All other nodes, with the best target first. */
  readonly Targets: readonly { readonly ID: string; readonly Name: string; readonly Refusal?: string }[];
}
