/**
 * A rollback undoes some changes of a service, and must keep those that were made since. In: the earlier spec, the spec that is undone, and the
 * present spec. Out: the spec to return to. Pure.
 */
import type { ConfigId, SecretId } from '../../../proto/objects/ids.ts';
import { type Labels, type ServiceSpec, stackLabel } from '../../../proto/objects/objects.ts';
import { optionPrefix } from '../../../proto/options/service-options.ts';
import type { View } from '../view.ts';
import { type DataKind, withoutNumber, withVersions } from './config-secret-versions.ts';

interface Version {
  readonly kind: DataKind;
  readonly name: string;
  readonly id: SecretId | ConfigId;
}

function versionsOf(spec: ServiceSpec | undefined): Version[] {
  const { Secrets = [], Configs = [] } = spec?.TaskTemplate.ContainerSpec ?? {};
  return [
    ...Secrets.map(({ SecretName, SecretID }) => ({
      kind: 'secret' as const,
      name: SecretName,
      id: SecretID,
    })),
    ...Configs.map(({ ConfigName, ConfigID }) => ({
      kind: 'config' as const,
      name: ConfigName,
      id: ConfigID,
    })),
  ];
}

function idIn(spec: ServiceSpec | undefined, { kind, name }: Version): Version['id'] | undefined {
  return versionsOf(spec).find((other) => other.kind === kind && other.name === name)?.id;
}

/** Returns `spec` with the versions of secrets and configs that `present` has. */
export function withVersionsOf(present: ServiceSpec, spec: ServiceSpec): ServiceSpec {
  return withVersions(
    spec,
    new Map(versionsOf(spec).map((used) => [used.id, idIn(present, used) ?? used.id])),
  );
}

/** Returns `spec` with the newest version of each secret, because an earlier one may have leaked or been revoked. */
export function withNewestSecrets(view: View, spec: ServiceSpec): ServiceSpec {
  const secrets = versionsOf(spec).filter(({ kind }) => kind === 'secret');
  return withVersions(spec, new Map(secrets.map((used) => [used.id, newestId(view, used)])));
}

function newestId(view: View, { id }: Version): Version['id'] {
  const secret = view.get('secret', id as SecretId);
  return (secret && view.find('secret', 'name', withoutNumber(secret.Spec.Name))[0]?.ID) ?? id;
}

/**
 * Undoes the deploy that changed `earlier` into `undone`. The service keeps the rotations and the options that it has got since, such as a route's
 * password. `undone` and `present` are undefined if the deploy has removed the service.
 */
export function withLaterChanges(
  view: View,
  earlier: ServiceSpec,
  undone: ServiceSpec | undefined,
  present: ServiceSpec | undefined,
): ServiceSpec {
  const keptId = (used: Version) => {
    const presentId = idIn(present, used);
    if (presentId === undefined) return used.kind === 'secret' ? newestId(view, used) : used.id;
    // A deploy replaces only the stack's own objects. For others, it merely takes the newest version.
    const isOwn =
      view.get(used.kind, presentId as never)?.Spec.Labels[stackLabel] === earlier.Labels[stackLabel];
    return isOwn && presentId === idIn(undone, used) ? used.id : presentId;
  };
  const rotated = withVersions(earlier, new Map(versionsOf(earlier).map((used) => [used.id, keptId(used)])));
  return {
    ...rotated,
    Labels: withLaterOptions(earlier.Labels, undone?.Labels ?? {}, present?.Labels ?? {}),
  };
}

function withLaterOptions(earlier: Labels, undone: Labels, present: Labels): Labels {
  const isLater = (key: string) => key.startsWith(optionPrefix) && present[key] !== undone[key];
  return Object.fromEntries([
    ...Object.entries(earlier).filter(([key]) => !isLater(key)),
    ...Object.entries(present).filter(([key]) => isLater(key)),
  ]);
}
