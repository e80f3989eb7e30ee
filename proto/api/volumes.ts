/** Requests and responses of /swarm/volumes. Docker's /volumes is about one engine, and stays with that engine. */

import type { BackupState, VolumeOperation, VolumeOutcome } from '../objects/volume.ts';
import { isSlotPin } from '../options/volume-mounts.ts';
import type { Advised } from './problems.ts';
import type { ActionPlan } from './services.ts';

/**
 * - `reserved`: no task has started on it yet.
 * - `busy`: it has an operation.
 * - `missing`, `replaced`: its node no longer has it, or has another volume of its name.
 * - `ambiguous`: it has no record because several nodes have data of that name, and a task waits for the user's choice.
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
] as const;
export type VolumeState = (typeof volumeStates)[number];

/** Absent where the node was not asked, did not answer in time, or can't see its engine's directories. */
export interface VolumeSize {
  /** In bytes. */
  readonly Size?: number;
  /** The last change of a file in it, RFC 3339. */
  readonly ChangedAt?: string;
}

/** An element of GET /swarm/volumes. Sizes are measured only with `?size=true`, so polling costs the nodes nothing. */
export interface ListedVolume extends VolumeSize {
  /** The id, the node and the generation are empty while the name has no record. */
  readonly ID: string;
  readonly Name: string;
  readonly Stack: string;
  readonly NodeID: string;
  readonly Node: string;
  /** The directory of the node that has the data. Absent for a volume of the engine. */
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
}

/** A service that mounts a volume. */
export interface ListedVolumeUser {
  readonly ServiceID: string;
  readonly Service: string;
  /** Absent when all slots mount the volume. */
  readonly Slot?: number;
  readonly IsWritable: boolean;
  /** Whether its tasks run only on the volume's node. Global services, for example, don't. */
  readonly IsBound: boolean;
}

/**
 * GET /swarm/volumes/NAME. It also answers for names that nodes have and the cluster does not record, with the state
 * `unrecorded`.
 */
export interface InspectedVolume extends Omit<ListedVolume, 'State'> {
  readonly State: VolumeState | 'unrecorded';
  /** The other volumes that tasks mount together with it, and that therefore have to be on its node. */
  readonly PlacedWith: readonly string[];
  /** The current copy first. */
  readonly Copies: readonly ListedCopy[];
  readonly OldCopies: readonly ListedOldCopy[];
}

/** A volume of the name on one node, as that node last reported it. */
export interface ListedCopy extends VolumeSize {
  readonly NodeID: string;
  readonly Node: string;
  readonly IsNodeDown: boolean;
  /**
   * `outdated`: it was the volume's data before a move, a restore or `assign`. `unused`: it was created for a task that
   * never started. `removed`: it stayed when a volume of this name was removed. `unknown`: nothing says how it
   * relates to the volume.
   */
  readonly Status: 'current' | 'outdated' | 'unused' | 'removed' | 'unknown';
}

/** Data that a move, an import or a restore has replaced. It is kept for a week in a volume with another name. */
export interface ListedOldCopy extends ListedCopy {
  readonly Name: string;
  /** RFC 3339. */
  readonly KeptUntil: string;
}

/** An element of GET /swarm/volume-copies: data on a node that is not the current data of a recorded volume. */
export interface OtherCopy extends VolumeSize {
  /** Of a directory of the node. */
  readonly Path?: string;
  readonly Name: string;
  /** The stack that it was created for; empty when the node doesn't know. */
  readonly Stack: string;
  readonly NodeID: string;
  readonly Node: string;
  readonly IsNodeDown: boolean;
  /**
   * - `outdated`, `unknown`: the volume is on another node, and this was its data, or nothing says what it is.
   * - `old`: a move, an import or a restore has replaced it.
   * - `removed`: it stayed behind when the volume was removed. No task starts on it.
   * - `in-use`, `unused`: a service mounts it without a record, as a global one does, or no service does.
   */
  readonly Status: 'outdated' | 'unknown' | 'old' | 'removed' | 'in-use' | 'unused';
  /** The volume's current data is lost or on a node that is down, so the user may need this copy. */
  readonly IsLastResort: boolean;
  /** When an old copy expires, RFC 3339. The old copy of a directory stays until the user deletes it. */
  readonly KeptUntil?: string;
}

/** `db` or `db.2`. */
export function userName({ Service, Slot }: Pick<ListedVolumeUser, 'Service' | 'Slot'>): string {
  return Slot === undefined ? Service : `${Service}.${Slot}`;
}

/** `node down`, or the operation: `being moved to node h2`. */
export function stateText({ State, Operation }: Pick<InspectedVolume, 'State' | 'Operation'>): string {
  if (State === 'busy' && Operation) return Operation.Description;
  return State === 'ambiguous' ? 'needs a choice' : State.replace('-', ' ');
}

/** What the names in a task's preview mean for the task. */
export function boundText(names: readonly string[]): string {
  if (names.every(isSlotPin)) return 'pinned to its node';
  return `stays with ${names.length === 1 ? 'volume' : 'volumes'} ${names.join(', ')}`;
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
  /** About data that stays on nodes. */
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
  /** Why a drain leaves the volume, and those that move with it, on their node. `Reason` completes "because …". */
  readonly Stays?: { readonly Reason: string; readonly Volumes: readonly string[] };
  /** All other nodes, the best first. */
  readonly Targets: readonly { readonly ID: string; readonly Name: string; readonly Refusal?: string }[];
}
