/**
 * A project as `docker compose config --format json` prints it: merged, with variables substituted, paths made absolute
 * and everything in its long form. The types name the keys that the translation reads. The compiler checks all others.
 */
import { clusterName, longestName } from '../../../proto/syntax/cluster-name.ts';
import { hashOf, projectServiceLabel } from '../../../proto/syntax/host-directory.ts';

export type Section = Readonly<Record<string, unknown>>;

export interface Project {
  readonly name: string;
  readonly services: Readonly<Record<string, ProjectService>>;
  readonly networks?: Readonly<Record<string, ProjectNetwork>>;
  readonly volumes?: Readonly<Record<string, ProjectVolume>>;
  readonly secrets?: Readonly<Record<string, ProjectData>>;
  readonly configs?: Readonly<Record<string, ProjectData>>;
}

export interface ProjectObject extends Section {
  readonly name?: string;
  readonly external?: boolean;
}

export interface ProjectVolume extends ProjectObject {
  readonly driver?: string;
  readonly driver_opts?: Readonly<Record<string, string>>;
  readonly labels?: Readonly<Record<string, string>>;
}

export interface ProjectNetwork extends ProjectObject {
  readonly driver?: string;
  readonly driver_opts?: Readonly<Record<string, string>>;
  readonly internal?: boolean;
  readonly ipam?: Section;
}

export interface ProjectData extends ProjectObject {
  readonly file?: string;
  readonly environment?: string;
  readonly content?: string;
}

/** A number of bytes, which Compose prints as a string. */
type Bytes = string | number;

export interface ProjectService extends Section {
  readonly annotations?: Readonly<Record<string, string>>;
  readonly attach?: boolean;
  readonly blkio_config?: BlockDevices;
  readonly build?: Section & {
    readonly platforms?: readonly string[];
    readonly secrets?: readonly FileReference[];
  };
  readonly cgroup?: string;
  readonly command?: readonly string[] | null;
  readonly configs?: readonly FileReference[];
  readonly container_name?: string;
  readonly cpu_period?: number;
  readonly cpu_quota?: number;
  readonly cpu_shares?: number;
  readonly cpus?: number | string;
  readonly cpuset?: string;
  readonly depends_on?: Readonly<Record<string, { readonly condition?: string; readonly restart?: boolean }>>;
  readonly deploy?: ProjectDeploy;
  readonly device_cgroup_rules?: readonly string[];
  readonly devices?: readonly (string | { source: string; target: string; permissions: string })[];
  readonly dns_opt?: string[];
  readonly domainname?: string;
  readonly entrypoint?: readonly string[] | null;
  readonly environment?: Readonly<Record<string, string | null>>;
  readonly expose?: readonly (string | number)[];
  readonly extra_hosts?: readonly string[];
  readonly gpus?: readonly DeviceRequest[];
  readonly runtime?: string;
  readonly group_add?: string[];
  readonly healthcheck?: Section;
  readonly image?: string;
  readonly labels?: Readonly<Record<string, string>>;
  readonly links?: readonly string[];
  readonly mac_address?: string;
  readonly mem_limit?: Bytes;
  readonly mem_reservation?: Bytes;
  readonly mem_swappiness?: Bytes;
  readonly memswap_limit?: Bytes;
  readonly network_mode?: string;
  readonly networks?: Readonly<Record<string, ProjectAttachment | null>>;
  readonly oom_kill_disable?: boolean;
  readonly pids_limit?: number;
  readonly platform?: string;
  readonly ports?: readonly ProjectPort[];
  readonly post_start?: readonly ProjectHook[];
  readonly pre_stop?: readonly ProjectHook[];
  readonly profiles?: readonly string[];
  readonly pull_policy?: string;
  readonly restart?: string;
  readonly scale?: number;
  readonly secrets?: readonly FileReference[];
  readonly security_opt?: readonly string[];
  readonly tmpfs?: readonly string[];
  readonly ulimits?: Readonly<Record<string, number | Section>>;
  readonly user?: string;
  readonly volumes?: readonly ProjectMount[];
}

type DeviceRates = readonly { readonly Path: string; readonly Rate: Bytes }[];

interface BlockDevices {
  readonly weight?: number;
  readonly weight_device?: readonly { readonly Path: string; readonly Weight: number }[];
  readonly device_read_bps?: DeviceRates;
  readonly device_read_iops?: DeviceRates;
  readonly device_write_bps?: DeviceRates;
  readonly device_write_iops?: DeviceRates;
}

