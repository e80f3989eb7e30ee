/**
 * Completes the specs of a stack's services that follow the rules of `compose up`. In: the specs of a deploy, and the deployed services.
 * Out: a spec with names for its anonymous volumes, with the volumes of its image, and with the host paths that it shares with other
 * services (proto/options/shared-paths.ts). Pure.
 */
import type { ServiceSpec } from '../../proto/objects/objects.ts';
import { matchesConstraints, parseConstraints } from '../../proto/options/placement-constraint.ts';
import { type OwnedPath, sharedPathOf, sharedPathsLabel } from '../../proto/options/shared-paths.ts';
import { hostPathOf } from '../../proto/options/volume-mounts.ts';
import { isWithin, serviceDirectoryName } from '../../proto/syntax/host-directory.ts';
import { mountsOf, withDeployedVolumes, withNamedVolumes } from '../../proto/volumes/kept-volumes.ts';
import type { View } from '../model/view.ts';
import { volumeNamed } from '../model/volumes/claims.ts';
import { keepsData, pathTieOf, plannedService } from '../model/volumes/rules.ts';

/** A service that writes to a path. */
interface Writer {
  readonly owned: OwnedPath;
  readonly constraints: readonly string[];
  readonly isDeployed: boolean;
}

/** `specs` are all services of the deploy. */
export function withDataRules(view: View, spec: ServiceSpec, specs: readonly ServiceSpec[]): ServiceSpec {
  if (!keepsData(plannedService(view, spec))) return spec;
  const deployed = view.find('service', 'name', spec.Name)[0]?.Spec;
  const named = withNamedVolumes(spec, deployed);
  return withSharedPaths(view, deployed ? withDeployedVolumes(named, deployed) : named, specs);
}

/** Services that their constraints put on different nodes share nothing, even if their paths are equal. */
function withSharedPaths(view: View, spec: ServiceSpec, specs: readonly ServiceSpec[]): ServiceSpec {
  if (pathTieOf(plannedService(view, spec)) === 'none') return spec;
  const shared = pathsOf(spec).flatMap((path) => {
    const owned = deployedOwner(view, spec, path) ?? chosenOwner(view, spec, path, specs);
    return owned && (owned.service !== spec.Name || owned.path !== path) ? [[path, owned]] : [];
  });
  if (shared.length === 0) return spec;
  return {
    ...spec,
    Labels: { ...spec.Labels, [sharedPathsLabel]: JSON.stringify(Object.fromEntries(shared)) },
  };
}

function pathsOf(spec: ServiceSpec, mounts = mountsOf(spec)): string[] {
  return mounts.flatMap((mount) => hostPathOf(mount) ?? []).filter((path) => !path.includes('{{'));
}

function writtenPathsOf(spec: ServiceSpec): string[] {
  return pathsOf(
    spec,
    mountsOf(spec).filter(({ ReadOnly }) => !ReadOnly),
  );
}

function constraintsOf({ TaskTemplate }: ServiceSpec): readonly string[] {
  return TaskTemplate.Placement?.Constraints ?? [];
}

/** A path keeps its record, whatever else a deploy changes. */
function deployedOwner(view: View, { Name }: ServiceSpec, path: string): OwnedPath | undefined {
  const deployed = view.find('service', 'name', Name)[0]?.Spec;
  const own = deployed && writtenPathsOf(deployed).includes(path) ? { service: Name, path } : undefined;
  return (deployed && sharedPathOf(deployed, path)) ?? own;
}

/** All services that may share a path choose the same writer: one whose data is recorded, or else the first in a fixed order. */
function chosenOwner(view: View, spec: ServiceSpec, path: string, specs: readonly ServiceSpec[]) {
  const writers = specs
    .filter((other) => pathTieOf(plannedService(view, other)) === 'together')
    .flatMap((other) => writersOf(view, other, path))
    .sort(
      (left, right) =>
        Number(right.isDeployed) - Number(left.isDeployed) ||
        left.owned.path.length - right.owned.path.length ||
        right.constraints.length - left.constraints.length ||
        left.owned.service.localeCompare(right.owned.service),
    );
  const recordOf = (owned: OwnedPath) => volumeNamed(view, serviceDirectoryName(owned.service, owned.path));
  if (recordOf({ service: spec.Name, path })) return undefined;
  const isReachable = ({ owned }: Writer) => {
    const node = view.get('node', recordOf(owned)?.NodeID);
    return node && matchesConstraints(parseConstraints(constraintsOf(spec)), node);
  };
  const isAsStrict = ({ constraints }: Writer) =>
    constraintsOf(spec).every((own) => constraints.includes(own));
  return (writers.find(isReachable) ?? writers.find(isAsStrict))?.owned;
}

/** Returns an entry for each path of `spec` that is written and contains `path`. */
function writersOf(view: View, spec: ServiceSpec, path: string): Writer[] {
  return writtenPathsOf(spec)
    .filter((written) => isWithin(written, path))
    .map((written) => {
      const deployed = deployedOwner(view, spec, written);
      const owned = deployed ?? { service: spec.Name, path: written };
      return { owned, constraints: constraintsOf(spec), isDeployed: deployed !== undefined };
    });
}
