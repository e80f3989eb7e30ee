/** Finds the access to hosts that a spec asks for, and the grants that a user needs for it. Pure. */
import type { hostGrants } from '../objects/access.ts';
import type { Mount, NetworkSpec, ServiceSpec } from '../objects/objects.ts';
import { privilegedSetting } from './container-settings.ts';
import { grantsOfService, privilegesOf } from './privilege-grants.ts';

type HostGrant = (typeof hostGrants)[number];

/** A required grant and the reason for it. The reason follows the object's name in an error message. */
export type Need = readonly [grant: string, because: string];

function when(condition: unknown, grant: HostGrant, because: string): Need[] {
  return condition ? [[grant, because]] : [];
}

/** Every container has these capabilities by default, so they may be added again after `cap_drop: ALL`. */
const defaultCapability =
  /^(CAP_)?(AUDIT_WRITE|CHOWN|DAC_OVERRIDE|FOWNER|FSETID|KILL|MKNOD|NET_BIND_SERVICE|NET_RAW|SETFCAP|SETGID|SETPCAP|SETUID|SYS_CHROOT)$/i;
/** All other log drivers can connect from the host to any address or socket. */
const localLogDrivers = ['', 'json-file', 'journald', 'local', 'none'];
/** Agents assume that nobody else sets these labels on containers and networks. */
const reservedLabel = /^(com\.docker\.swarm\.|shoal\.(?!simulated\.))/;
const plainNetworkOptions = ['encrypted', 'com.docker.network.driver.mtu'];

/** Returns the grants needed for the host access that a service's containers get. */
export function hostAccessOfContainers(spec: ServiceSpec): Need[] {
  const { ContainerSpec, LogDriver, Networks = [] } = spec.TaskTemplate;
  const { Mounts = [], CapabilityAdd = [], Privileges = {}, OomScoreAdj = 0, Labels = {} } = ContainerSpec;
  const options = grantsOfService(spec.Labels);
  const setting = privilegedSetting(privilegesOf(spec.Labels)?.settings);
  const capability = CapabilityAdd.find((name) => !defaultCapability.test(name));
  const profile = Object.keys(Privileges).find(
    (name) => name !== 'NoNewPrivileges' && !isDefault(Privileges[name]),
  );
  const label = Object.keys(Labels).find((name) => reservedLabel.test(name));
  return [
    ...Mounts.flatMap(hostAccessOfMount),
    ...when(options.length > 0, 'privileges', `asks for ${options.join(', ')}`),
    ...when(setting, 'privileges', `sets ${setting}`),
    ...when(capability !== undefined, 'privileges', `adds the capability ${capability}`),
    ...when(profile, 'privileges', `changes its ${profile} settings`),
    ...when(OomScoreAdj < 0, 'privileges', 'has a negative OOM score adjustment'),
    ...when(label, 'privileges', `gives its containers the reserved label ${label}`),
    ...when(
      Networks.some(({ Target }) => Target === 'host'),
      'host-network',
      "uses the host's network",
    ),
    ...when(
      !localLogDrivers.includes(LogDriver?.Name ?? ''),
      'log-drivers',
      `uses the log driver ${LogDriver?.Name}`,
    ),
  ];
}

function isDefault(settings: unknown): boolean {
  return Object.entries(settings ?? {}).every(
    ([key, value]) => !value || (key === 'Mode' && value === 'default'),
  );
}

function hostAccessOfMount({ Type, Source = '', Target, VolumeOptions }: Mount): Need[] {
  if (Type === 'tmpfs') return [];
  if (Type !== 'volume' || Source.includes('/')) {
    const isSocket = /\/(docker|shoal)\.sock[/.]*$/.test(Source) && !Source.includes('{{');
    return [[isSocket ? 'docker-socket' : 'bind-mounts', `mounts ${Source} of the host`]];
  }
  // With options, the `local` volume driver can mount any directory or device of the host.
  const { Name = '', Options = {} } = VolumeOptions?.DriverConfig ?? {};
  const hasDriver = !['', 'local'].includes(Name) || Object.keys(Options).length > 0;
  return when(hasDriver, 'bind-mounts', `sets a driver or its options for the volume on ${Target}`);
}

/** Returns the access to hosts that a network gives. A user-chosen subnet becomes a route on the hosts. */
export function hostAccessOfNetwork({ DriverConfiguration, IPAMOptions, Labels }: NetworkSpec): Need[] {
  const { Name, Options } = DriverConfiguration;
  const option = Object.keys(Options ?? {}).find((name) => !plainNetworkOptions.includes(name));
  const label = Object.keys(Labels).find((name) => reservedLabel.test(name));
  return [
    ...when(Name && Name !== 'overlay', 'host-network', `has the driver ${Name}`),
    ...when(option !== undefined, 'host-network', `has the option ${option}`),
    ...when(label, 'host-network', `has the reserved label ${label}`),
    ...when(IPAMOptions?.Configs?.length, 'host-network', 'chooses its own subnet'),
  ];
}
