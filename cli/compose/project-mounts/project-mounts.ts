/**
 * Decides what the bind mounts and volumes of a Compose project become in a cluster. In: the project, and the files at its paths on the client and the
 * nodes. Out: the project with configs, volumes and constraints, a note for each choice, and refusals. A service never starts with an empty volume while
 * its data may exist elsewhere. Pure.
 */

import { isDockerSocket } from '../../../proto/options/docker-socket.ts';
import { leavingPinnedNode } from '../../../proto/problems/remedies.ts';
import { isShoalError } from '../../../proto/runtime/errors.ts';
import { shoal } from '../../../proto/syntax/recommended-commands.ts';
import { plural, shortList } from '../../../proto/syntax/wording.ts';
import { maxHostPaths } from '../../../proto/volumes/host-paths.ts';
import { hostNames } from '../../../proto/volumes/path-holders.ts';
import { type Project, serviceName } from '../project/project.ts';
import { sidecarOf } from '../project/shared-network.ts';
import { decideAbsolute, pathOnNodes } from './absolute-paths.ts';
import { macOwner } from './mac-owners.ts';
import { implicitVolumes, ofFormerPaths, ofOtherProjects, requireOwnVolume } from './other-data.ts';
import {
  afterMoves,
  choosePin,
  groupTies,
  isAvailable,
  type Pin,
  requireKnownVolume,
  requireNoAnonymousData,
  volumeTie,
} from './placement.ts';
import { decideProxies } from './proxies.ts';
import { decideRelative, possiblePaths } from './relative-paths.ts';
import { withMounts, withPins } from './rewrite.ts';
import { below, localVolumesOf, nameFor, type Source, usesOf } from './sources.ts';
import {
  asFiles,
  type CopiedPath,
  type Decided,
  type Decision,
  deployedNode,
  deployedSpec,
  hostsWithVolume,
  missingBelow,
  type PathCopy,
  type PlannedImport,
  recordOf,
  refuse,
  type Survey,
  serviceOf,
  servicesOf,
  type Tie,
} from './survey.ts';

export interface ResolvedMounts {
  readonly project: Project;
  readonly notes: readonly string[];
  /** The paths whose volumes exist, and may lack the client's edits. */
  readonly copied: readonly CopiedPath[];
  readonly refusals: readonly string[];
  readonly imports: readonly PlannedImport[];
}

/** Returns the name prefixes of all relevant volumes. */
export function wantedVolumes({ project, stackName, sources }: Survey): string[] {
  return [
    ...localVolumesOf(project, stackName).keys(),
    ...sources.map(({ relative }) => nameFor(stackName, relative)),
  ];
}

/** Like wantedVolumes, plus anonymous volumes and volumes that may have the data under another name. */
export function askedVolumes(survey: Survey): string[] {
  const { project, stackName, sources } = survey;
  const others = [...ofFormerPaths(survey), ...sources.flatMap((source) => ofOtherProjects(survey, source))];
  const names = [
    ...wantedVolumes(survey),
    ...Object.keys(project.services).map((key) => `${serviceName(stackName, key)}.`),
    ...others.map(({ name }) => name),
  ];
  return [...new Set(names)].slice(0, maxHostPaths);
}

/** Returns the paths that the nodes should examine. Their answers may lead to more paths, such as the directory where Compose ran. */
export function wantedPaths(survey: Survey): string[] {
  const paths = survey.sources.flatMap((source) =>
    source.form === 'relative'
      ? survey.hosts.flatMap((host) => possiblePaths(survey, source, host))
      : pathOnNodes(survey, source),
  );
  return [...new Set(paths)].filter((path) => path.startsWith('/'));
}

/** A deploy is one request of at most 4 MiB, in which the files are base64-encoded. */
const maxSentBytes = 2_560 * 1024;

type Attempt = <T>(subject: string, decide: () => T) => T | undefined;

