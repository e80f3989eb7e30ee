/** Finds a project's data under another name where Compose would have it, and another project's data under its name. */
import { isDirectoryName } from '../../syntax/host-directory.ts';
import { copyCommand, isOfRelativePath, type KnownVolume } from '../project/other-volumes.ts';
import { isAnonymousVolumeOf, isNamedAfter } from '../project/project.ts';
import { runsAnywhere } from './project.ts';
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

/** The volumes that other projects have for the same relative path. */
export function ofOtherProjects({ known = [], stackName }: Survey, { relative }: Source): KnownVolume[] {
  return known.filter(({ name, stack }) => stack !== stackName && name === nameFor(stack, relative));
}

/** The volumes of relative paths that the project no longer has. */
export function ofFormerPaths({ known = [] }: Survey): KnownVolume[] {
  return known.filter(({ name, isStray }) => isStray && isOfRelativePath(name));
}

/** The project's directories on a node, as far as the paths that it no longer has show them. */
export function formerDirectories(survey: Survey, volumePaths: Readonly<Record<string, string>>): string[] {
  return Object.entries(volumePaths).flatMap(([name, path]) =>
    [...path.matchAll(/\//g)]
      .filter(({ index }) => name.startsWith(`${nameFor(survey.stackName, `.${path.slice(index)}`)}.at-`))
      .map(({ index }) => path.slice(0, index)),
  );
}

/** Whether the volume was made from the project's directory while that had another path. */
function isFromThisDirectory({ hosts, origin }: Survey, { name }: KnownVolume): boolean {
  return hosts.some(({ report }) => {
    const made = report.VolumeOrigins?.[name]?.Directory;
    return made !== undefined && made !== origin && made.split('-')[0] === origin?.split('-')[0];
  });
}

/**
 * The volumes that probably have the source's data, because the project's directory or the path was renamed. Under
 * Compose, the data would have moved with the directory. A volume that the deployed project has done without is none.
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
  const whose = isOwn ? 'for a path that the project no longer mounts' : `of project ${other.stack}`;
  const copy = isDirectoryName(other.name)
    ? 'rename the directory on that node too'
    : `copy it with \`${copyCommand(other, nameFor(survey.stackName, source.relative), `--node ${other.node}`)}\``;
  return `volume ${other.name} on node ${other.node}, ${whose}, has data. To continue with that data, ${copy}, or ${isOwn ? 'mount the former path again' : `deploy with -p ${other.stack}`}`;
}

export function requireNotRenamed(survey: Survey, source: Source): void {
  const others = renamedFrom(survey, source);
  if (others.length === 0) return;
  const allowed = allowedHosts(survey, servicesOf(source.uses)).filter(({ report }) => !report.Problem);
  const host = allowed.find(({ name }) => name === others[0]!.node) ?? allowed[0];
  const empty = `shoal volume assign ${nameFor(survey.stackName, source.relative)} ${host?.name ?? 'NODE'} --empty`;
  refuse(
    `would start empty, and it or the project’s directory seems to be renamed: ${others.map((one) => waysTo(survey, source, one)).join('. Also, ')}. To start without data, run \`${empty}\``,
  );
}

/** For a refusal that suggests importing files, which may be what an earlier import has left behind. */
export function newerDataHint(survey: Survey, source: Source): string {
  const unused = ofOtherProjects(survey, source).filter(({ isMounted }) => !isMounted);
  const [other] = [...renamedFrom(survey, source), ...unused];
  return other
    ? `. If it or the project was renamed, these files may be outdated: ${waysTo(survey, source, other)}`
    : '';
}

/** The volumes whose names begin with the project's only because the project does not name them. */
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
 * Project `a` with the volume `b_c` and project `a_b` with the volume `c` give it the same name. Returns a note when
 * that is only possible: an import or a restore labels a volume by its name alone.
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
    return `volume ${name} is used with its data, which may be that of project ${owner}`;
  return refuse(
    `belongs to project ${owner}, which gives a volume the same name. To get a volume of this project, give it another \`name:\` in the compose file, or deploy with another -p. To share the data, declare it with \`external: true\` and \`name: ${name}\``,
  );
}
