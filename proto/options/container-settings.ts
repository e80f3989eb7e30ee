/**
 * The settings of a container that Docker's service API has no fields for, such as a CPU weight or a MAC address. `compose up` stores them as JSON in
 * one service label, and they reach the agent with the task's privileges (privileges.ts). Only the fields in this file's table are accepted.
 */

export interface EndpointSettings {
  readonly MacAddress?: string;
  readonly LinkLocalIPs?: readonly string[];
  readonly InterfaceName?: string;
  readonly GwPriority?: number;
}

type DeviceRates = readonly { readonly Path: string; readonly Rate: number }[];

/** The first four fields need work of the agent. The others are fields of the engine's HostConfig. */
export interface ContainerSettings {
  readonly Domainname?: string;
  /** By the network's name. */
  readonly Endpoints?: Readonly<Record<string, EndpointSettings>>;
  /** The SELinux options of bind mounts, by their targets. */
  readonly Relabel?: Readonly<Record<string, string>>;
  /** The period in which the service's CPU limit is enforced, in microseconds. */
  readonly CpuPeriod?: number;
  /** The options of tmpfs mounts, by their targets. They replace the options in the spec. */
  readonly Tmpfs?: Readonly<Record<string, string>>;
  readonly Annotations?: Readonly<Record<string, string>>;
  readonly CgroupnsMode?: string;
  readonly CpuShares?: number;
  readonly CpusetCpus?: string;
  readonly OomKillDisable?: true;
  readonly DeviceCgroupRules?: readonly string[];
  readonly BlkioWeight?: number;
  readonly BlkioWeightDevice?: readonly { readonly Path: string; readonly Weight: number }[];
  readonly BlkioDeviceReadBps?: DeviceRates;
  readonly BlkioDeviceReadIOps?: DeviceRates;
  readonly BlkioDeviceWriteBps?: DeviceRates;
  readonly BlkioDeviceWriteIOps?: DeviceRates;
}

export type SettingName = keyof ContainerSettings;
type Test = (value: unknown) => boolean;

function isMap(value: unknown): value is Record<string, unknown> {
  return typeof value === 'object' && value !== null && !Array.isArray(value);
}

const isCount: Test = (value) => Number.isSafeInteger(value) && Number(value) >= 0;

function text(form: RegExp): Test {
  return (value) => typeof value === 'string' && form.test(value);
}

function listOf(test: Test): Test {
  return (value) => Array.isArray(value) && value.every(test);
}

function mapOf(test: Test): Test {
  return (value) => isMap(value) && Object.values(value).every(test);
}

function fields(tests: Readonly<Record<string, Test>>): Test {
  return (value) =>
    isMap(value) &&
    Object.entries(value).every(([name, field]) => Object.hasOwn(tests, name) && tests[name]!(field));
}

/** The options that affect only the tmpfs itself. The engine also accepts options such as `bind` and `shared`. */
export const tmpfsOption =
  /^(defaults|r[ow]|a?sync|dirsync|(no)?(exec|suid|dev|mand|(dir|rel|strict)?atime)|(size|mode|uid|gid|nr_inodes|nr_blocks|mpol)=[\w%:-]+)$/;

const devicePath = text(/^\/dev\//);
const rates = listOf(fields({ Path: devicePath, Rate: isCount }));

const forms: Readonly<Record<SettingName, Test>> = {
  Domainname: text(/^\S+$/),
  Endpoints: mapOf(
    fields({
      MacAddress: text(/^[\da-f:.-]+$/i),
      LinkLocalIPs: listOf(text(/^[\da-f:.]+$/i)),
      InterfaceName: text(/^[^\s/]+$/),
      GwPriority: isCount,
    }),
  ),
  Relabel: mapOf(text(/^[zZ]$/)),
  CpuPeriod: isCount,
  Tmpfs: mapOf((value) => typeof value === 'string' && value.split(',').every(text(tmpfsOption))),
  Annotations: mapOf((value) => typeof value === 'string'),
  CgroupnsMode: text(/^(host|private)$/),
  CpuShares: isCount,
  CpusetCpus: text(/^[\d,-]+$/),
  OomKillDisable: (value) => value === true,
  DeviceCgroupRules: listOf(text(/^[abc] (\d+|\*):(\d+|\*) [rwm]{1,3}$/)),
  BlkioWeight: isCount,
  BlkioWeightDevice: listOf(fields({ Path: devicePath, Weight: isCount })),
  BlkioDeviceReadBps: rates,
  BlkioDeviceReadIOps: rates,
  BlkioDeviceWriteBps: rates,
  BlkioDeviceWriteIOps: rates,
};

export const areValidSettings = fields(forms);

/** Returns undefined for text that is not a valid value of the label. */
export function readContainerSettings(json: string): ContainerSettings | undefined {
  try {
    const settings: unknown = JSON.parse(json);
    return areValidSettings(settings) ? (settings as ContainerSettings) : undefined;
  } catch {
    return undefined;
  }
}

/**
 * Whether a task must wait for a node that applies the settings, because they limit it or give it access. The other settings don't keep a service from
 * the stock engine or older agent that has its data. `compose up` names such nodes instead.
 */
export function areMandatory(settings: ContainerSettings = {}): boolean {
  const isLimit = (name: string) => /^(Blkio|Cpuset|DeviceCgroup)/.test(name);
  return settings.CgroupnsMode === 'host' || Object.keys(settings).some(isLimit);
}

/** The weight of a container without `CpuShares`, and of the host's own services. */
const defaultCpuShares = 1024;

/** Returns the setting that puts a container ahead of others or instructs its runtime, so that a limited user needs the grant `privileges`. */
export function privilegedSetting(settings: ContainerSettings = {}): SettingName | undefined {
  if ((settings.CpuShares ?? 0) > defaultCpuShares) return 'CpuShares';
  // Through annotations, runc sets any property of the container's systemd unit.
  const names = ['Annotations', 'BlkioWeight', 'BlkioWeightDevice', 'OomKillDisable'] as const;
  return names.find((name) => name in settings);
}

/** Whether two containers with these settings would have the same address on a network. */
export function hasFixedAddress({ Endpoints = {} }: ContainerSettings = {}): boolean {
  return Object.values(Endpoints).some(({ MacAddress, LinkLocalIPs }) => MacAddress ?? LinkLocalIPs);
}
