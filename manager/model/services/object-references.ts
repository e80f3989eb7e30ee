/**
 * The networks, secrets and configs that a service refers to. The store checks that they exist when it applies an entry, because
 * checks before the proposal can't prevent a conflict between two writers.
 */
import type { ServiceSpec } from '../../../proto/objects/objects.ts';
import { isPredefinedNetwork, networkOfTarget } from '../networks/network-attachment.ts';
import type { View } from '../view.ts';

/** Kinds of objects that services refer to. */
export const referredKinds = ['network', 'secret', 'config'] as const;
export type ReferredKind = (typeof referredKinds)[number];

export interface Reference {
  readonly kind: ReferredKind;
  /** The object's id. Older Docker clients may send a network's name instead. */
  readonly target: string;
  /** The object's name. */
  readonly name: string;
}

/** Returns a service's references without duplicates, in the spec's order. */
export function referencesOf(spec: ServiceSpec): Reference[] {
  const { Networks, ContainerSpec } = spec.TaskTemplate;
  const found = new Map<string, Reference>();
  const note = (kind: ReferredKind, target: string, name: string): void => {
    if (!found.has(`${kind} ${target}`)) found.set(`${kind} ${target}`, { kind, target, name });
  };
  for (const { Target } of Networks ?? []) if (!isPredefinedNetwork(Target)) note('network', Target, Target);
  for (const { SecretID, SecretName } of ContainerSpec.Secrets ?? []) note('secret', SecretID, SecretName);
  for (const { ConfigID, ConfigName } of ContainerSpec.Configs ?? []) note('config', ConfigID, ConfigName);
  return [...found.values()];
}

/** The references of `spec` that `before` does not have. */
export function addedReferences(spec: ServiceSpec, before: ServiceSpec | undefined): Reference[] {
  if (before === spec) return [];
  const references = referencesOf(spec);
  if (before === undefined || references.length === 0) return references;
  const known = new Set(referencesOf(before).map(({ kind, target }) => `${kind} ${target}`));
  return references.filter(({ kind, target }) => !known.has(`${kind} ${target}`));
}

/** The first of `references` that does not exist. */
export function firstMissing(view: View, references: readonly Reference[]): Reference | undefined {
  return references.find(({ kind, target }) => {
    if (kind === 'network') return networkOfTarget(view, target) === undefined;
    return view.get(kind, target as never) === undefined;
  });
}
