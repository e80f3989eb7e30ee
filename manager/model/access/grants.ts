/** Grants say what a user with the role `deploy` may do beyond that user's stacks. This file finds the grants that a spec needs. */

import { portKey } from '../../../proto/networks/published-ports.ts';
import { hostGrants, sharedKinds } from '../../../proto/objects/access.ts';
import { daemonPortsLabel } from '../../../proto/objects/node-labels.ts';
import type { Mount, NetworkSpec, PortConfig, ServiceSpec } from '../../../proto/objects/objects.ts';
import { formerlyFreePorts, usualHostPorts } from '../../../proto/options/ports.ts';
import { grantsFor, privilegesOf } from '../../../proto/options/privilege-grants.ts';
import { parseHostName } from '../../../proto/routes/route.ts';
import { httpPort, httpsPort } from '../../../proto/routes/settings.ts';
import type { View } from '../view.ts';

type HostGrant = (typeof hostGrants)[number];

export function isGrant(text: string): boolean {
  const [, kind, name = ''] = /^(\w+):(\S+)$/.exec(text) ?? [];
  if (kind === 'domain') return parseHostName(name) === name;
  return hostGrants.some((grant) => grant === text) || sharedKinds.some((shared) => shared === kind);
}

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

/** Returns the grants needed for the host access that a service's tasks get. */
export function hostAccessOfService(view: View, spec: ServiceSpec): Need[] {
  const { ContainerSpec, LogDriver, Networks = [] } = spec.TaskTemplate;
  const { Mounts = [], CapabilityAdd = [], Privileges = {}, OomScoreAdj = 0, Labels = {} } = ContainerSpec;
  const options = grantsFor(privilegesOf(spec.Labels) ?? {});
  const capability = CapabilityAdd.find((name) => !defaultCapability.test(name));
  const profile = Object.keys(Privileges).find(
    (name) => name !== 'NoNewPrivileges' && !isDefault(Privileges[name]),
  );
  const label = Object.keys(Labels).find((name) => reservedLabel.test(name));
  const port = spec.EndpointSpec?.Ports?.find(
    (one) => one.PublishedPort && isHostPort(view, one.PublishedPort) && !mayKeep(view, spec.Name, one),
  );
  return [
    ...Mounts.flatMap(hostAccessOfMount),
    ...when(options.length > 0, 'privileges', `asks for ${options.join(', ')}`),
    ...when(capability !== undefined, 'privileges', `adds the capability ${capability}`),
    ...when(profile, 'privileges', `changes its ${profile} settings`),
    ...when(OomScoreAdj < 0, 'privileges', 'has a negative OOM score adjustment'),
    ...when(label, 'privileges', `gives its containers the reserved label ${label}`),
    ...when(
      Networks.some(({ Target }) => Target === 'host'),
      'host-network',
      "uses the host's network",
    ),
    ...when(port, 'host-network', `publishes port ${port?.PublishedPort}, which is reserved for the hosts`),
    ...when(
      !localLogDrivers.includes(LogDriver?.Name ?? ''),
      'log-drivers',
      `uses the log driver ${LogDriver?.Name}`,
    ),
  ];
}

/** A published port captures connections on every address of every node, so it would hide a host daemon that listens on the same port. */
function isHostPort(view: View, port: number): boolean {
  if (usualHostPorts.includes(port) || view.cluster()?.DataPathPort === port) return true;
  if (port === httpPort || port === httpsPort) return view.find('service', 'routes', 'true').length > 0;
  return view
    .list('node')
    .some(
      ({ ManagerStatus, Description }) =>
        ManagerStatus?.Addr.endsWith(`:${port}`) ||
        Description.Engine.Labels[daemonPortsLabel]?.split(',').includes(String(port)),
    );
}

/** Without this exception, an upgrade would take a service from the user who deployed it. */
function mayKeep(view: View, serviceName: string, port: PortConfig): boolean {
  if (!formerlyFreePorts.includes(port.PublishedPort ?? 0)) return false;
  const [stored] = view.find('service', 'name', serviceName);
  return stored?.Spec.EndpointSpec?.Ports?.some((one) => portKey(one) === portKey(port)) ?? false;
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
