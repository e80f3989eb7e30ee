/** Decides what `compose down` removes. In: the project, the stack's services, the cluster's volumes. Pure. */
import { slotPinName } from '../../options/volume-mounts.ts';
import { ShoalError } from '../../runtime/errors.ts';
import { isOfRelativePath } from './other-volumes.ts';
import {
  isAnonymousVolumeOf,
  isNamedAfter,
  type Project,
  type ProjectMount,
  serviceName,
} from './project.ts';

/** A service of a profile that can't be read would look like an orphan. */
export function unknownOrphans(): ShoalError {
  return new ShoalError(
    'failed-precondition',
    '--remove-orphans needs the services of all profiles: fix what `docker compose --profile "*" config` reports',
  );
}

function servicesOf(project: Project, names: readonly string[]) {
  return Object.entries(project.services).filter(([name]) => names.length === 0 || names.includes(name));
}

/** The names of the project's own volumes that these services mount. No `names` means all services. */
export function declaredVolumes(project: Project, names: readonly string[]): string[] {
  const mounts = servicesOf(project, names).flatMap(([, { volumes = [] }]) => volumes);
  return Object.entries(project.volumes ?? {})
    .filter(([key, { external }]) => !external && mounts.some(({ source }) => source === key))
    .map(([key, { name = key }]) => name);
}

/** As GET /swarm/volumes lists it. */
interface UsedVolume {
  readonly Name: string;
  readonly Stack: string;
  readonly Path?: string;
  readonly Users: readonly { readonly ServiceID: string }[];
}

export interface Removal {
  readonly project: Project;
  /** The services of the command line. */
  readonly names: readonly string[];
  /** The services that are removed: their names in the project, by their ids. */
  readonly removed: ReadonlyMap<string, string>;
}

/**
 * The volumes that Compose would remove, and a note for each that is kept. A volume that stands for a directory of the
 * project is not among them, because Compose never removes a directory.
 */
export function volumesToRemove<Volume extends UsedVolume>(
  { project, names, removed }: Removal,
  all: readonly Volume[],
): { volumes: Volume[]; notes: string[] } {
  const declared = declaredVolumes(project, names);
  const services = [...servicesOf(project, names).map(([name]) => name), ...removed.values()];
  const isNamedInFile = (name: string) =>
    Object.values(project.volumes ?? {}).some((one) => one.name === name);
  const volumes: Volume[] = [];
  const notes: string[] = [];
  for (const volume of all) {
    const { Name, Stack, Users } = volume;
    const isAnonymous =
      !isNamedInFile(Name) && services.some((one) => isAnonymousVolumeOf(project.name, one, Name));
    const isOwn = isAnonymous || declared.includes(Name);
    const isUsed = Users.some(({ ServiceID }) => !removed.has(ServiceID));
    // Project `a` with the volume `b_c` and project `a_b` with the volume `c` give it the same name.
    const isForeign =
      Users.length === 0 &&
      Stack !== project.name &&
      isNamedAfter(project.name, Name) &&
      isNamedAfter(Stack, Name);
    if (isOwn && isForeign)
      notes.push(
        `Volume ${Name} is kept, because it was made for project ${Stack}. To remove it, run: shoal volume rm ${Name}`,
      );
    else if (isOwn && !isUsed) volumes.push(volume);
    else if (isOwn) notes.push(`Volume ${Name} is kept, because another service mounts it.`);
    else if (!isUsed && Stack === project.name && names.length === 0)
      notes.push(
        volume.Path
          ? `The directory ${volume.Path} is kept, as Compose keeps it.`
          : `Volume ${Name} is kept, because ${isOfRelativePath(Name) ? 'it has the data of a directory, which Compose keeps too' : 'the project does not declare it'}. To remove it, run: shoal volume rm ${Name}`,
      );
  }
  return { volumes, notes };
}

/** The pins among the names `recorded` whose services have no data left on a node once the volumes `gone` are removed. */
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
