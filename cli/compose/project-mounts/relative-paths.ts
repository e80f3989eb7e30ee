/** Decides what replaces a relative bind mount: files sent with the deploy, a volume, or a path on a node. */

import { shoal } from '../../../proto/syntax/recommended-commands.ts';
import { hostPathLabel, originLabel, type PathState } from '../../../proto/volumes/host-paths.ts';
import { describeUnaskedHosts, hasData, isSameFile } from '../../../proto/volumes/path-holders.ts';
import { writtenFileName } from '../../../proto/volumes/sent-files.ts';
import { hashOf, runsAnywhere, serviceName } from '../project/project.ts';
import { macOwner, numericUser, ownerAdvice } from './mac-owners.ts';
import { formerDirectories, newerDataHint, requireNotRenamed } from './other-data.ts';
import { below, nameFor, normalized, type Source, splitPath } from './sources.ts';
import {
  allowedHosts,
  asFiles,
  type Choice,
  type Decided,
  type Decision,
  deployedMounts,
  deployedMountsOf,
  deployedNode,
  deployedSpec,
  directoriesOf,
  directoriesOfService,
  type Host,
  hostsWithVolume,
  isDeployedAsFiles,
  isEngineBefore,
  isTextFile,
  mayCreate,
  missingBelow,
  quoted,
  recordOf,
  refuse,
  type Survey,
  serviceOf,
  servicesOf,
  slotPinsOf,
  writersOf,
} from './survey.ts';

/** A path on a node. `state` is undefined when the node could not examine the path. */
interface Place {
  readonly host: Host;
  readonly path: string;
  readonly state: PathState | undefined;
}

/** The first Docker Engine version that supports a mount's `subpath`. Older engines would mount the whole volume. */
const firstEngineWithSubpaths = 26;

/** Returns a source's volume names: for a directory, for an imported file, for a file that a container has written to, and the prefix for paths that are used in place. */
function volumeNames({ stackName }: Survey, { relative }: Source) {
  const name = nameFor(stackName, relative);
  return { name, fileName: `${name}.file`, written: `${name}.written`, inPlace: `${name}.at-` };
}

/** `parent` is the nearest mounted directory above the source that has data. */
export function decideRelative(survey: Survey, source: Source, parent: Decided | undefined): Decision {
  const { name } = volumeNames(survey, source);
  const local = survey.local.get(source.path);
  const decision =
    importedVolume(survey, source) ??
    fileVolume(survey, source) ??
    existingVolume(survey, source) ??
    keptInPlace(survey, source) ??
    (silentHolder(survey, source) ? undefined : sentFiles(survey, source)) ??
    (parent && partOfParent(survey, source, parent));
  if (decision) return decision;
  if (local?.Kind === 'missing' && isDeployedAsFiles(survey, source))
    refuse('was sent with the last deploy, but is missing on this machine. Restore it, or remove the mount');
  const places = placesOf(survey, source);
  const found = places.filter(({ state }) => hasData(state));
  requireRecordedData(survey, source, found);
  if (found.length > 0 || hasData(local)) return useData(survey, source, found);
  requireNotRenamed(survey, source);
  requireNoHiddenData(survey, source, places);
  if (local?.Kind === 'missing' && !mayCreate(source))
    refuse('does not exist. Create it, or set bind.create_host_path: true');
  const isWritten = source.uses.some(({ isWritable }) => isWritable);
  const advice =
    survey.isMac && isWritten
      ? `. ${ownerAdvice(name, source.path, `mkdir -p ${quoted(source.path)} && `)}`
      : '';
  return {
    choice: volumeChoice(survey, source, true),
    note: `is missing or empty here and on all nodes, and becomes volume ${name}${advice}`,
  };
}

/** Adds the command that makes a private file writable, which also stores it on a node's disk. */
function sentFiles(survey: Survey, source: Source): Decision | undefined {
  const decision = asFiles(survey, source);
  const state = survey.local.get(source.path);
  const isReadOnly = decision?.choice.kind === 'files' && !decision.choice.isWritable;
  if (!isReadOnly || !isTextFile(state) || !source.uses.some(({ isWritable }) => isWritable)) return decision;
  // The deploy is about to create the services' other volumes, on a node that is not chosen yet.
  const hasVolumes = source.uses.some(({ service }) =>
    serviceOf(survey, service).volumes?.some(({ type }) => type === 'volume'),
  );
  const lacksNode = hasVolumes && !nodeOfOtherData(survey, source);
  const hint = lacksNode ? `. NODE is the node of the other volumes, which \`${shoal} volume ls\` shows` : '';
  const command = importCommand(survey, source, { path: source.path, state }, lacksNode ? 'NODE' : undefined);
  return {
    ...decision,
    note: `${decision.note}. To make it writable, put it into a volume: \`${command}\`${hint}`,
  };
}

