/** Detects two conflicts over a project's data. The data may exist under another name after a rename, or another project may use the same volume name. */
import { isDirectoryName } from '../../../proto/syntax/host-directory.ts';
import { shoal } from '../../../proto/syntax/recommended-commands.ts';
import { copyCommand, isOfRelativePath, type KnownVolume } from '../project/other-volumes.ts';
import { isAnonymousVolumeOf, isNamedAfter, runsAnywhere } from '../project/project.ts';
import { localVolumesOf, nameFor, type Source } from './sources.ts';
import {
  allowedHosts,
  deployedMountsOf,
  recordOf,
  refuse,
  type Survey,
  serviceOf,
  servicesOf,
  writersOf,
} from './survey.ts';

/** Returns other projects' volumes for the same relative path. */
export function ofOtherProjects({ known = [], stackName }: Survey, { relative }: Source): KnownVolume[] {
  return known.filter(({ name, stack }) => stack !== stackName && name === nameFor(stack, relative));
}

/** Returns the volumes that were created for relative paths which the project no longer mounts. */
export function ofFormerPaths({ known = [] }: Survey): KnownVolume[] {
  return known.filter(({ name, isStray }) => isStray && isOfRelativePath(name));
}

/** Infers the project's directories on a node from paths that the project used to mount. */
export function formerDirectories(survey: Survey, volumePaths: Readonly<Record<string, string>>): string[] {
  return Object.entries(volumePaths).flatMap(([name, path]) =>
    [...path.matchAll(/\//g)]
      .filter(({ index }) => name.startsWith(`${nameFor(survey.stackName, `.${path.slice(index)}`)}.at-`))
      .map(({ index }) => path.slice(0, index)),
  );
}

/** Whether the volume was created from the project's directory before that directory was moved or renamed. */
function isFromThisDirectory({ hosts, origin }: Survey, { name }: KnownVolume): boolean {
  return hosts.some(({ report }) => {
    const made = report.VolumeOrigins?.[name]?.Directory;
    return made !== undefined && made !== origin && made.split('-')[0] === origin?.split('-')[0];
  });
}

/**
 * Returns the volumes that probably have the source's data after a rename of the project's directory or of the path. Under Compose, the data would have
 * moved with the directory. While the project is deployed, the volume of a former path counts only if a service still mounts it.
 */
function renamedFrom(survey: Survey, source: Source): KnownVolume[] {
  const isFree = servicesOf(source.uses).every((key) => runsAnywhere(serviceOf(survey, key)));
  if (isFree || writersOf(survey, source).length === 0) return [];
  return [
    ...ofOtherProjects(survey, source).filter((one) => isFromThisDirectory(survey, one)),
    ...ofFormerPaths(survey).filter(({ isMounted }) => isMounted || survey.deployed.length === 0),
  ];
}

function waysTo(survey: Survey, source: Source, other: KnownVolume): string {
  const isOwn = other.stack === survey.stackName;
  const whose = isOwn ? 'a path that the project no longer mounts' : `project ${other.stack}`;
  const copy = isDirectoryName(other.name)
    ? 'rename the directory on that node too'
    : `copy it with \`${copyCommand(other, nameFor(survey.stackName, source.relative), `--node ${other.node}`)}\``;
  return `volume ${other.name} on node ${other.node} has data from ${whose}. To use that data, ${copy}, or ${isOwn ? 'mount the former path again' : `deploy with -p ${other.stack}`}`;
}

export function requireNotRenamed(survey: Survey, source: Source): void {
  const others = renamedFrom(survey, source);
  if (others.length === 0) return;
  const allowed = allowedHosts(survey, servicesOf(source.uses)).filter(({ report }) => !report.Problem);
  const host = allowed.find(({ name }) => name === others[0]!.node) ?? allowed[0];
  const empty = `${shoal} volume assign ${nameFor(survey.stackName, source.relative)} ${host?.name ?? 'NODE'} --empty`;
  refuse(
    `would start empty, but this path or the project’s directory seems to have been renamed: ${others.map((one) => waysTo(survey, source, one)).join('. Also, ')}. To start without data, run \`${empty}\``,
  );
}

/** Returns a warning for errors that suggest an import. The files to import may be outdated leftovers of an earlier import. */
export function newerDataHint(survey: Survey, source: Source): string {
  const unused = ofOtherProjects(survey, source).filter(({ isMounted }) => !isMounted);
  const [other] = [...renamedFrom(survey, source), ...unused];
  return other
    ? `. If this path or the project was renamed, these files may be outdated: ${waysTo(survey, source, other)}`
    : '';
}

/** Returns the volumes that have no explicit name, and are therefore prefixed with the project's name. */
export function implicitVolumes({ project, stackName, hosts }: Survey): string[] {
  const named = [...localVolumesOf(project, stackName)].flatMap(([name, [use]]) => {
    const key = use!.mount.source!;
    return name === `${stackName}_${key}` && !project.volumes?.[key]?.external ? [name] : [];
  });
  const anonymous = hosts
    .flatMap(({ report }) => report.Volumes.map(({ Name }) => Name))
    .filter((name) => Object.keys(project.services).some((key) => isAnonymousVolumeOf(stackName, key, name)));
  return [...new Set([...named, ...anonymous])];
}

/**
 * Refuses a volume of another project. Names can collide: project `a` with volume `b_c` and project `a_b` with volume `c` both give `a_b_c`. Returns a
 * note when the owner is uncertain, because an import or a restore infers the owner from the volume's name.
 */
export function requireOwnVolume(survey: Survey, name: string): string | undefined {
  const { hosts, stackName } = survey;
  const record = recordOf(survey, name);
  if (deployedMountsOf(survey, name.replace(/\.\d+$/, '.{{.Task.Slot}}')).length > 0) return undefined;
  const owner = hosts
    .filter(({ id }) => !record || id === record.NodeID)
    .flatMap(({ report }) => [
      report.Volumes.find(({ Name }) => Name === name)?.Stack,
      report.VolumeOrigins?.[name]?.Project,
    ])
    .find((one) => one !== undefined && isNamedAfter(one, name));
  if (owner === undefined || owner === stackName) return undefined;
  if (record && record.Users.length === 0 && (record.Generation ?? 1) > 1)
    return `volume ${name} is reused with its existing data, which may belong to project ${owner}`;
  return refuse(
    `belongs to project ${owner}, which has a volume with the same name. To give this project its own volume, set another \`name:\` in the compose file, or deploy with another -p. To share the data, declare it with \`external: true\` and \`name: ${name}\``,
  );
}
