/** The response of /swarm/problems: what is wrong in the cluster, and what to do about it. */
import type { NodeId, TaskId } from '../objects/ids.ts';

export const problemKinds = [
  'missing-replicas',
  'crash-loop',
  'restarts-exhausted',
  'addresses-exhausted',
  'update-stuck',
  'update-rolled-back',
  'job-failed',
  'backup',
  'volume',
  'disk-full',
  'node-down',
  'engine',
  'network',
  'route',
  'clock',
  'certificate',
  'manager-unreachable',
  'quorum-at-risk',
  'no-quorum',
  'configuration',
] as const;

export type ProblemKind = (typeof problemKinds)[number];

export interface ProblemObject {
  readonly Type: 'cluster' | 'node' | 'service' | 'volume' | 'network' | 'user';
  /** Empty for the cluster. */
  readonly ID: string;
  readonly Name: string;
}

/** One way to deal with a problem. */
export interface Remedy {
  /** What it does, when it applies, and which data it discards. */
  readonly Text: string;
  /** A complete line for a shell. Unless it is read-only, it ends the problem if the condition in `Text` holds. */
  readonly Command?: string;
  /** The name of the host on which root has to run the command. Without it, any client of the cluster can. */
  readonly Host?: string;
  /** The command only shows more about the problem. */
  readonly IsReadOnly?: true;
  /** The time of the data that it brings back, in RFC 3339. Clients show the age, which would keep changing the list. */
  readonly DataFrom?: string;
}

export interface Advised {
  /** The best remedy comes first. Managers of 0.3.0 don't send it, so clients read it with `adviceOf`. */
  readonly Advice: readonly Remedy[];
  /** The same remedies as lines of text. */
  readonly Remedies: readonly string[];
}

export interface Problem extends Advised {
  /** The same as long as the problem lasts, also when its kind or cause changes. */
  readonly ID: string;
  readonly Kind: ProblemKind;
  readonly Object: ProblemObject;
  /** A sentence about the object, without its name. It can contain what users and their programs wrote. */
  readonly Cause: string;
  /** When it began, in RFC 3339. */
  readonly Since: string;
  /** It follows from an update or a restart that is going as it should, so nobody is notified. */
  readonly IsPlanned?: true;
  /** The task whose log may show the cause. */
  readonly TaskID?: TaskId;
  /** What `shoal doctor --fix` does about it. */
  readonly Fix?: { readonly action: 'renew-certificate' | 'prune-images'; readonly nodeId: NodeId };
}

/** `cluster`, a node's name, or the type and name of another object. */
export function objectText({ Type, Name }: ProblemObject): string {
  if (Type === 'cluster') return Type;
  return Type === 'node' ? Name : `${Type} ${Name}`;
}