function importedVolume(survey: Survey, source: Source): Decision | undefined {
  const planned = survey.imports?.find((one) => one.source === source);
  return (
    planned && {
      choice: volumeChoice(survey, source, false),
      note: `is copied into volume ${planned.volume} on node ${planned.host.name}`,
    }
  );
}

/** Reuses the volume of a single file, which a user has imported or a container has written to. */
function fileVolume(survey: Survey, source: Source): Decision | undefined {
  const names = volumeNames(survey, source);
  const isImported = recordOf(survey, names.fileName) !== undefined;
  const volume = isImported ? names.fileName : names.written;
  const nodeId = recordOf(survey, volume)?.NodeID ?? hostsWithVolume(survey, volume)[0]?.id;
  if (!nodeId) return undefined;
  const fileName = isImported ? splitPath(source.path).name : writtenFileName;
  const keptIn = { volume, fileName };
  const note = `is in volume ${volume}${unusedPlace(survey, source)}`;
  // A node also gives a written file to containers that can't mount its volume.
  const apart = servicesOf(source.uses).filter((key) => runsApart(survey, key, nodeId));
  const needsCopies = apart.length > 0 || hostWithoutSubpaths(survey, nodeId);
  const files = !isImported && needsCopies && asFiles(survey, source);
  const missed = apart.length > 0 ? `. On other nodes, its changes don’t reach ${apart.join(', ')}` : '';
  if (files) return { ...files, note: note + missed, keptIn };
  requireSubpaths(survey, nodeId);
  return { choice: { kind: 'volume', name: volume, subpath: fileName }, note, keptIn };
}

/** Whether the service can't be tied to the node. */
function runsApart(survey: Survey, key: string, nodeId: string): boolean {
  const name = serviceName(survey.stackName, key);
  const records = survey.records.filter(({ Users }) => Users.some(({ Service }) => Service === name));
  return (
    runsAnywhere(serviceOf(survey, key)) ||
    records.some(({ NodeID }) => NodeID && NodeID !== nodeId) ||
    !allowedHosts(survey, [key]).some(({ id }) => id === nodeId)
  );
}

/** Reuses the volume from an import or an earlier deploy. A volume without writers has no data, and is ignored. */
function existingVolume(survey: Survey, source: Source): Decision | undefined {
  const { name } = volumeNames(survey, source);
  const local = survey.local.get(source.path);
  const copies = hostsWithVolume(survey, name);
  const isMounted = deployedMounts(survey, source.uses).some(({ Source }) => Source === name);
  // If the earlier deploy's tasks never started, its volume is empty and must not hide the client's data.
  const isUsed = copies.length > 0 || (isMounted && !hasData(local));
  const record = recordOf(survey, name);
  // Include the deployed services, because this deploy may be limited to services that only read the volume.
  const isWritten =
    writersOf(survey, source).length > 0 || deployedMountsOf(survey, name).some((one) => !one.ReadOnly);
  if (!record && !(isUsed && isWritten)) return undefined;
  const isNew = copies.length === 0 && (!record || record.State === 'ready');
  return {
    choice: volumeChoice(survey, source, isNew),
    note: `is volume ${name}${unusedPlace(survey, source)}`,
    keptIn: { volume: name },
  };
}

function volumeChoice(survey: Survey, source: Source, isNew: boolean): Choice {
  const { name } = volumeNames(survey, source);
  const [deployed] = deployedMountsOf(survey, name);
  // Keep the deployed label. Changing it would restart the tasks, and an engine never changes the labels of an existing volume.
  const origin = deployed ? deployed.VolumeOptions?.Labels?.[originLabel] : survey.origin;
  return { kind: 'volume', name, isNew, copiesImage: copiesImage(survey, source), origin };
}

