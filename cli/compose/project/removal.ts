/** Decides what `compose down` removes. In: the project, the stack's services, the cluster's volumes. Pure. */

import type { ListedVolume } from '../../../proto/api/volumes.ts';
import { slotPinName } from '../../../proto/options/volume-mounts.ts';
import { ShoalError } from '../../../proto/runtime/errors.ts';
import { shoal } from '../../../proto/syntax/recommended-commands.ts';
import { holdsOneFile } from '../../../proto/volumes/sent-files.ts';
import { isOfRelativePath } from './other-volumes.ts';
import {
  isAnonymousVolumeOf,
  isNamedAfter,
  type Project,
  type ProjectMount,
  serviceName,
} from './project.ts';

/** Returns the error for an unreadable profile, whose services would be mistaken for orphans. */
export function unknownOrphans(): ShoalError {
  return new ShoalError(
    'failed-precondition',
    '--remove-orphans needs the services of all profiles: fix what `docker compose --profile "*" config` reports',
  );
}

function servicesOf(project: Project, names: readonly string[]) {
  return Object.entries(project.services).filter(([name]) => names.length === 0 || names.includes(name));
}

/** Returns the names of the project's own volumes that these services mount. An empty `names` means all services. */
export function declaredVolumes(project: Project, names: readonly string[]): string[] {
  const mounts = servicesOf(project, names).flatMap(([, { volumes = [] }]) => volumes);
  return Object.entries(project.volumes ?? {})
    .filter(([key, { external }]) => !external && mounts.some(({ source }) => source === key))
    .map(([key, { name = key }]) => name);
}

type UsedVolume = Pick<ListedVolume, 'Name' | 'Stack' | 'Path' | 'Users'>;

export interface Removal {
  readonly project: Project;
  /** The services named on the command line. */
  readonly names: readonly string[];
  /** Maps the id of each service being removed to its name in the compose file. */
  readonly removed: ReadonlyMap<string, string>;
}

/**
 * Returns the volumes that Compose would remove, and a note for each volume that is kept. Volumes that replace a project
 * directory are kept, because Compose never removes a directory.
 */
export function volumesToRemove(
  { project, names, removed }: Removal,
  all: readonly UsedVolume[],
): { volumes: UsedVolume[]; notes: string[] } {
  const declared = declaredVolumes(project, names);
  const services = [...servicesOf(project, names).map(([name]) => name), ...removed.values()];
  const isNamedInFile = (name: string) =>
    Object.values(project.volumes ?? {}).some((one) => one.name === name);
  const volumes: UsedVolume[] = [];
  const notes: string[] = [];
  for (const volume of all) {
    const { Name, Stack, Users } = volume;
    const isAnonymous =
      !isNamedInFile(Name) && services.some((one) => isAnonymousVolumeOf(project.name, one, Name));
    const isOwn = isAnonymous || declared.includes(Name);
    const isUsed = Users.some(({ ServiceID }) => !removed.has(ServiceID));
    // Names can collide: project `a` with volume `b_c` and project `a_b` with volume `c` both give `a_b_c`.
    const isForeign =
      Users.length === 0 &&
      Stack !== project.name &&
      isNamedAfter(project.name, Name) &&
      isNamedAfter(Stack, Name);
    if (isOwn && isForeign)
      notes.push(
        `Volume ${Name} is kept, because it was created for project ${Stack}. To remove it, run: ${shoal} volume rm ${Name}`,
      );
    else if (isOwn && !isUsed) volumes.push(volume);
    else if (isOwn) notes.push(`Volume ${Name} is kept, because another service mounts it.`);
    else if (!isUsed && Stack === project.name && names.length === 0)
      notes.push(
        volume.Path
          ? `The directory ${volume.Path} is kept, because Compose would also keep it.`
          : `Volume ${Name} is kept, because ${isOfRelativePath(Name) || holdsOneFile(Name) ? 'it replaces a bind mount, which Compose would also keep' : 'the project does not declare it'}. To remove it, run: ${shoal} volume rm ${Name}`,
      );
  }
  return { volumes, notes };
}

/** Returns the slot pins in `recorded` that can be removed, because all data of their services is in the `gone` volumes. */
export function pinsToRemove(
  project: Project,
  names: readonly string[],
  gone: readonly string[],
  recorded: readonly string[],
): string[] {
  const isGone = ({ type, source }: ProjectMount) => {
    if (!source) return true;
    const { name = source, driver_opts } = project.volumes?.[source] ?? {};
    return type === 'volume' && !driver_opts && gone.includes(name);
  };
  const services = servicesOf(project, names).filter(([, { volumes = [] }]) => volumes.every(isGone));
  return recorded.filter((name) => {
    const slot = Number(name.slice(name.lastIndexOf('.') + 1));
    return services.some(([key]) => name === slotPinName(serviceName(project.name, key), slot));
  });
}