export type ProjectPort = Section & { readonly published?: string | number };

export interface ProjectHook extends Pick<ProjectService, 'command' | 'environment'> {
  readonly privileged?: boolean;
  readonly user?: string;
  readonly working_dir?: string;
}

export interface ProjectMount {
  readonly type: string;
  readonly source?: string;
  readonly target: string;
  readonly read_only?: boolean;
  readonly bind?: {
    readonly create_host_path?: boolean;
    readonly selinux?: string;
    readonly recursive?: string;
  };
  readonly volume?: { readonly nocopy?: boolean; readonly subpath?: string; readonly labels?: Section };
  readonly tmpfs?: { readonly mode?: number | string };
}

/** A service's use of a config or a secret. */
export interface FileReference {
  readonly source: string;
  readonly target?: string;
  readonly mode?: number | string;
}

export interface ProjectAttachment extends Section {
  readonly aliases?: readonly string[];
  readonly gw_priority?: number;
  readonly interface_name?: string;
  readonly link_local_ips?: readonly string[];
  readonly mac_address?: string;
  readonly priority?: number;
}

export interface ProjectDeploy extends Section {
  readonly mode?: string;
  readonly replicas?: number;
  readonly labels?: Readonly<Record<string, string>>;
  readonly placement?: Section & { readonly constraints?: readonly string[] };
  readonly resources?: {
    readonly limits?: Section & { readonly memory?: Bytes };
    readonly reservations?: Section & { readonly devices?: readonly DeviceRequest[] };
  };
  readonly restart_policy?: Section & { readonly condition?: string };
}

interface DeviceRequest extends Section {
  readonly count?: number;
  readonly device_ids?: string[];
}

export { clusterName, hashOf, projectServiceLabel };

/** In a project's strings, `$` is written as `$$`. */
export function escaped(text: string): string {
  return text.replaceAll('$', '$$$$');
}

export function unescaped(text: string): string {
  return text.replaceAll('$$', '$');
}

/** Reverses the doubling of `$` that Compose applies to all keys and values in its output. */
export function withoutEscapes<T>(value: T): T {
  if (typeof value === 'string') return unescaped(value) as T;
  if (Array.isArray(value)) return value.map(withoutEscapes) as T;
  if (typeof value !== 'object' || value === null) return value;
  return Object.fromEntries(Object.entries(value).map(withoutEscapes)) as T;
}

/** The key of a service in the stack, whose name in the cluster is `STACK_KEY`. */
export function serviceKey(stackName: string, name: string): string {
  return clusterName(name, longestName - stackName.length - 1);
}

export function serviceName(stackName: string, name: string): string {
  return `${stackName}_${serviceKey(stackName, name)}`;
}

/**
 * Returns the cluster's name for an anonymous volume. Each replica appends its number, and a global service appends its node's
 * id. The parts contain no dots, so the name alone says which service the volume belongs to.
 */
export function anonymousVolumePrefix(stackName: string, service: string, { target }: ProjectMount): string {
  return `${serviceName(stackName, service)}.${clusterName(target)}.`;
}

export function isAnonymousVolumeOf(stackName: string, service: string, volume: string): boolean {
  return /^([\w-]+)\.[\w-]+\.(?:\d+|[0-9a-z]{25})$/.exec(volume)?.[1] === serviceName(stackName, service);
}

/** Whether `name` could be the name of an object in stack `stackName`. */
export function isNamedAfter(stackName: string, name: string): boolean {
  return stackName !== '' && name.startsWith(`${stackName}_`);
}

export function isAnonymous({ type, source }: ProjectMount): boolean {
  return type === 'volume' && !source;
}

export function mapValues<A, B>(
  map: Readonly<Record<string, A>> | undefined,
  change: (value: A, key: string) => B,
) {
  return Object.fromEntries(Object.entries(map ?? {}).map(([key, value]) => [key, change(value, key)]));
}

export function scaleOf(service: ProjectService): number {
  return service.scale ?? service.deploy?.replicas ?? 1;
}

export const stickyLabel = 'shoal.volume.sticky';

/** Whether the user lets the service run on any node and use that node's data. */
export function runsAnywhere({ deploy }: ProjectService): boolean {
  return deploy?.mode?.startsWith('global') === true || deploy?.labels?.[stickyLabel] === 'false';
}

export function replicasOf(service: ProjectService): number {
  const most = service.deploy?.labels?.['shoal.autoscale.max'];
  return most === undefined ? scaleOf(service) : Number(most);
}