/** Describes a node's data that is ignored in favour of the volume. The user must choose, because services may have written to the volume. */
function unusedPlace(survey: Survey, source: Source): string {
  const [place] = earlierPlaces(survey, source).flatMap(({ host, path = '' }) =>
    hasData(host.report.Paths[path]) ? [{ host, path, state: host.report.Paths[path] }] : [],
  );
  if (!place) return '';
  return `, and the data in ${place.path} on node ${place.host.name} is not used. To replace the volume’s data with it, run \`${importCommand(survey, source, place)}\``;
}

/**
 * A new volume belongs to root, like a directory that Compose creates. When the user has prepared the directory for
 * another owner, the volume takes its owner from the image. So it does on a Mac, where any user can write to a mounted directory.
 */
function copiesImage(survey: Survey, source: Source): boolean {
  const { name } = volumeNames(survey, source);
  const deployed = deployedMounts(survey, source.uses).find(({ Source }) => Source === name);
  if (deployed) return !deployed.VolumeOptions?.NoCopy;
  const { Kind, files: [top] = [] } = survey.local.get(source.path) ?? {};
  const isPrepared = Kind === 'empty' && top !== undefined && (top.uid !== 0 || (top.mode & 0o022) !== 0);
  const isMissingOnMac = survey.isMac === true && Kind === 'missing';
  return (
    (isPrepared || isMissingOnMac) &&
    !recordOf(survey, name) &&
    source.uses.some(({ isWritable }) => isWritable)
  );
}

/** Returns the places that earlier deploys have used for the source. The path is undefined when the node could not report it. */
function earlierPlaces(survey: Survey, source: Source) {
  const { inPlace } = volumeNames(survey, source);
  return survey.hosts.flatMap((host) =>
    host.report.Volumes.filter(({ Name }) => Name.startsWith(inPlace)).map(({ Name }) => ({
      host,
      path: host.report.VolumePaths[Name],
    })),
  );
}

/** Returns the node on which an earlier deploy used the source, if that node can't be queried now. */
function silentHolder(survey: Survey, source: Source): Host | undefined {
  return earlierPlaces(survey, source).find(({ path }) => path === undefined)?.host;
}

function keptInPlace(survey: Survey, source: Source): Decision | undefined {
  const { inPlace } = volumeNames(survey, source);
  for (const use of source.uses) {
    const { Source = '', VolumeOptions } = deployedMounts(survey, [use])[0] ?? {};
    const path = VolumeOptions?.Labels?.[hostPathLabel];
    const host = survey.hosts.find(({ id }) => id === deployedNode(survey, use.service));
    if (Source.startsWith(inPlace) && path && host && host.report.Paths[path]?.Kind !== 'missing')
      return inPlaceDecision(survey, source, { host, path }, Boolean(VolumeOptions?.Subpath));
  }
  const earlier = earlierPlaces(survey, source);
  const existing = earlier
    .flatMap(({ host, path }) => (path ? [{ host, path, state: host.report.Paths[path] }] : []))
    .filter(({ state }) => state && state.Kind !== 'missing');
  const [place, ...others] = existing;
  if (!place || others.length > 0) return undefined;
  // The project may have moved, and left an empty directory behind.
  const isLeft = !hasData(place.state) && placesOf(survey, source).some(({ state }) => hasData(state));
  return isLeft ? undefined : inPlaceDecision(survey, source, place, place.state?.Kind === 'file');
}

function inPlaceDecision(
  survey: Survey,
  source: Source,
  { host, path }: Pick<Place, 'host' | 'path'>,
  isFile: boolean,
): Decision {
  if (isFile) requireSubpaths(survey, host.id);
  // An engine never changes the options of an existing volume, so a different path needs a different volume name.
  const name = volumeNames(survey, source).inPlace + hashOf(path);
  return {
    choice: { kind: 'in-place', name, path, isFile },
    note: `holds data, and is mounted in place: ${path} on node ${host.name}`,
    tie: { what: source.relative, services: servicesOf(source.uses), nodeIds: [host.id], kind: 'path' },
  };
}

