/** The requests and responses of /stacks and of imports. */

export type StackObjectKind = 'service' | 'network' | 'secret' | 'config';

export interface StackObjectName {
  readonly kind: StackObjectKind;
  readonly name: string;
}

export interface StackSummary {
  readonly created: readonly StackObjectName[];
  readonly updated: readonly StackObjectName[];
  readonly removed: readonly StackObjectName[];
  readonly unchanged: readonly StackObjectName[];
  /** Warnings about the files, and about differences that a deploy can't apply. */
  readonly warnings: readonly string[];
}

export interface Refusal extends StackObjectName {
  readonly reason: string;
}

export interface ImportSummary {
  readonly created: readonly StackObjectName[];
  /** Objects whose names exist already. */
  readonly existing: readonly StackObjectName[];
  readonly refused: readonly Refusal[];
  /** Hostnames of nodes that get new labels. */
  readonly labelled: readonly string[];
  /** Hostnames without a node. */
  readonly absent: readonly string[];
  /** Names of new stacks. */
  readonly stacks: readonly string[];
}
