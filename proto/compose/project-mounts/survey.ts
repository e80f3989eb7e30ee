/** What the client and the cluster have of a project's data, and what the decisions about it have in common. */

import type { ClusterNode, Mount, ServiceSpec } from '../../objects/objects.ts';
import { matchesConstraints, parseConstraints } from '../../options/placement-constraint.ts';
import { slotPinName } from '../../options/volume-mounts.ts';
import { ShoalError } from '../../runtime/errors.ts';
import { directoryName } from '../../syntax/host-directory.ts';
import type { NodeReport, PathState } from '../../volumes/host-paths.ts';
import type { KnownVolume } from '../project/other-volumes.ts';
import type { Project, ProjectService } from '../project/project.ts';
import { serviceName } from '../project/project.ts';
import { below, nameFor, normalized, type Source, type Use } from './sources.ts';

export interface LocalFile {
  /** From the mounted path; empty for that path itself. */
  readonly name: string;
  readonly isDirectory: boolean;
  readonly bytes: number;
  readonly mode: number;
  readonly uid: number;
  readonly gid: number;
}

/** Such a file has to become a secret, because users with the role `view` can read configs. */
export function isPrivate(file: LocalFile): boolean {
  return (file.mode & 0o004) === 0;
}

export interface LocalPath extends PathState {
  /** All that is at the path. Absent when configs can't hold it. */
  readonly files?: readonly LocalFile[] | undefined;
  readonly isText?: boolean;
}

export interface Host {
  readonly id: string;
  readonly name: string;
  readonly node: Pick<ClusterNode, 'ID' | 'Spec' | 'Description' | 'Status'>;
  readonly report: NodeReport;
}

/** As GET /swarm/volumes lists it. */
export interface VolumeRecord {
  readonly Name: string;
  readonly NodeID: string;
  readonly Node: string;
  readonly State: string;
  readonly Path?: string;
  readonly Generation?: number;
  readonly Users: readonly { readonly Service: string }[];
}

export interface Survey {
  readonly stackName: string;
  readonly project: Project;
  /** Without the paths of the system. */
  readonly sources: readonly Source[];
  /** The client's files, by the path of each source. */
  readonly local: ReadonlyMap<string, LocalPath>;
  /** Sorted by name. */
  readonly hosts: readonly Host[];
  readonly records: readonly VolumeRecord[];
  /** The stack's services as they are now. */
  readonly deployed: readonly ServiceSpec[];
  /** The volumes with data of all stacks. */
  readonly known?: readonly KnownVolume[];
  /** The value of `originLabel` for the project's directory. */
  readonly origin?: string | undefined;
}

/** Data that services have to run beside. */
export interface Tie {
  /** Such as `/srv/data` or `volume shop_db`. */
  readonly what: string;
  readonly services: readonly string[];
  /** The ids of the nodes that have it. Absent: it does not exist yet. */
  readonly nodeIds?: readonly string[] | undefined;
  /** `volume`: the scheduler keeps the services there. The other kinds need a constraint. */
  readonly kind: 'path' | 'volume' | 'unrecorded-volume';
  /** The engine has to create the path. */
  readonly isMissing?: boolean;
}

export type Choice =
  | { readonly kind: 'files'; readonly files: readonly LocalFile[] }
  /** `isNew`: nothing has written to it. `copiesImage`: the engine fills it from the image. */
  | {
      readonly kind: 'volume';
      readonly name: string;
      readonly subpath?: string | undefined;
      readonly isNew?: boolean;
      readonly copiesImage?: boolean;
      readonly origin?: string | undefined;
    }
  /** A volume that stands for a path of its node. It stays there after `compose down`, and so leads back to the data. */
  | { readonly kind: 'in-place'; readonly name: string; readonly path: string; readonly isFile: boolean }
  | { readonly kind: 'bind'; readonly path: string; readonly creates: boolean };

export interface Decision {
  readonly choice: Choice;
  /** Completes "PATH …". */
  readonly note: string;
  readonly tie?: Tie | undefined;
}

export function refuse(message: string): never {
  throw new ShoalError('failed-precondition', message);
}

export function hasData(state: PathState | undefined): boolean {
  return state?.Kind === 'directory' || state?.Kind === 'file';
}

export function isSameFile(a: PathState | undefined, b: PathState | undefined): boolean {
  return a?.Identity !== undefined && a.Identity === b?.Identity;
}

export function servicesOf(uses: readonly Use[]): string[] {
  return [...new Set(uses.map(({ service }) => service))];
}

export function serviceOf({ project }: Survey, key: string): ProjectService {
  return project.services[key] ?? {};
}