/** Returns undefined when the parent directory has no data yet. The source then gets its own volume, which needs no `subpath`. */
function partOfParent(survey: Survey, source: Source, parent: Decided): Decision | undefined {
  const { choice, tie } = parent;
  const rest = below(parent.source.path, source.path);
  const note = `is part of ${parent.source.relative}`;
  if (choice.kind === 'in-place') {
    return {
      choice: { kind: 'bind', path: `${choice.path}/${rest}`, creates: mayCreate(source) },
      note,
      tie: tie && { ...tie, services: [...tie.services, ...servicesOf(source.uses)] },
    };
  }
  if (choice.kind !== 'volume' || choice.isNew) return undefined;
  requireSubpaths(survey, recordOf(survey, choice.name)?.NodeID);
  return {
    choice: { kind: 'volume', name: choice.name, subpath: rest, origin: choice.origin },
    note: `${note}, and has to exist in volume ${choice.name}`,
  };
}

function hostWithoutSubpaths({ hosts }: Survey, nodeId: string | undefined): Host | undefined {
  return hosts.find((host) => host.id === nodeId && isEngineBefore(host, firstEngineWithSubpaths));
}

function requireSubpaths(survey: Survey, nodeId: string | undefined): void {
  const host = hostWithoutSubpaths(survey, nodeId);
  if (host)
    refuse(
      `is a single file or a part of a volume, which the Docker Engine of node ${host.name} can’t mount. Upgrade it to ${firstEngineWithSubpaths} or newer, or mount the whole directory`,
    );
}

/** All paths at which a node may have the source's data. */
export function possiblePaths(survey: Survey, source: Source, host: Host): string[] {
  const earlierPaths = (one: Source) =>
    [
      ...earlierPlaces(survey, one).map((place) => (place.host === host ? place.path : undefined)),
      // Skip volumes of other relative paths. They point to data that the user has replaced with this path.
      ...deployedMounts(survey, one.uses)
        .filter(({ Type, Source }) => Type === 'bind' || Source?.startsWith(volumeNames(survey, one).inPlace))
        .map(({ Type, Source, VolumeOptions }) =>
          Type === 'bind' ? Source : VolumeOptions?.Labels?.[hostPathLabel],
        ),
    ].filter((path) => path !== undefined);
  // A path from an earlier deploy reveals the project's directory on the node, where the project's other paths may be too.
  const directories = survey.sources
    .filter(({ form }) => form === 'relative')
    .flatMap((one) => {
      const end = one.relative.slice(1);
      const paths = earlierPaths(one).filter((path) => path.endsWith(end));
      return paths.map((path) => path.slice(0, path.length - end.length));
    });
  const paths = [
    ...directories,
    ...formerDirectories(survey, host.report.VolumePaths),
    ...host.report.Containers.map(({ Directory }) => Directory),
  ].map((directory) => normalized(`${directory}/${source.relative}`));
  return [...new Set([source.path, ...earlierPaths(source), ...paths])].filter((one) => one.startsWith('/'));
}

function placesOf(survey: Survey, source: Source): Place[] {
  return survey.hosts.flatMap((host) => {
    const paths = possiblePaths(survey, source, host);
    // A Windows client's path can't be checked on a node. Still include an unreachable node, which may have the data at another path.
    if (paths.length === 0 && host.report.Problem) return [{ host, path: source.path, state: undefined }];
    return paths.map((path) => ({ host, path, state: host.report.Paths[path] }));
  });
}

