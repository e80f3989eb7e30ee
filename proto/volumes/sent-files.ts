/** Describes the volumes that hold a Compose project's mounted files and directories, and what clients have sent to them. Pure. */
import { type Labels, type ServiceSpec, stackLabel } from '../objects/objects.ts';
import type { SentFiles, SentVersion } from '../objects/volume.ts';
import { serviceOption } from '../options/service-options.ts';
import { isOfProject } from '../syntax/host-directory.ts';
import { replacesBindMount } from './volume-options.ts';

/** The name of the only file in the volume of a written file. */
export const writtenFileName = 'file';

/**
 * `compose up` lists in this label the targets at which a service reads a file that another mount can write to. It is no service option, because managers
 * refuse options that they don't know, and can do without this label.
 */
export const followedFilesLabel = 'com.docker.compose.followed-files';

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

/** Names the volume that keeps a config once a container has written to it. */
export function writtenVolumeOf(config: string): string {
  return `${config}.written`;
}

interface ChangingFile {
  readonly volume: string;
  readonly target: string;
  readonly isWritable: boolean;
}

/** Returns the mounted files that the service or another one can write to. A service that runs on any node has none. */
export function changingFilesOf({ Labels, Mode, TaskTemplate }: ServiceSpec): ChangingFile[] {
  const configs = TaskTemplate.ContainerSpec?.Configs;
  if (!configs?.length || Mode.Global || Mode.GlobalJob) return [];
  if (!isOfProject(Labels) || serviceOption(Labels, 'volume.sticky') === false) return [];
  const writable = serviceOption(Labels, 'files.writable');
  const targets = [...writable, ...(Labels[followedFilesLabel]?.split(',') ?? [])];
  return configs.flatMap(({ ConfigName, File }) => {
    const [volume, target] = [writtenVolumeOf(ConfigName), File?.Name ?? ''];
    if (!targets.includes(target) || !replacesBindMount(volume)) return [];
    return { volume, target, isWritable: writable.includes(target) };
  });
}

export function writtenVolumesOf(spec: ServiceSpec): string[] {
  return changingFilesOf(spec).map(({ volume }) => volume);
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
