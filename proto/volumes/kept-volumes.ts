/**
 * Names the volumes that Docker would leave anonymous: an image's `VOLUME`, and a mount without a source. A task can find the data
 * of an earlier task only in a named volume, so each replica gets the volume `SERVICE.PATH.SLOT`. Pure.
 */
import { type Mount, type ServiceSpec, stackLabel } from '../objects/objects.ts';
import { isLocalVolume } from '../options/volume-mounts.ts';
import { clusterName } from '../syntax/cluster-name.ts';
import { hashOf } from '../syntax/host-directory.ts';

export const slotTemplate = '{{.Task.Slot}}';

/** A task's status names at most this many paths. Real images declare a few. */
export const maxImageVolumes = 100;

export function mountsOf(spec: ServiceSpec): readonly Mount[] {
  return spec.TaskTemplate.ContainerSpec.Mounts ?? [];
}

export function withMounts(spec: ServiceSpec, Mounts: Mount[]): ServiceSpec {
  const ContainerSpec = { ...spec.TaskTemplate.ContainerSpec, Mounts };
  return { ...spec, TaskTemplate: { ...spec.TaskTemplate, ContainerSpec } };
}

/** Images may declare paths in forms such as `data` and `/data/`. */
export function cleanPath(path: string): string {
  const parts = path.split('/').filter((part) => part !== '' && part !== '.');
  return `/${parts.join('/')}`;
}

/** The second name is for a path whose first name is taken, as with /a/b and /a-b. */
function sourcesFor({ Name }: ServiceSpec, target: string): [string, string] {
  const path = cleanPath(target);
  const sourceOf = (text: string) => `${Name}.${clusterName(text)}.${slotTemplate}`;
  return [sourceOf(path), sourceOf(`${path}-${hashOf(path)}`)];
}

/** Returns the mounts that have one of these names. */
export function keptMountsOf(spec: ServiceSpec): Mount[] {
  return mountsOf(spec).filter(({ Source = '', Target }) => sourcesFor(spec, Target).includes(Source));
}

/** Returns the mount that keeps the data at `Target`. Its name differs from the names of `others`. */
export function newKeptMount(spec: ServiceSpec, Target: string, others: readonly Mount[]) {
  const [plain, hashed] = sourcesFor(spec, Target);
  const Source = others.some((other) => other.Source === plain) ? hashed : plain;
  const stack = spec.Labels[stackLabel];
  const labelled = stack ? { VolumeOptions: { Labels: { [stackLabel]: stack } } } : {};
  return { Type: 'volume', Source, Target, ...labelled } satisfies Mount;
}

/** Returns the paths among `declared` at which the spec has no mount, config or secret. */
export function unmountedPaths(spec: ServiceSpec, declared: readonly string[]): string[] {
  const { Configs = [], Secrets = [] } = spec.TaskTemplate.ContainerSpec;
  const files = [...Configs, ...Secrets].map(({ File }) => File?.Name ?? '');
  const covered = [...mountsOf(spec).map(({ Target }) => Target), ...files].map(cleanPath);
  return [...new Set(declared.map(cleanPath))].filter((path) => !covered.includes(path)).sort();
}

/** Mounts a named volume at each of an image's `declared` paths that has no mount. Returns `spec` itself if there is none. */
export function withDeclaredVolumes(spec: ServiceSpec, declared: readonly string[]): ServiceSpec {
  const mounts = [...mountsOf(spec)];
  for (const path of unmountedPaths(spec, declared)) mounts.push(newKeptMount(spec, path, mounts));
  return mounts.length === mountsOf(spec).length ? spec : withMounts(spec, mounts);
}

export function isAnonymous({ Type, Source, VolumeOptions }: Mount): boolean {
  const { Name, Options = {} } = VolumeOptions?.DriverConfig ?? {};
  return Type === 'volume' && !Source && isLocalVolume(Name, Options);
}

/** Names the spec's anonymous volumes. `deployed` is the service's present spec, whose names stay. */
export function withNamedVolumes(spec: ServiceSpec, deployed?: ServiceSpec): ServiceSpec {
  if (!mountsOf(spec).some(isAnonymous)) return spec;
  const earlier = deployed ? keptMountsOf(deployed) : [];
  const mounts = [...mountsOf(spec)];
  for (const [at, mount] of mounts.entries()) {
    if (!isAnonymous(mount)) continue;
    const kept = earlier.find(({ Target }) => cleanPath(Target) === cleanPath(mount.Target));
    const named = kept ?? newKeptMount(spec, mount.Target, [...mounts, ...earlier]);
    mounts[at] = { ...named, ...mount, Source: named.Source ?? '' };
  }
  return withMounts(spec, mounts);
}

/** Adds the deployed volumes that a stack's file doesn't mention, because they come from the image. */
export function withDeployedVolumes(spec: ServiceSpec, deployed: ServiceSpec): ServiceSpec {
  const lacking = keptMountsOf(deployed).filter(
    ({ Source, Target }) =>
      unmountedPaths(spec, [Target]).length > 0 && !mountsOf(spec).some((own) => own.Source === Source),
  );
  return lacking.length === 0 ? spec : withMounts(spec, [...mountsOf(spec), ...lacking]);
}