/** Uses the data in place, if it is on a node and no other data for the source exists. */
function useData(survey: Survey, source: Source, found: readonly Place[]): Decision {
  const local = survey.local.get(source.path);
  const roaming = servicesOf(source.uses).filter((key) => runsAnywhere(serviceOf(survey, key)));
  if (roaming.length > 0)
    refuse(
      `holds data, which can be on one node only, but ${roaming.join(', ')} is global or has shoal.volume.sticky=false. Change that setting, or add :ro if there are few files and services only read them, or mount an absolute path that all nodes have`,
    );
  const silent = silentHolder(survey, source);
  const copies = found.filter(
    ({ state }, at) => !found.slice(0, at).some((other) => isSameFile(other.state, state)),
  );
  const isOnlyHere = hasData(local) && !copies.some(({ state }) => isSameFile(state, local));
  const [first] = copies;
  const former = first && formerNode(survey, source, found);
  if (first && copies.length === 1 && !isOnlyHere && !silent && !former)
    return inPlaceDecision(survey, source, first, first.state?.Kind === 'file');
  const { name } = volumeNames(survey, source);
  const newerData = newerDataHint(survey, source);
  // Only the user can choose between copies of the data, or replace a volume that a node has.
  const isOnlyCopy = !first && !silent && !newerData && hostsWithVolume(survey, name).length === 0;
  const canImport = isOnlyCopy && local?.Kind === 'directory';
  if (canImport && survey.mayImport) {
    const tie = {
      what: source.relative,
      services: servicesOf(source.uses),
      kind: 'unrecorded-volume',
    } as const;
    return { choice: volumeChoice(survey, source, false), note: '', tie, needsImport: true };
  }
  const commands = [
    ...(isOnlyHere ? [importCommand(survey, source, { path: source.path, state: local })] : []),
    ...copies.map((place) => importCommand(survey, source, place)),
  ];
  const where = [
    ...(isOnlyHere ? ['on this machine'] : []),
    ...copies.map(({ host, path }) => `in ${path} on node ${host.name}`),
    ...(silent ? [`on node ${silent.name}, which ${silent.report.Problem}`] : []),
  ];
  const isSmall = local?.files !== undefined && isOnlyHere;
  const outdated = former
    ? `, but that data may be outdated, because the services had their data on ${former}`
    : '';
  const readOnly = isSmall
    ? 'If services only read it, add :ro to its mounts, so that the files are sent with each deploy. Otherwise copy'
    : 'Copy';
  const ways = [...commands.map((one) => `\`${one}\``), ...(canImport ? ['the flag --import-mounts'] : [])];
  return refuse(
    `holds data ${where.join(' and ')}${outdated}. ${readOnly} ${where.length > 1 ? 'the right data' : 'it'} into a volume with ${ways.join(' or ')}${newerData}`,
  );
}

/** Returns the node on which the services have used the source. Returns undefined if `found` has a place on that node. */
function formerNode(survey: Survey, source: Source, found: readonly Place[]): string | undefined {
  const { inPlace } = volumeNames(survey, source);
  const ids = [
    ...earlierPlaces(survey, source)
      .filter(({ path }) => path !== undefined)
      .map(({ host }) => host.id),
    ...source.uses
      .filter((use) => deployedMounts(survey, [use]).some(({ Source }) => Source?.startsWith(inPlace)))
      .flatMap(({ service }) => deployedNode(survey, service) ?? []),
  ];
  if (ids.length === 0 || found.some(({ host }) => ids.includes(host.id))) return undefined;
  const host = survey.hosts.find(({ id }) => ids.includes(id));
  return host ? `node ${host.name}` : 'a node that has left the cluster';
}

/** Returns the node that has the other volumes of the source's services. A task can't start while its volumes are on different nodes. */
function nodeOfOtherData(survey: Survey, source: Source): string | undefined {
  const keys = servicesOf(source.uses);
  const names = keys.map((key) => serviceName(survey.stackName, key));
  const used = survey.records.find(
    ({ NodeID, Users }) => NodeID && Users.some(({ Service }) => names.includes(Service)),
  );
  const planned = survey.imports?.find((one) =>
    one.source.uses.some(({ service }) => keys.includes(service)),
  );
  return used?.Node ?? planned?.host.name;
}

function importCommand(
  survey: Survey,
  source: Source,
  { host, path, state }: Omit<Place, 'host'> & { host?: Host },
  placeholder?: 'NODE',
): string {
  const names = volumeNames(survey, source);
  const isFile = state?.Kind === 'file';
  const name = isFile ? names.fileName : names.name;
  // Read-only tasks may have left empty volumes with this name.
  const record = recordOf(survey, name);
  const [holder] = record ? [] : hostsWithVolume(survey, name);
  const missing = host ? [] : missingBelow(survey, path);
  const first = [
    ...(holder ? [`${shoal} volume assign ${name} ${holder.name}`] : []),
    ...(missing.length > 0 ? [`mkdir -p ${missing.map(quoted).join(' ')}`] : []),
  ];
  const node = nodeOfOtherData(survey, source) ?? placeholder;
  const nodeFlag = node ? `--node ${node} ` : '';
  const command = `${shoal} volume import ${holder || record ? '--force ' : nodeFlag}${name}`;
  // A writable file belongs to the container's user.
  const owner = (isFile ? numericUser : macOwner)(survey, source);
  if (!isFile && !host)
    return [...first, `${command} ${owner ? `--owner ${owner} ` : ''}${quoted(path)}`].join(' && ');
  const file = splitPath(path);
  const [uid, gid = uid] = (!host && owner?.split(':')) || [];
  // A Mac's tar is bsdtar.
  const [userFlag, groupFlag] = survey.isMac ? ['--uid', '--gid'] : ['--owner', '--group'];
  const ownerFlags = uid ? `${userFlag} ${uid} ${groupFlag} ${gid} ` : '';
  const tar = `tar ${ownerFlags}-C ${quoted(isFile ? file.directory : path)} -cf - ${quoted(isFile ? `./${file.name}` : '.')}`;
  return [...first, `${host ? `ssh ${host.name} ${quoted(tar)}` : tar} | ${command} -`].join(' && ');
}

