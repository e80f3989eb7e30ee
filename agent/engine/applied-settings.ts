/** Adds a task's container settings (container-settings.ts) to the request that creates its container. Pure. */
import type { ContainerSettings, EndpointSettings } from '../../proto/options/container-settings.ts';
import { type Privileges, privilegesLabel } from '../../proto/options/privileges.ts';
import { isOneOff } from '../../proto/options/service-options.ts';
import type { WireTask } from '../message-conversion.ts';

type Fields = Record<string, unknown>;

interface RequestedMount {
  readonly Type: string;
  readonly Source?: string;
  readonly Target: string;
  readonly ReadOnly?: boolean;
  readonly BindOptions?: { readonly Propagation?: string };
}

const interfaceNameOption = 'com.docker.network.endpoint.ifname';

/** The privileges that the managers have allowed. */
export function privilegesOfTask(task: WireTask): Privileges {
  const text = task.annotations?.labels?.[privilegesLabel];
  return text === undefined ? {} : (JSON.parse(text) as Privileges);
}

export function settingsOfTask(task: WireTask): ContainerSettings {
  return privilegesOfTask(task).settings ?? {};
}

export function withHostSettings(task: WireTask, hostConfig: Fields): Fields {
  const {
    Domainname: _name,
    Endpoints: _endpoints,
    Relabel = {},
    CpuPeriod,
    ...plain
  } = settingsOfTask(task);
  const mounts = hostConfig.Mounts as RequestedMount[];
  // Only the engine's older fields Binds and Tmpfs take these options.
  const relabelled = mounts.filter(({ Type, Target }) => Type === 'bind' && Object.hasOwn(Relabel, Target));
  const isReplaced = (mount: RequestedMount) =>
    relabelled.includes(mount) || (mount.Type === 'tmpfs' && Object.hasOwn(plain.Tmpfs ?? {}, mount.Target));
  return {
    ...hostConfig,
    ...plain,
    ...(CpuPeriod && quotaOf(Number(hostConfig.NanoCpus ?? 0), CpuPeriod)),
    Mounts: mounts.filter((mount) => !isReplaced(mount)),
    ...(relabelled.length > 0 && { Binds: relabelled.map((one) => bindOf(one, Relabel[one.Target]!)) }),
  };
}

/** The engine refuses a period beside NanoCpus. */
function quotaOf(nanoCpus: number, CpuPeriod: number): Fields {
  return { NanoCpus: 0, CpuPeriod, CpuQuota: Math.round((nanoCpus * CpuPeriod) / 1e9) };
}

function bindOf({ Source, Target, ReadOnly, BindOptions }: RequestedMount, label: string): string {
  return `${Source}:${Target}:${ReadOnly ? 'ro' : 'rw'},${label},${BindOptions?.Propagation ?? 'rprivate'}`;
}

/** Returns the settings for the network on which the task has `address`. */
export function endpointSettingsOf(task: WireTask, address: string | undefined): EndpointSettings {
  const { Endpoints = {} } = settingsOfTask(task);
  const { spec } = task.networks?.find(({ addresses }) => addresses?.[0] === address)?.network ?? {};
  if (spec?.ingress) {
    // The engine would call this interface eth0 or eth1, which another network may have asked for.
    const hasNames =
      Object.values(Endpoints).some((one) => one.InterfaceName) ||
      task.networks?.some((one) => one.driver_attachment_opts?.[interfaceNameOption]);
    return hasNames ? { InterfaceName: 'ingress0' } : {};
  }
  const settings = new Map(Object.entries(Endpoints)).get(spec?.annotations?.name ?? '') ?? {};
  // A one-off container runs beside the service's container, which has these addresses.
  const { MacAddress: _mac, LinkLocalIPs: _addresses, ...shared } = settings;
  return isOneOff({ Labels: task.service_annotations?.labels ?? {} }) ? shared : settings;
}

export function interfaceOptions({ InterfaceName }: EndpointSettings): Record<string, string> {
  return InterfaceName ? { [interfaceNameOption]: InterfaceName } : {};
}
