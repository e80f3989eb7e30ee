/** Stacks and imports refer to networks, secrets and configs by name; stored services refer to them by id. */
import type { ConfigId, SecretId } from '../../proto/objects/ids.ts';
import type { ServiceSpec } from '../../proto/objects/objects.ts';
import type { DataKind } from '../model/services/config-secret-versions.ts';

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

export const dataKinds = ['secret', 'config'] as const;

/** Returns a service's references to secrets or to configs in one form. `file` is the target in the container. */
export function dataReferences(
  spec: ServiceSpec,
  kind: DataKind,
): { id: SecretId | ConfigId; name: string; file: string | undefined }[] {
  const { Secrets = [], Configs = [] } = spec.TaskTemplate.ContainerSpec;
  return kind === 'secret'
    ? Secrets.map((ref) => ({ id: ref.SecretID, name: ref.SecretName, file: ref.File?.Name }))
    : Configs.map((ref) => ({ id: ref.ConfigID, name: ref.ConfigName, file: ref.File?.Name }));
}

/** Returns the ids of a stored service's secrets and configs, keyed by `kind name`. */
export function dataIdsOf(spec: ServiceSpec): Map<string, string> {
  return new Map(
    dataKinds.flatMap((kind) =>
      dataReferences(spec, kind).map(({ name, id }) => [`${kind} ${name}`, id] as const),
    ),
  );
}
