/** Translates the keys of a service for which Docker's service API has no fields to one label (proto/options/container-settings.ts). */
import {
  areMandatory,
  areValidSettings,
  type ContainerSettings,
  type EndpointSettings,
  hasFixedAddress,
  privilegedSetting,
  tmpfsOption,
} from '../../../proto/options/container-settings.ts';
import { optionLabel } from '../../../proto/options/service-options.ts';
import { nounWithNames } from '../../../proto/syntax/wording.ts';
import { present, some } from '../scope.ts';
import type { Path } from '../yaml/yaml-tree.ts';
import {
  clusterName,
  mapValues,
  type ProjectAttachment,
  type ProjectService,
  replicasOf,
} from './project.ts';
import type { Translation } from './translation.ts';

/** The settings that one key of the service asks for. */
type Request = readonly [key: Path, settings: ContainerSettings];

/** The kernel's default, in microseconds. */
const defaultCpuPeriod = 100_000;
/** The options of `tmpfs` that a spec can hold. */
const specTmpfsOption = /^(r[ow]|exec|noexec|nosuid|nodev|size=[\d.]+[kmgt]?i?b?|mode=[0-7]+)$/i;

/** Returns the service with the label in place of those keys. */
export function withSettingsAsLabel(
  translation: Translation,
  name: string,
  service: ProjectService,
): ProjectService {
  const requests = [
    ...plainRequests(service),
    ...mountRequests(service),
    ...endpointRequests(translation, service),
  ];
  const usable = requests.filter(([key, settings]) =>
    isUsable(translation, ['services', name, ...key], settings, service),
  );
  const settings = usable.reduce<ContainerSettings>((all, [, one]) => merged(all, one), {});
  const {
    annotations: _annotations,
    blkio_config: _blkio,
    cgroup: _cgroup,
    cpu_shares: _shares,
    cpuset: _cpuset,
    device_cgroup_rules: _rules,
    domainname: _domain,
    mac_address: _mac,
    oom_kill_disable: _oom,
    ...rest
  } = service;
  const labels = { ...service.deploy?.labels, [optionLabel('container')]: JSON.stringify(settings) };
  return {
    ...rest,
    ...(usable.length > 0 && { deploy: { ...service.deploy, labels } }),
    ...(service.networks && { networks: mapValues(service.networks, withoutEndpointKeys) }),
    ...(service.tmpfs && { tmpfs: service.tmpfs.map(withSpecOptions) }),
  };
}

/** Merges maps at each depth, because several keys add to one network's settings. */
function merged<T extends object>(base: T, more: T): T {
  const all: Record<string, unknown> = { ...(base as object) };
  for (const [name, value] of Object.entries(more)) {
    const isInBoth = Object.hasOwn(all, name) && typeof value === 'object' && !Array.isArray(value);
    all[name] = isInBoth ? merged(all[name] as object, value) : value;
  }
  return all as T;
}

/** Reports what keeps the settings from having their effect. */
function isUsable(
  { cluster, warn, refuse }: Translation,
  path: Path,
  settings: ContainerSettings,
  service: ProjectService,
): boolean {
  const obstacle = obstacleOf(cluster, settings, service);
  const isMandatory = areMandatory(settings);
  if (obstacle && isMandatory) refuse(path, obstacle);
  else if (obstacle) warn(path, `ignored: ${obstacle}`);
  else if (cluster.olderNodes.length > 0 && !isMandatory) {
    const nodes = nounWithNames('node', cluster.olderNodes);
    warn(path, `ignored on ${nodes}: run this release of shoald there, or exclude it with a constraint`);
  }
  return obstacle === undefined;
}

function obstacleOf(
  cluster: Translation['cluster'],
  settings: ContainerSettings,
  service: ProjectService,
): string | undefined {
  if (!areValidSettings(settings)) return 'the value is not valid: see the Compose specification';
  if (!cluster.areManagersUpgraded) return 'this key needs newer managers: upgrade them (docs/upgrade.md)';
  if (privilegedSetting(settings) && !cluster.grantsPrivileges)
    return 'this value needs the grant privileges: ask an admin for it';
  const hasSeveral = replicasOf(service) > 1 || service.deploy?.mode?.startsWith('global');
  if (hasFixedAddress(settings) && hasSeveral) return "replicas can't share an address: run one replica";
  return undefined;
}