export function decideMounts(reported: Survey): ResolvedMounts {
  const survey = afterMoves(reported);
  const refusals: string[] = [];
  const attempt: Attempt = (subject, decide) => {
    try {
      return decide();
    } catch (error) {
      if (!isShoalError(error)) throw error;
      refusals.push(`${subject} ${error.message}`);
      return undefined;
    }
  };
  const { stackName } = survey;
  const decided = decideSources(survey, attempt);
  const notes = decided.map(({ source, note }) => `${subjectOf(source)} ${note}`);
  for (const [name, uses] of localVolumesOf(survey.project, stackName)) {
    attempt(`volume ${name}`, () => requireKnownVolume(survey, name, uses));
    const found = recordOf(survey, name) ? [] : hostsWithVolume(survey, name);
    if (found.length === 1)
      notes.push(`volume ${name} exists on ${hostNames(found)}, and is reused with its existing data`);
  }
  for (const name of implicitVolumes(survey))
    notes.push(...[attempt(`volume ${name}`, () => requireOwnVolume(survey, name)) ?? []].flat());
  for (const key of Object.keys(survey.project.services))
    attempt(`${key}:`, () => requireNoAnonymousData(survey, key));
  attempt('the mounted files', () => requireFewFiles(decided));
  const proxied = decideProxies(survey);
  const project = withMounts(proxied.project, stackName, decided, {
    givesFilesToUser: survey.isMac === true,
  });
  const ties: Tie[] = [
    ...proxied.ties,
    ...networkTies(survey),
    ...decided.flatMap(({ tie }) => tie ?? []),
    ...[...localVolumesOf(project, stackName)].flatMap(
      ([name, uses]) => attempt(`volume ${name}`, () => volumeTie(survey, name, uses)) ?? [],
    ),
  ];
  const pins = groupTies(ties).flatMap((group) => {
    const subject = `${shortList(group.services, 3)}:`;
    const pin = attempt(subject, () => choosePin(survey, group));
    const reasons = new Set(group.ties.map(({ what }) => what));
    if (pin?.host)
      notes.push(
        `${subject} ${plural(group.services.length, 'stays', 'stay')} on node ${pin.host.name}, with ${shortList([...reasons], 3)}`,
      );
    if (pin?.host && !isAvailable(pin.host) && group.ties.some(({ kind }) => kind === 'proxy'))
      notes.push(`Node ${pin.host.name} takes no tasks now. To use another node, ${leavingPinnedNode}`);
    const left = group.services.filter(
      (key) =>
        !(key in project.services) &&
        deployedSpec(survey, key) &&
        deployedNode(survey, key) !== pin?.host?.id,
    );
    if (left.length > 0)
      notes.push(
        `${shortList(left, 3)}: must run on that node too. Run \`${shoal} compose up -d ${left.join(' ')}\``,
      );
    return pin ?? [];
  });
  const imports = decided
    .filter(({ needsImport }) => needsImport && refusals.length === 0)
    .flatMap(({ source }) => attempt(subjectOf(source), () => planImport(survey, source, pins)) ?? []);
  // Decide again as if the volumes existed, so that the next deploy finds nothing to change.
  if (imports.length > 0 && refusals.length === 0) return decideMounts(afterImports(reported, imports));
  notes.push(...proxied.notes, ...socketNotes(project, proxied.ties));
  return {
    project: withPins(project, pins),
    notes,
    copied: decided.flatMap((one) => copiedPath(survey, one) ?? []),
    refusals,
    imports: survey.imports ?? [],
  };
}

/** If a service or its sidecar must stay on a node, the other one must stay there too. */
function networkTies({ project, whole }: Survey): Tie[] {
  const all = { ...whole?.services, ...project.services };
  return Object.entries(project.services).flatMap(([key, service]): Tie[] => {
    const sidecar = sidecarOf(all, service);
    return sidecar ? [{ what: `the network of ${sidecar}`, kind: 'network', services: [key, sidecar] }] : [];
  });
}

/** The volume goes to the node that meets its services' constraints and has their other data. */
function planImport(survey: Survey, source: Source, pins: readonly Pin[]): PlannedImport {
  const host = pins.find(({ services }) => services.includes(source.uses[0]!.service))?.host;
  if (!host)
    refuse(
      'can’t be copied into a volume, because no node meets the placement constraints. Change the constraints',
    );
  return { ...copyOf(survey, source, nameFor(survey.stackName, source.relative)), host };
}

