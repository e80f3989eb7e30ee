/** Describes a project's data on the client and in the cluster, with helpers that the decisions about mounts share. */

import type { ListedVolume } from '../../../proto/api/volumes.ts';
import { runsShoald } from '../../../proto/objects/node.ts';
import type { ClusterNode, Mount, ServiceSpec } from '../../../proto/objects/objects.ts';
import { matchesConstraints, parseConstraints } from '../../../proto/options/placement-constraint.ts';
import { slotPinName } from '../../../proto/options/volume-mounts.ts';
import { ShoalError } from '../../../proto/runtime/errors.ts';
import { directoryName } from '../../../proto/syntax/host-directory.ts';
import { counted } from '../../../proto/syntax/wording.ts';
import type { NodeReport, PathState } from '../../../proto/volumes/host-paths.ts';
import { hasData, hostNames } from '../../../proto/volumes/path-holders.ts';
import type { KnownVolume } from '../project/other-volumes.ts';
import {
  type Project,
  type ProjectService,
  runsAnywhere,
  serviceName,
  unescaped,
} from '../project/project.ts';
import { below, nameFor, normalized, type Source, type Use, usesOf } from './sources.ts';

export interface LocalFile {
  /** The name relative to the mounted path. Empty for the mounted path itself. */
  readonly name: string;
  readonly isDirectory: boolean;
  readonly bytes: number;
  readonly mode: number;
  readonly uid: number;
  readonly gid: number;
}

/** A private file has to become a secret, because users with the role `view` can read configs. */
export function isPrivate(file: LocalFile): boolean {
  return (file.mode & 0o004) === 0;
}

export interface LocalPath extends PathState {
  /** All files at the path. Absent when they don't fit into configs. */
  readonly files?: readonly LocalFile[] | undefined;
  readonly isText?: boolean;
}

export interface Host {
  readonly id: string;
  readonly name: string;
  readonly node: Pick<ClusterNode, 'ID' | 'Spec' | 'Description' | 'Status'>;
  readonly report: NodeReport;
}

/** A volume as GET /swarm/volumes lists it. */
export interface VolumeRecord extends Pick<ListedVolume, 'Name' | 'NodeID' | 'Node' | 'Path'> {
  readonly State: string;
  readonly Generation?: number;
  readonly Users: readonly { readonly Service: string }[];
}

export interface Survey {
  readonly stackName: string;
  readonly project: Project;
  /** The project with the services that this deploy leaves out. */
  readonly whole?: Project;
  /** The service of `compose run`, which is not deployed. */
  readonly oneOff?: string | undefined;
  /** The mounted paths, excluding system paths. */
  readonly sources: readonly Source[];
  /** The client's files, by the path of each source. */
  readonly local: ReadonlyMap<string, LocalPath>;
  /** The cluster's nodes, sorted by name. */
  readonly hosts: readonly Host[];
  readonly records: readonly VolumeRecord[];
  /** The specs of the stack's currently deployed services. */
  readonly deployed: readonly ServiceSpec[];
  /** The volumes that have data, across all stacks. */
  readonly known?: readonly KnownVolume[];
  /** The value of `originLabel` for the project's directory. */
  readonly origin?: string | undefined;
  readonly isMac?: boolean | undefined;
  /** Whether a directory that has data only on the client is copied into a volume. */
  readonly mayImport?: boolean | undefined;
  /** The copies that are made before the deploy. `records` has their volumes already. */
  readonly imports?: readonly PlannedImport[];
}

/** How a path on the client is copied into its volume. */
export interface PathCopy {
  readonly source: Source;
  readonly volume: string;
  /** The name of a single file in its volume. */
  readonly fileName?: string | undefined;
  readonly owner: string | undefined;
  /** Mounted directories inside the source that have to be created first. */
  readonly missing: readonly string[];
}

/** A path that has data on the client, and whose volume follows the client's edits. */
export interface CopiedPath extends PathCopy {
  /** Whether a deployed service uses the volume. */
  readonly isMounted: boolean;
  /** The paths inside the source that other mounts cover. */
  readonly mountPoints: readonly string[];
  /** Whether the volume was created from this directory. */
  readonly isFirstCheckout: boolean;
}

export interface PlannedImport extends PathCopy {
  readonly host: Host;
}

/** Data that keeps services on the node where it is stored, or a proxy that keeps them together. */
export interface Tie {
  /** A description of the data, such as `/srv/data` or `volume shop_db`. */
  readonly what: string;
  readonly services: readonly string[];
  /** The ids of the nodes that have the data. Absent when the data does not exist yet. */
  readonly nodeIds?: readonly string[] | undefined;
  /** For `volume`, the scheduler keeps the services on the node by itself, as it keeps a `network`'s together. The other kinds need a placement constraint. */
  readonly kind: 'path' | 'volume' | 'unrecorded-volume' | 'proxy' | 'network';
  /** Whether the path is missing, so that the engine has to create it. */
  readonly isMissing?: boolean;
}

