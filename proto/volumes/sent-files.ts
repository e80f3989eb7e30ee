/** Describes the volumes that hold a Compose project's mounted files and directories, and what clients have sent to them. Pure. */
import { type Labels, type ServiceSpec, stackLabel } from '../objects/objects.ts';
import type { SentFiles, SentVersion } from '../objects/volume.ts';
import { serviceOption } from '../options/service-options.ts';
import { isOfProject } from '../syntax/host-directory.ts';
import { replacesBindMount } from './volume-options.ts';

/** The name of the only file in the volume of a written file. */
export const writtenFileName = 'file';

/** The label of a written file's volume, with the config that the container had changed. Its value is `DIGEST TIME`. */
const sentLabel = 'shoal.volume.sent';

/** The response of GET /swarm/volumes/NAME/sent. */
export interface SentState extends SentFiles {
  /** When the data was last replaced, if the volume began with an import. RFC 3339. */
  readonly ImportedAt?: string | undefined;
}

/** The body of POST /swarm/volumes/NAME/sent. Without `Version`, the volume keeps its data from now on. */
export interface SentRequest {
  readonly Version?: Omit<SentVersion, 'At'> | undefined;
}

/** The body of POST /swarm/volumes/NAME/compare. The response has the one of the `Digests` that the data has, if any. */
export interface Comparison {
  readonly Digests: readonly string[];
  /** The paths in the volume at which the engine may have created an empty file for another mount. */
  readonly MountPoints: readonly string[];
}

export interface ComparisonResult {
  readonly Digest?: string | undefined;
  /** The `UID:GID` of the volume's single file, or else of its top directory. */
  readonly Owner?: string | undefined;
}

/** Returns the volume that keeps a config once a container has written to it. Only the configs that replace a project's bind mounts have one. */
export function writtenVolumeOf(labels: Labels, config: string, target: string): string | undefined {
  const name = `${config}.written`;
  const isMountedFile = isOfProject(labels) && replacesBindMount(name);
  const isKept = serviceOption(labels, 'volume.sticky') !== false;
  return isMountedFile && isKept && serviceOption(labels, 'files.writable').includes(target)
    ? name
    : undefined;
}

/** Returns the volumes that the service's tasks create when they write to their mounted files. The tasks of a global service keep nothing. */
export function writtenVolumesOf({ Labels, Mode, TaskTemplate }: ServiceSpec): string[] {
  const configs = TaskTemplate.ContainerSpec?.Configs;
  if (!configs?.length || Mode.Global || Mode.GlobalJob) return [];
  return configs.flatMap(
    ({ ConfigName, File }) => writtenVolumeOf(Labels, ConfigName, File?.Name ?? '') ?? [],
  );
}

export function holdsOneFile(volume: string): boolean {
  return /\.(file|written)$/.test(volume);
}

export function writtenVolumeLabels(stack: string, { Digest, At }: SentVersion): Labels {
  return { [stackLabel]: stack, [sentLabel]: `${Digest} ${At}` };
}

export function sentVersionOf(labels: Readonly<Labels>): SentVersion | undefined {
  const [, Digest, At] = /^([\da-f-]{1,64}) ([\dTZ:.-]{1,32})$/.exec(labels[sentLabel] ?? '') ?? [];
  return Digest && At ? { Digest, At } : undefined;
}