export function isEngineBefore({ node }: Host, major: number): boolean {
  return Number.parseInt(node.Description.Engine.EngineVersion, 10) < major;
}

export function hostNames(hosts: readonly Host[]): string {
  return `${hosts.length === 1 ? 'node' : 'nodes'} ${hosts.map(({ name }) => name).join(', ')}`;
}

/** Why nothing is known of these nodes: "node h2 is down". */
export function problemsOf(hosts: readonly Host[]): string {
  const shown = hosts
    .slice(0, 2)
    .map(({ name, report }) => `node ${name} ${report.Problem ?? 'has not answered'}`);
  return [...shown, ...(hosts.length > 2 ? [`${hosts.length - 2} more can’t be asked`] : [])].join(', and ');
}

export function deployedSpec(survey: Survey, key: string): ServiceSpec | undefined {
  return survey.deployed.find(({ Name }) => Name === serviceName(survey.stackName, key));
}

/** What the deployed services have at the targets of `uses`. */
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

/** Whether the last deploy has sent the source along, or a file in it. */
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

/** The records that keep the replicas of a service without volumes on their node. They outlive the service and the node. */
export function slotPinsOf({ records, stackName }: Survey, key: string): VolumeRecord[] {
  return records.filter(({ Name, State }) => {
    const slot = Number(Name.slice(Name.lastIndexOf('.') + 1));
    return Name === slotPinName(serviceName(stackName, key), slot) && State !== 'reserved';
  });
}

/** The records of the directories that were used in place for a relative or an absolute path. */
export function directoriesOf({ records, stackName }: Survey, path: string): VolumeRecord[] {
  return records.filter(({ Name }) =>
    path.startsWith('/')
      ? Name === directoryName(stackName, path)
      : Name.startsWith(`${nameFor(stackName, path)}.at-`),
  );
}

/** The records of the directories that a service mounts. They replace its pins. */
export function directoriesOfService(survey: Survey, key: string): VolumeRecord[] {
  return survey.sources
    .filter(
      ({ uses, relative }) =>
        servicesOf(uses).includes(key) && !recordOf(survey, nameFor(survey.stackName, relative)),
    )
    .flatMap(({ form, relative, path }) => directoriesOf(survey, form === 'relative' ? relative : path));
}

/** The record of a volume, unless it was only made for a task that has not started. */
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

/** The nodes that the constraints of all these services allow. */
export function allowedHosts(survey: Survey, services: readonly string[]): Host[] {
  const constraints = parseConstraints(constraintsOf(survey, services));
  return survey.hosts.filter(({ node }) =>
    matchesConstraints(constraints, { ...node, Private: { Role: node.Spec.Role } } as ClusterNode),
  );
}

/** A text file is taken for configuration even without `:ro`, which few projects write. */
export function isTextFile(local: LocalPath | undefined): boolean {
  return local?.isText === true && local.files !== undefined;
}

/** The mounts through which tasks can change what is at the source, also those of paths around it and in it. */
export function writersOf({ sources, local }: Survey, source: Source): Use[] {
  const overlaps = ({ path }: Source) => (below(path, source.path) ?? below(source.path, path)) !== undefined;
  return sources
    .filter((other) => other === source || (overlaps(other) && !isTextFile(local.get(other.path))))
    .flatMap(({ uses }) => uses.filter(({ isWritable }) => isWritable));
}

/** Official images only read the scripts in these directories, and few projects write `:ro` for them. */
const scriptDirectory = /^\/docker-entrypoint(-initdb)?\.d$/;

/** The decision to send the client's files along; undefined when they count as data. */
export function asFiles(survey: Survey, source: Source): Decision | undefined {
  const local = survey.local.get(source.path);
  const isWritten = writersOf(survey, source).some(({ target }) => !scriptDirectory.test(target));
  if (!local?.files || !hasData(local) || (isWritten && !local.isText)) return undefined;
  const count = local.files.filter(({ isDirectory }) => !isDirectory).length;
  const what =
    local.Kind === 'file' ? 'a read-only file' : `${count} read-only file${count === 1 ? '' : 's'}`;
  return { choice: { kind: 'files', files: local.files }, note: `is sent along as ${what}` };
}

/** Compose creates a missing directory for the short form of a mount, and for the long form only when asked. */
export function mayCreate({ uses }: Source): boolean {
  return uses.some(({ mount: { bind } }) => bind !== undefined && bind.create_host_path !== false);
}

/** A word for a shell. */
export function quoted(text: string): string {
  return /^[\w./:@-]+$/.test(text) ? text : `'${text.replaceAll("'", `'\\''`)}'`;
}