function plainRequests(service: ProjectService): Request[] {
  const { blkio_config: blkio = {}, cpu_period: period } = service;
  const rates = (list: typeof blkio.device_read_bps) =>
    some(list?.map(({ Path, Rate }) => ({ Path, Rate: Number(Rate) })));
  const byKey: Record<string, { [K in keyof ContainerSettings]: ContainerSettings[K] | undefined }> = {
    annotations: { Annotations: service.annotations },
    blkio_config: {
      BlkioWeight: blkio.weight,
      BlkioWeightDevice: some(blkio.weight_device),
      BlkioDeviceReadBps: rates(blkio.device_read_bps),
      BlkioDeviceReadIOps: rates(blkio.device_read_iops),
      BlkioDeviceWriteBps: rates(blkio.device_write_bps),
      BlkioDeviceWriteIOps: rates(blkio.device_write_iops),
    },
    cgroup: { CgroupnsMode: service.cgroup },
    cpu_period: { CpuPeriod: period === defaultCpuPeriod ? undefined : period },
    cpu_shares: { CpuShares: service.cpu_shares },
    cpuset: { CpusetCpus: service.cpuset },
    device_cgroup_rules: { DeviceCgroupRules: service.device_cgroup_rules },
    domainname: { Domainname: service.domainname },
    oom_kill_disable: { OomKillDisable: service.oom_kill_disable || undefined },
  };
  return Object.entries(byKey)
    .map(([key, settings]): Request => [[key], present<ContainerSettings>(settings)])
    .filter(([, settings]) => Object.keys(settings).length > 0);
}

function splitTmpfs(entry: string): { target: string; options: string[] } {
  const [target = '', options = ''] = entry.split(/:(.*)/);
  return { target, options: options.split(',').filter(Boolean) };
}

/** Leaves in what a node without the settings can apply, and what the compiler reports as unknown. */
function withSpecOptions(entry: string): string {
  const { target, options } = splitTmpfs(entry);
  const kept = options.filter((one) => specTmpfsOption.test(one) || !tmpfsOption.test(one));
  return kept.length === options.length ? entry : `${target}:${kept.join(',')}`;
}

function mountRequests({ tmpfs = [], volumes = [] }: ProjectService): Request[] {
  const temporary = tmpfs.flatMap((entry, index): Request[] => {
    if (withSpecOptions(entry) === entry) return [];
    const { target, options } = splitTmpfs(entry);
    const known = options.filter((one) => tmpfsOption.test(one));
    return [[['tmpfs', index], { Tmpfs: { [target]: known.join(',') } }]];
  });
  const relabelled = volumes.flatMap(({ type, target, bind }, index): Request[] =>
    // The engine can't combine the label with `recursive`, so Compose drops the label too.
    type === 'bind' && bind?.selinux && !bind.recursive
      ? [[['volumes', index, 'bind', 'selinux'], { Relabel: { [target]: bind.selinux } }]]
      : [],
  );
  return [...temporary, ...relabelled];
}

function withoutEndpointKeys(attachment: ProjectAttachment | null): ProjectAttachment {
  const {
    gw_priority: _gateway,
    interface_name: _name,
    link_local_ips: _addresses,
    mac_address: _mac,
    priority: _priority,
    ...rest
  } = attachment ?? {};
  return rest;
}

function endpointRequests({ project }: Translation, service: ProjectService): Request[] {
  const attachments = Object.entries(service.networks ?? {})
    .map(([key, attachment]) => ({ ...attachment, key }))
    .sort((a, b) => (b.priority ?? 0) - (a.priority ?? 0));
  // A negative priority would give the default route to the ingress network.
  const lowest = Math.min(0, ...attachments.map(({ gw_priority = 0 }) => gw_priority));
  return attachments.flatMap(({ key, ...attachment }, rank) => {
    const network = clusterName(project.networks?.[key]?.name ?? key);
    const request = <K extends keyof EndpointSettings>(path: Path, field: K, value: EndpointSettings[K]) =>
      value ? [[path, { Endpoints: { [network]: { [field]: value } } }] as const] : [];
    const at = (field: string) => ['networks', key, field];
    const getsServiceMac = rank === 0 && !attachment.mac_address;
    return [
      ...request(['mac_address'], 'MacAddress', getsServiceMac ? service.mac_address : undefined),
      ...request(at('mac_address'), 'MacAddress', attachment.mac_address),
      ...request(at('link_local_ips'), 'LinkLocalIPs', attachment.link_local_ips),
      ...request(at('interface_name'), 'InterfaceName', attachment.interface_name),
      ...request(at('gw_priority'), 'GwPriority', (attachment.gw_priority ?? 0) - lowest),
    ];
  });
}