function copyOf(survey: Survey, source: Source, volume: string): PathCopy {
  return { source, volume, owner: macOwner(survey, source), missing: missingBelow(survey, source.path) };
}

/** A path that is missing or empty on the client is no edit, because a checkout usually lacks the data. */
function copiedPath(survey: Survey, { source, choice, keptIn }: Decided): CopiedPath | undefined {
  if (!keptIn || survey.local.get(source.path)?.Kind !== (keptIn.fileName ? 'file' : 'directory'))
    return undefined;
  return {
    ...copyOf(survey, source, keptIn.volume),
    fileName: keptIn.fileName,
    isMounted: (recordOf(survey, keptIn.volume)?.Users.length ?? 0) > 0,
    mountPoints: mountPointsIn(survey, source),
    isFirstCheckout: choice.kind !== 'volume' || (choice.origin ?? survey.origin) === survey.origin,
  };
}

function mountPointsIn(survey: Survey, source: Source): string[] {
  const uses = usesOf(survey.whole ?? survey.project);
  const paths = source.uses.flatMap(({ service, target }) => {
    const { configs = [], secrets = [] } = serviceOf(survey, service);
    const others = [...uses.filter((use) => use.service === service), ...configs, ...secrets];
    return others.flatMap((other) => below(target, other.target ?? '') ?? []);
  });
  return [...new Set(paths)].map((path) => `/${path}`);
}

function afterImports(survey: Survey, imports: readonly PlannedImport[]): Survey {
  const records = imports.map(({ volume, host }) => {
    return { Name: volume, NodeID: host.id, Node: host.name, State: 'ready', Users: [] };
  });
  return { ...survey, mayImport: false, imports, records: [...survey.records, ...records] };
}

/** Under Compose, a program with the Docker socket sees all containers of the project. A global service still does, with one task on each node. */
function socketNotes(project: Project, proxyTies: readonly Tie[]): string[] {
  const names = servicesOf(usesOf(project).filter(({ mount }) => isDockerSocket(mount.source ?? ''))).filter(
    (key) =>
      !project.services[key]?.deploy?.mode?.startsWith('global') &&
      !proxyTies.some(({ services }) => services.includes(key)),
  );
  const note = `${shortList(names, 3)}: the Docker socket shows only the containers of the task's own node`;
  return names.length > 0 ? [note] : [];
}

function requireFewFiles(decided: readonly Decided[]): void {
  const files = decided.flatMap(({ choice }) => (choice.kind === 'files' ? choice.files : []));
  const bytes = files.reduce((sum, file) => sum + (file.isDirectory ? 0 : file.bytes), 0);
  if (bytes > maxSentBytes)
    refuse(
      `total ${Math.ceil(bytes / 1024)} KiB, but a deploy can send only ${maxSentBytes / 1024} KiB. Put the largest files into an image, or into a volume with \`${shoal} volume import\``,
    );
}

function subjectOf({ form, path, relative, uses }: Source): string {
  return `${shortList(servicesOf(uses), 3)}: ${form === 'relative' ? relative : path}`;
}

function decideSources(survey: Survey, attempt: Attempt): Decided[] {
  const decided: Decided[] = [];
  const refused: Source[] = [];
  for (const source of survey.sources) {
    const contains = ({ form, path }: Source) =>
      form === 'relative' && below(path, source.path) !== undefined;
    const decide = (): Decision | undefined => {
      if (source.form !== 'relative') return decideAbsolute(survey, source);
      // Importing the enclosing directory will also import this source's data.
      if (refused.some(contains)) return asFiles(survey, source);
      const parents = decided.filter((one) => contains(one.source));
      const withData = parents.findLast(({ choice }) =>
        choice.kind === 'volume' ? !choice.isNew && !choice.subpath : choice.kind === 'in-place',
      );
      return decideRelative(survey, source, withData);
    };
    const decision = attempt(subjectOf(source), decide);
    if (decision) decided.push({ ...decision, source });
    else refused.push(source);
  }
  return decided;
}
