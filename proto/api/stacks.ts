/** The requests and responses of /stacks and of imports. */

import type { CompiledStack } from '../compose/compose.ts';
import { type Labels, stackLabel } from '../objects/objects.ts';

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
  /** The volumes that are recorded on their hosts; absent before 0.3.0. */
  readonly volumes?: readonly { readonly name: string; readonly hostname: string }[];
}

export interface DeployAnswer {
  Created: ObjectName[];
  Updated: ObjectName[];
  Removed: ObjectName[];
  Unchanged: ObjectName[];
  Warnings?: readonly string[] | null;
}

export interface ObjectName {
  Kind: string;
  Name: string;
}

/** The value of `filters` with which /services lists those of a stack. */
export function servicesFilter(stack: string): string {
  return JSON.stringify({ label: [`${stackLabel}=${stack}`] });
}

export function deployBody(compiled: CompiledStack, prune: boolean) {
  return {
    Source: compiled.source,
    Prune: prune,
    Compiled: {
      Services: compiled.services,
      Networks: compiled.networks,
      Secrets: compiled.secrets,
      Configs: compiled.configs,
      Places: Object.fromEntries(compiled.places),
    },
  };
}

/** `Spec`: the type of the specs, which managers have yet to check. */
export interface ImportBody<Spec = unknown> {
  readonly Origin: string;
  readonly Networks: readonly Spec[];
  readonly Configs: readonly Spec[];
  readonly Secrets: readonly Spec[];
  readonly Services: readonly Spec[];
  readonly NodeLabels: Readonly<Record<string, Labels>>;
  /** The tasks of services with volumes. */
  readonly Tasks?: readonly ImportedTask[];
}

/** Where a slot runs in the other cluster. */
export interface ImportedTask {
  /** The service's name. */
  readonly Service: string;
  readonly Slot: number;
  readonly Hostname: string;
}
