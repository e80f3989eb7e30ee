/**
 * Names the volumes that an image declares and the project doesn't list. In: a service's spec with its resolved image, the deployed service, and the
 * image's volumes. Out: the spec with the added mounts. Pure.
 */
import { fullImageName } from '../../../proto/images/references.ts';
import { imageOf, isPinnedFrom, withoutDigest } from '../../../proto/images/resolution.ts';
import { type Mount, type ServiceSpec, stackLabel } from '../../../proto/objects/objects.ts';
import { shoal } from '../../../proto/syntax/recommended-commands.ts';
import type { ImageAnswer } from '../../../proto/volumes/image-volumes.ts';
import {
  cleanPath,
  keptMountsOf,
  mountsOf,
  newKeptMount,
  slotTemplate,
  unmountedPaths,
  withMounts,
} from '../../../proto/volumes/kept-volumes.ts';
import { isAnonymousVolumeOf, projectServiceLabel } from './project.ts';

export interface ServiceChange {
  readonly spec: ServiceSpec;
  /** The deployed service. `declared` lists the volumes of its image, if they are known. */
  readonly deployed?:
    | {
        readonly spec: ServiceSpec;
        readonly isRunning: boolean;
        readonly declared?: readonly string[] | undefined;
      }
    | undefined;
  /** The targets of the project's mounts. A directory that is sent as configs doesn't appear among the spec's mounts. */
  readonly targets?: readonly string[];
  /** The names of the cluster's volumes. */
  readonly volumes?: readonly string[];
}

/** A manager keeps a service's deployed digest when the new spec has the same tag and no digest. */
export function imageToRun({ spec, deployed }: ServiceChange): string {
  const stored = deployed && imageOf(deployed.spec);
  return stored && isPinnedFrom(stored, imageOf(spec)) ? stored : imageOf(spec);
}

function runsUnforced({ spec, deployed }: ServiceChange): boolean {
  const countOf = (one: ServiceSpec) => one.TaskTemplate.ForceUpdate ?? 0;
  return deployed?.isRunning === true && countOf(spec) <= countOf(deployed.spec);
}

/** Whether the service has running containers that this deploy keeps, because it has no new image and no forced update. */
export function keepsContainers(change: ServiceChange): boolean {
  const { deployed } = change;
  if (!deployed || !runsUnforced(change)) return false;
  const [next, stored] = [imageToRun(change), imageOf(deployed.spec)];
  return fullImageName(next) === fullImageName(stored) || isPinnedFrom(next, stored);
}

export function withImageVolumes(
  change: ServiceChange,
  answer: ImageAnswer,
): { spec: ServiceSpec; notes: string[]; refusals: string[] } {
  const { spec, deployed } = change;
  const name = spec.Labels[projectServiceLabel] ?? spec.Name;
  const before = deployed ? mountsOf(deployed.spec) : [];
  const earlier = deployed ? keptMountsOf(deployed.spec) : [];
  const mounts = [...mountsOf(spec)];
  const isGlobal = spec.Mode.Global !== undefined;
  const notes = answer.Volumes || keepsContainers(change) ? [] : [unknownNote(change, answer)];
  const refusals: string[] = [];
  const hadVolume = (path: string) => deployed?.declared?.map(cleanPath).includes(path) ?? true;
  for (const path of unmountedPaths(spec, answer.Volumes ?? earlier.map(({ Target }) => Target))) {
    if (change.targets?.map(cleanPath).includes(path)) continue;
    const isThere = ({ Target }: Mount) => cleanPath(Target) === path;
    const kept = earlier.find(isThere);
    const added = newKeptMount(spec, path, [...mounts, ...earlier]);
    const volumeOf = (replica: string) => added.Source.replace(slotTemplate, isGlobal ? 'NODE_ID' : replica);
    if (kept) mounts.push(kept);
    else if (runsUnforced(change) && !before.some(isThere) && hadVolume(path))
      refusals.push(unnamedData(name, path, volumeOf('1')));
    else {
      mounts.push(added);
      notes.push(
        `${name}: its image declares ${path} as a volume, which becomes volume ${volumeOf('N')} ${isGlobal ? 'on each node' : 'for replica N, which stays on its node'}`,
      );
    }
  }
  if (answer.Problem !== undefined && !keepsContainers(change))
    refusals.push(...unmountedData(name, change, mounts, answer.Problem));
  return { spec: mounts.length === mountsOf(spec).length ? spec : withMounts(spec, mounts), notes, refusals };
}

/** The note is the same for all services that share the image, so that it can be printed once. */
function unknownNote(change: ServiceChange, { Problem }: ImageAnswer): string {
  const image = withoutDigest(imageToRun(change));
  if (Problem === undefined)
    return `no node has ${image} yet, so the plan lacks the volumes that this image may declare. The deploy adds them, and --plan-version then asks for a new plan`;
  return `the volumes that ${image} declares are not known (${Problem}). Such a volume starts empty in each new container: list its path under the volumes of each service with that image`;
}

/** Reports the service's anonymous volumes that would stay unmounted. After `down`, only their names remain, which don't reveal the exact paths. */
function unmountedData(
  name: string,
  change: ServiceChange,
  mounts: readonly Mount[],
  problem: string,
): string[] {
  const left = (change.volumes ?? []).filter(
    (volume) =>
      isAnonymousVolumeOf(change.spec.Labels[stackLabel] ?? '', name, volume) &&
      !mounts.some(({ Source }) => Source === volume.replace(/[^.]+$/, slotTemplate)),
  );
  if (left.length === 0) return [];
  return [
    `${name}: it would start without its data in ${left.join(', ')}, because the volumes that ${withoutDigest(imageToRun(change))} declares are not known (${problem}). Try again, list the path under the service's volumes, or remove the data with \`${shoal} volume rm\``,
  ];
}

/** A new mount would replace the running container, and the data in its unnamed volume would be lost at once. */
function unnamedData(name: string, path: string, volume: string): string {
  return `${name}: its image declares ${path} as a volume, but the running containers have no named volume there, so their replacements would start without that data. To keep the data, stop writing to it, and run \`${shoal} compose exec -T ${name} tar -C ${path} -cf - . | ${shoal} volume import ${volume} -\`. Afterwards, or if you don't need the data, run \`${shoal} compose up -d --force-recreate ${name}\``;
}
