/**
 * Finds volumes that may have a service's data under another name, after a project, service, volume or path was renamed. Compose
 * starts with an empty volume in that case. A deploy does the same, and says where the old data is. Pure.
 */

import type { ListedVolume } from '../../../proto/api/volumes.ts';
import type { Mount, ServiceSpec } from '../../../proto/objects/objects.ts';
import { serviceOption } from '../../../proto/options/service-options.ts';
import { isSlotPin, volumeMountsOf } from '../../../proto/options/volume-mounts.ts';
import { isDirectoryName } from '../../../proto/syntax/host-directory.ts';
import { shoal } from '../../../proto/syntax/recommended-commands.ts';
import { isAnonymousVolumeOf, isNamedAfter, projectServiceLabel } from './project.ts';

/** A volume that has data, whether or not the cluster has a record of it. */
export interface KnownVolume {
  readonly name: string;
  readonly stack: string;
  readonly node: string;
  readonly isRecorded: boolean;
  readonly isMounted: boolean;
  /** Whether the volume belongs to the project's stack, but no service in any profile mounts it. */
  readonly isStray: boolean;
}

/** A volume as GET /swarm/volumes and /swarm/volume-copies list it. */
type Listed = Pick<ListedVolume, 'Name' | 'Stack' | 'Node'>;

export interface ProjectNames {
  readonly stackName: string;
  /** The services of all profiles. */
  readonly services: readonly string[];
  readonly volumes: readonly string[];
}

/** Whether the volume is named after a relative path, such as `shop_data-d888200a`. This includes paths that are used in place. */
export function isOfRelativePath(name: string): boolean {
  return /_[^_]+-[0-9a-f]{8}(\.at-\w{8})?$/.test(name);
}

/**
 * Returns the volume's project. The record can be wrong if the volume was imported or assigned before the project's first deploy. It then names no
 * stack, or a stack whose name is a prefix of the project's name.
 */
export function projectOf({ Name, Stack }: Omit<Listed, 'Node'>, projects: readonly string[]): string {
  const byName = Name.slice(0, Math.max(0, Name.lastIndexOf('_')));
  if (isOfRelativePath(Name)) return byName;
  return Stack || (projects.find((one) => isNamedAfter(one, Name)) ?? byName);
}

export function knownVolumes(
  { stackName, services, volumes }: ProjectNames,
  records: readonly ListedVolume[],
  copies: readonly (Listed & { readonly Status: string })[],
): KnownVolume[] {
  const isWanted = (name: string) =>
    volumes.includes(name) ||
    volumes.includes(name.replace(/\.(file|written|at-\w{8})$/, '')) ||
    services.some((service) => isAnonymousVolumeOf(stackName, service, name));
  const known = ({ Name, Stack, Node }: Listed, isRecorded: boolean, isMounted: boolean) => {
    const stack = projectOf({ Name, Stack }, [stackName]);
    const isStray = stack === stackName && !isWanted(Name);
    return { name: Name, stack, node: Node, isRecorded, isMounted, isStray };
  };
  return [
    ...records
      .filter(({ ID, Name, State }) => ID !== '' && State !== 'reserved' && !isSlotPin(Name))
      .map((one) => known(one, true, one.Users.length > 0)),
    ...copies
      .filter(({ Status }) => Status === 'unused' || Status === 'in-use')
      .map((one) => known(one, false, one.Status === 'in-use')),
  ];
}

/** `flags` are passed to `volume copy`. */
export function copyCommand({ name, node, isRecorded }: KnownVolume, to: string, flags: string): string {
  const record = isRecorded ? '' : `${shoal} volume assign ${name} ${node} && `;
  return `${record}${shoal} volume copy ${flags} ${name} ${to}`;
}

/** A volume that does not exist yet, with a note that lists its possible predecessors, the most likely first. */
export interface NewVolume {
  readonly name: string;
  readonly note: string;
}

/** Without a limit, the note could list every volume that was ever deployed. */
const mostNamed = 3;

/** `specs` are the stack's services after the deploy. A volume that only standalone containers have used counts as new. */
export function newVolumeNotes(
  stackName: string,
  specs: readonly ServiceSpec[],
  deployed: readonly ServiceSpec[],
  known: readonly KnownVolume[],
): NewVolume[] {
  const taken = new Set([...deployed.flatMap(namesOf), ...known.map(({ name }) => name)]);
  return specs.flatMap((spec) => {
    if (spec.Mode.Global || serviceOption(spec.Labels, 'volume.sticky') === false) return [];
    const service = spec.Labels[projectServiceLabel] ?? spec.Name;
    // Skip the volumes that this service stops mounting, because the manager already reports them.
    const before = deployed.filter(({ Name }) => Name === spec.Name);
    const own = [spec, ...before].flatMap(namesOf).map(withoutSlot);
    const targets = before.flatMap(volumesOf).map(({ Target }) => Target);
    const replacing = volumesOf(spec).filter(({ Target }) => targets.includes(Target));
    const isFormer = ({ name, isStray }: KnownVolume) =>
      (isStray || isAnonymousVolumeOf(stackName, service, name)) && !own.includes(withoutSlot(name));
    const written = volumeMountsOf(spec, '').filter(({ isLocal, isWritable }) => isLocal && isWritable);
    return written.flatMap(({ nameIn }) => {
      const name = nameIn(1);
      if (taken.has(name) || replacing.some(({ Source = '' }) => withoutSlot(Source) === withoutSlot(name)))
        return [];
      taken.add(name);
      const rest = name.slice(stackName.length);
      const isOfOtherProject = ({ name: other, stack, isMounted }: KnownVolume) =>
        stack !== stackName && !isMounted && other.replace(/\.at-\w{8}$/, '') === stack + rest;
      const ending = (one: string) => one.split('.').slice(1).join();
      const isAlike = (one: KnownVolume) => Number(ending(one.name) === ending(name));
      const others = [
        ...known.filter(isFormer).sort((a, b) => isAlike(b) - isAlike(a)),
        ...known.filter(isOfOtherProject),
      ].slice(0, mostNamed);
      const ways = others.map((other) => whereabouts(stackName, other, name));
      return ways.length > 0
        ? [{ name, note: `${service}: volume ${name} starts empty. ${ways.join('. ')}` }]
        : [];
    });
  });
}

function volumesOf({ TaskTemplate }: ServiceSpec): Mount[] {
  return (TaskTemplate.ContainerSpec.Mounts ?? []).filter(({ Type }) => Type === 'volume');
}

function namesOf(spec: ServiceSpec): string[] {
  return volumeMountsOf(spec, '').map(({ nameIn }) => nameIn(1));
}

function withoutSlot(name: string): string {
  return name.replace(/\.(\d+|\{\{\.Task\.Slot\}\})$/, '');
}

function whereabouts(stackName: string, other: KnownVolume, name: string): string {
  const isOwn = other.stack === stackName;
  const ways = [
    ...(isDirectoryName(other.name) ? [] : [`run \`${copyCommand(other, name, '--force')}\``]),
    ...(isOwn ? [] : [`run \`${shoal} compose down\` and deploy with -p ${other.stack}`]),
  ];
  const whose = isOwn ? 'and the project no longer mounts it' : `and belongs to project ${other.stack}`;
  return `Volume ${other.name} on node ${other.node} has data, ${whose}. If that is this service's data, ${ways.join(', or ') || 'mount its directory again'}`;
}
