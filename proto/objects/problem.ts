/** A problem of the cluster. The leader stores those that only a check of the hosts can find. */
import type { NodeId, TaskId } from './ids.ts';

export type ProblemKind =
  | 'missing-replicas'
  | 'crash-loop'
  | 'repeated-failures'
  | 'out-of-memory'
  | 'restarts-exhausted'
  | 'addresses-exhausted'
  | 'update-stuck'
  | 'update-rolled-back'
  | 'job-failed'
  | 'backup'
  | 'volume'
  | 'replication'
  | 'disk-full'
  | 'memory-full'
  | 'connections-full'
  | 'processes-full'
  | 'node-down'
  | 'engine'
  | 'self-test'
  | 'repair'
  | 'silent-task'
  | 'network'
  | 'connection'
  | 'entry-address'
  | 'image'
  | 'image-outdated'
  | 'manager'
  | 'unchecked'
  | 'route'
  | 'clock'
  | 'certificate'
  | 'manager-unreachable'
  | 'quorum-at-risk'
  | 'no-quorum'
  | 'configuration';

export interface ProblemObject {
  readonly Type: 'cluster' | 'node' | 'service' | 'volume' | 'network' | 'image' | 'user';
  /** The object's id. Empty when the object is the cluster. */
  readonly ID: string;
  readonly Name: string;
}

/** One way to deal with a problem. */
export interface Remedy {
  /** What the remedy does, when it applies, and which data it discards. */
  readonly Text: string;
  /** A complete shell command. Unless it is read-only, it fixes the problem if the condition in `Text` holds. */
  readonly Command?: string;
  /** The host on which root has to run the command. If absent, any client of the cluster can run it. */
  readonly Host?: string;
  /** Set when the command only shows more information about the problem. */
  readonly IsReadOnly?: true;
  /** When the remedy's data was saved, in RFC 3339. Clients compute the age, so that the list doesn't change as time passes. */
  readonly DataFrom?: string;
}

export interface Advised {
  /** The remedies, best first. */
  readonly Advice: readonly Remedy[];
  /** The same remedies as lines of text. */
  readonly Remedies: readonly string[];
}

export interface Problem extends Advised {
  /** The id stays the same while the problem lasts, even if its kind or cause changes. */
  readonly ID: string;
  readonly Kind: ProblemKind;
  readonly Object: ProblemObject;
  /** A sentence that describes the problem without naming the object. It may contain text from users, but no output of their programs. */
  readonly Cause: string;
  /** The part of the cause that only admins see. The API appends it to their `Cause`, and neither returns nor announces this field. */
  readonly AdminDetail?: string;
  /** The remedies that admins get instead of the others. Like `AdminDetail`, this field is neither returned nor announced. */
  readonly AdminAdvice?: Advised;
  /** What users who may access only certain stacks get instead, if the problem names tasks of any stack. It is neither returned nor announced. */
  readonly ForLimitedUsers?: Advised & Pick<Problem, 'Cause' | 'Explains'>;
  /** The IDs of problems that follow from this one. `shoal doctor` leaves them out. */
  readonly Explains?: readonly string[];
  /** Marks advice about something that works. Only /swarm/diagnosis has such notes, and webhooks get those about outdated images. */
  readonly IsNote?: true;
  /** When the problem began, in RFC 3339. */
  readonly Since: string;
  /** Set when the problem results from a normal update or restart. No notification is sent then. */
  readonly IsPlanned?: true;
  /** The task whose log may show the cause. */
  readonly TaskID?: TaskId;
  /** What `shoal doctor --fix` does about the problem. */
  readonly Fix?: { readonly action: 'renew-certificate' | 'prune-images'; readonly nodeId: NodeId };
}