/** Once the cluster has recorded a directory's node, data at that path on other machines is outdated, for example after a move. */
function requireRecordedData(survey: Survey, source: Source, found: readonly Place[]): void {
  const [record] = directoriesOf(survey, source.relative);
  if (!record || found.some(({ host }) => host.id === record.NodeID)) return;
  const { Name, Path, Node } = record;
  const host = survey.hosts.find(({ id }) => id === record.NodeID);
  const others = `\`${shoal} volume inspect --pretty ${Name}\` shows the ways to continue, with the age of each backup and copy`;
  if (host?.report.Problem)
    refuse(
      `is stored in ${Path} on node ${Node}, which ${host.report.Problem}. Try again when the node can be queried. If the node is lost, ${others}`,
    );
  const [state, node] = host ? ['and is missing there', Node] : ['which has left the cluster', 'NODE'];
  refuse(
    `was stored in ${Path} on node ${Node}, ${state}. Bring the data back, restore a backup with \`${shoal} volume restore ${Name} --node ${node} --force\`, or start without data with \`${shoal} volume assign ${Name} ${node} --empty\`. ${others}`,
  );
}

/** Refuses to start with an empty volume when data may exist in a place that couldn't be checked. */
function requireNoHiddenData(survey: Survey, source: Source, places: readonly Place[]): void {
  const { name, inPlace } = volumeNames(survey, source);
  const deployed = deployedMounts(survey, source.uses);
  if (deployed.some(({ Type, Source }) => Source === name || Type === 'tmpfs')) return;
  const ways = `import its data with \`${shoal} volume import ${name} PATH\`, or start without data with \`${shoal} volume assign ${name} NODE --empty\``;
  const silent = [...new Set(places.filter(({ state }) => !state).map(({ host }) => host))];
  if (silent.length > 0)
    refuse(
      `may hold data on a node: ${describeUnaskedHosts(silent)}. Try again when all nodes can be queried, ${ways}`,
    );
  const [earlier] = earlierPlaces(survey, source);
  if (earlier)
    refuse(
      `was stored in ${earlier.path} on node ${earlier.host.name}, and is missing there. Put the data back, or start without data with \`${shoal} volume assign ${name} ${earlier.host.name} --empty\``,
    );
  const isLost =
    deployed.some(({ Source }) => Source?.startsWith(inPlace)) ||
    servicesOf(source.uses).some((key) =>
      [...slotPinsOf(survey, key), ...directoriesOfService(survey, key)].some(
        ({ State }) => State === 'node-removed',
      ),
    );
  if (isLost) refuse(`may hold data on a node that has left the cluster. Rejoin that machine, ${ways}`);
  if (source.uses.every(({ service }) => deployedSpec(survey, service))) return;
  const host = survey.hosts.find((one) => ranInUnknownDirectory(survey, one));
  if (host)
    refuse(
      `may hold data on node ${host.name}, where docker compose has left ${host.report.Leftovers?.[0]} but no container that names the project’s directory. Run \`docker compose create\` in that directory and try again, ${ways}`,
    );
}

/**
 * Whether Compose ran on the host in an unknown directory. The directory is known if a container names it or another mount has data in it. Text files
 * don't count as data, because every checkout of the project has them.
 */
function ranInUnknownDirectory(survey: Survey, host: Host): boolean {
  const { Leftovers = [], Containers, Paths } = host.report;
  const hasWrittenData = (source: Source) =>
    source.form === 'relative' &&
    source.uses.some(({ isWritable }) => isWritable) &&
    !isTextFile(survey.local.get(source.path)) &&
    possiblePaths(survey, source, host).some((path) => hasData(Paths[path]));
  return Leftovers.length > 0 && Containers.length === 0 && !survey.sources.some(hasWrittenData);
}