export type Choice =
  /** With `isWritable`, each container that mounts the file without `:ro` gets a copy, whose changes its node keeps. */
  | { readonly kind: 'files'; readonly files: readonly LocalFile[]; readonly isWritable?: boolean }
  /** `isNew` means that nothing has written to the volume. With `copiesImage`, the engine fills the volume from the image. */
  | {
      readonly kind: 'volume';
      readonly name: string;
      readonly subpath?: string | undefined;
      readonly isNew?: boolean;
      readonly copiesImage?: boolean;
      readonly origin?: string | undefined;
    }
  /** A volume that points to a path on its node. The volume survives `compose down`, so a later deploy finds the data again. */
  | { readonly kind: 'in-place'; readonly name: string; readonly path: string; readonly isFile: boolean }
  | { readonly kind: 'bind'; readonly path: string; readonly creates: boolean };

export interface Decision {
  readonly choice: Choice;
  /** A note for the user, which is printed after the path. */
  readonly note: string;
  readonly tie?: Tie | undefined;
  /** Whether the client's directory has to be copied into the volume, whose node is not chosen yet. */
  readonly needsImport?: boolean;
  /** The existing volume that has the path's data. */
  readonly keptIn?: Pick<CopiedPath, 'volume' | 'fileName'>;
}

export interface Decided extends Decision {
  readonly source: Source;
}

export function refuse(message: string): never {
  throw new ShoalError('failed-precondition', message);
}

export function servicesOf(uses: readonly Use[]): string[] {
  return [...new Set(uses.map(({ service }) => service))];
}

export function serviceOf({ project, whole }: Survey, key: string): ProjectService {
  return project.services[key] ?? whole?.services[key] ?? {};
}

export function isEngineBefore({ node }: Host, major: number): boolean {
  return Number.parseInt(node.Description.Engine.EngineVersion, 10) < major;
}

export function deployedSpec(survey: Survey, key: string): ServiceSpec | undefined {
  return survey.deployed.find(({ Name }) => Name === serviceName(survey.stackName, key));
}

/** Returns the deployed services' mounts at the targets of `uses`. */
export function deployedMounts(survey: Survey, uses: readonly Use[]): Mount[] {
  return uses.flatMap(({ service, target }) => {
    const { Mounts = [] } = deployedSpec(survey, service)?.TaskTemplate.ContainerSpec ?? {};
    return Mounts.filter(({ Target }) => normalized(Target) === target);
  });
}

export function deployedMountsOf({ deployed }: Survey, volume: string): Mount[] {
  const mounts = deployed.flatMap(({ TaskTemplate }) => TaskTemplate.ContainerSpec.Mounts ?? []);
  return mounts.filter(({ Source }) => Source === volume);
}

/** Whether the last deploy sent the source, or a file in it, as configs or secrets. */
export function isDeployedAsFiles(survey: Survey, { uses, relative }: Source): boolean {
  return uses.some(({ service, target }) => {
    const { Configs = [], Secrets = [] } = deployedSpec(survey, service)?.TaskTemplate.ContainerSpec ?? {};
    const files = [
      ...Configs.map(({ File, ConfigName }) => [File?.Name ?? '', ConfigName] as const),
      ...Secrets.map(({ File, SecretName }) => [File?.Name ?? '', SecretName] as const),
    ];
    return files.some(
      ([path, name]) =>
        path.startsWith(target) && name === nameFor(survey.stackName, relative + path.slice(target.length)),
    );
  });
}

export function pinConstraint(nodeId: string): string {
  return `node.id==${nodeId}`;
}

/** The id of the node to which an earlier deploy has tied the service. */
export function deployedNode(survey: Survey, key: string): string | undefined {
  const last = deployedSpec(survey, key)?.TaskTemplate.Placement?.Constraints?.at(-1) ?? '';
  return /^node\.id==(.+)$/.exec(last)?.[1];
}

/** Returns the records that pin the replicas of a service without volumes to their node. The records outlive the service and the node. */
export function slotPinsOf({ records, stackName }: Survey, key: string): VolumeRecord[] {
  return records.filter(({ Name, State }) => {
    const slot = Number(Name.slice(Name.lastIndexOf('.') + 1));
    return Name === slotPinName(serviceName(stackName, key), slot) && State !== 'reserved';
  });
}

/** Returns the records of the host directories that were mounted in place for a relative or absolute path. */
export function directoriesOf({ records, stackName }: Survey, path: string): VolumeRecord[] {
  return records.filter(({ Name }) =>
    path.startsWith('/')
      ? Name === directoryName(stackName, path)
      : Name.startsWith(`${nameFor(stackName, path)}.at-`),
  );
}

/** Returns the records of the host directories that a service mounts. A service with such records needs no slot pins. */
export function directoriesOfService(survey: Survey, key: string): VolumeRecord[] {
  return survey.sources
    .filter(
      ({ uses, relative }) =>
        servicesOf(uses).includes(key) && !recordOf(survey, nameFor(survey.stackName, relative)),
    )
    .flatMap(({ form, relative, path }) => directoriesOf(survey, form === 'relative' ? relative : path));
}

/** Returns the record of a volume, unless the record is only a reservation for a task that has not started. */
export function recordOf({ records }: Survey, name: string): VolumeRecord | undefined {
  return records.find(({ Name, NodeID, State }) => Name === name && NodeID && State !== 'reserved');
}

