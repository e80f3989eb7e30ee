/** Stacks and imports refer to networks, secrets and configs by name; stored services refer to them by id. */
import type { ConfigId, SecretId } from '../../proto/objects/ids.ts';
import type { ServiceSpec } from '../../proto/objects/objects.ts';

export type ReferenceKind = 'network' | 'secret' | 'config';

/** Networks of the engine, which have no id in the cluster. */
export const engineNetworks = new Set(['host', 'none', 'bridge']);

export function withIds(spec: ServiceSpec, idOf: (kind: ReferenceKind, name: string) => string): ServiceSpec {
  const task = spec.TaskTemplate;
  const container = task.ContainerSpec;
  const Networks = task.Networks?.map((one) => ({ ...one, Target: idOf('network', one.Target) }));
  const Secrets = container.Secrets?.map((one) => ({
    ...one,
    SecretID: idOf('secret', one.SecretName) as SecretId,
  }));
  const Configs = container.Configs?.map((one) => ({
    ...one,
    ConfigID: idOf('config', one.ConfigName) as ConfigId,
  }));
  const ContainerSpec = { ...container, ...(Secrets && { Secrets }), ...(Configs && { Configs }) };
  return { ...spec, TaskTemplate: { ...task, ContainerSpec, ...(Networks && { Networks }) } };
}

/** Returns the ids of a stored service's secrets and configs, keyed by `kind name`. */
export function dataIdsOf({ TaskTemplate: { ContainerSpec } }: ServiceSpec): Map<string, string> {
  const { Secrets = [], Configs = [] } = ContainerSpec;
  return new Map<string, string>([
    ...Secrets.map(({ SecretName, SecretID }) => [`secret ${SecretName}`, SecretID] as const),
    ...Configs.map(({ ConfigName, ConfigID }) => [`config ${ConfigName}`, ConfigID] as const),
  ]);
}