export function hostsWithVolume({ hosts }: Survey, name: string): Host[] {
  return hosts.filter(({ report }) =>
    report.Volumes.some(({ Name, Marker }) => Name === name && Marker?.Generation !== 0),
  );
}

export function constraintsOf(survey: Survey, services: readonly string[]): string[] {
  return services.flatMap((key) => serviceOf(survey, key).deploy?.placement?.constraints ?? []);
}

/** The nodes that meet the constraints of all these services. */
export function allowedHosts(survey: Survey, services: readonly string[]): Host[] {
  const constraints = parseConstraints(constraintsOf(survey, services));
  return survey.hosts.filter(({ node }) =>
    matchesConstraints(constraints, { ...node, Private: { Role: node.Spec.Role } } as ClusterNode),
  );
}

/** A text file counts as configuration even without `:ro`, because few projects specify `:ro`. */
export function isTextFile(local: LocalPath | undefined): boolean {
  return local?.isText === true && local.files !== undefined;
}

/** Returns the mounts through which tasks can write to the source, including mounts of its parent and child paths. */
export function writersOf({ sources, local }: Survey, source: Source): Use[] {
  const overlaps = ({ path }: Source) => (below(path, source.path) ?? below(source.path, path)) !== undefined;
  return sources
    .filter((other) => other === source || (overlaps(other) && !isTextFile(local.get(other.path))))
    .flatMap(({ uses }) => uses.filter(({ isWritable }) => isWritable));
}

/** Official images only read the scripts in these directories, and few projects write `:ro` for them. */
const scriptDirectory = /^\/docker-entrypoint(-initdb)?\.d$/;

/** Returns the decision to send the client's files with the deploy, or undefined when the files count as data. */
export function asFiles(survey: Survey, source: Source): Decision | undefined {
  const local = survey.local.get(source.path);
  const isWritten = writersOf(survey, source).some(({ target }) => !scriptDirectory.test(target));
  if (!local?.files || !hasData(local) || (isWritten && !local.isText)) return undefined;
  if (local.Kind === 'file' && local.isText && hasWritableMount(survey, source))
    return asWritableFile(survey, source, local.files);
  const count = local.files.filter(({ isDirectory }) => !isDirectory).length;
  const what = local.Kind === 'file' ? 'a read-only file' : counted(count, 'read-only file');
  const note = `is sent with the deploy as ${what}`;
  return { choice: { kind: 'files', files: local.files }, note };
}

/** The deploy may be limited to services that only read the file. */
function hasWritableMount({ whole }: Survey, { path, uses }: Source): boolean {
  const others = (whole ? usesOf(whole) : []).filter(
    ({ mount }) => mount.type === 'bind' && normalized(unescaped(mount.source ?? '')) === path,
  );
  return [...uses, ...others].some(({ isWritable }) => isWritable);
}

function asWritableFile(survey: Survey, source: Source, files: readonly LocalFile[]): Decision {
  const writers = source.uses.filter(({ isWritable }) => isWritable);
  const reason = whyReadOnly(writers, files);
  if (reason)
    return {
      choice: { kind: 'files', files },
      note: `is sent with the deploy as a read-only file, so writing fails: ${reason}`,
    };
  const stock = allowedHosts(survey, servicesOf(writers)).filter(({ node }) => !runsShoald(node));
  const except = stock.length > 0 ? `. It is read-only on ${hostNames(stock)}, without shoald` : '';
  const roaming = servicesOf(writers).filter((key) => runsAnywhere(serviceOf(survey, key)));
  const changes =
    roaming.length > 0
      ? `The containers of ${roaming.join(', ')} run on any node, so their changes to it are not kept`
      : 'If a container writes to it, it becomes a volume on that node';
  return {
    choice: { kind: 'files', files, isWritable: true },
    note: `is sent with the deploy. ${changes}${except}`,
  };
}

function whyReadOnly(writers: readonly Use[], files: readonly LocalFile[]): string | undefined {
  if (files.some(isPrivate)) return 'not everyone may read it, which makes it a secret';
  if (!writers.every(({ target }) => fitsIntoList(target)))
    return 'its target has a comma or ends with a space';
  return undefined;
}

export function fitsIntoList(target: string): boolean {
  return !/,|\s$/.test(target);
}

/** Returns the mounted paths below `path` that the client lacks. A task can mount a part of a volume only if that part exists. */
export function missingBelow({ sources, local }: Survey, path: string): string[] {
  return sources
    .map((one) => one.path)
    .filter((one) => below(path, one) && local.get(one)?.Kind === 'missing');
}

/** Whether a missing directory may be created. Compose does so for the short mount syntax, and on request for the long syntax. */
export function mayCreate({ uses }: Source): boolean {
  return uses.some(({ mount: { bind } }) => bind !== undefined && bind.create_host_path !== false);
}

/** Quotes `text` as one shell word. */
export function quoted(text: string): string {
  return /^[\w./:@-]+$/.test(text) ? text : `'${text.replaceAll("'", `'\\''`)}'`;
}
