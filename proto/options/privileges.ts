/**
 * Describes the host privileges of a service's containers, for which Docker's service API has no fields. Managers read the privileges from the service's
 * labels and check that the cluster allows them. The agent receives them in a task label, which no client can write. A service label alone grants
 * nothing.
 */

import type { ClusterNode } from '../objects/objects.ts';
import type { ContainerSettings } from './container-settings.ts';

/** Label of a task with its Privileges as JSON. */
export const privilegesLabel = 'shoal.privileges';

export interface Device {
  readonly host: string;
  readonly container: string;
  /** A combination of r (read), w (write) and m (mknod). */
  readonly permissions: string;
}

export const ipcModes = ['none', 'private', 'shareable', 'host'] as const;
export type IpcMode = (typeof ipcModes)[number];

export interface Privileges {
  readonly privileged?: true;
  readonly devices?: readonly Device[];
  /** Security options in the engine's form, such as `seccomp=unconfined`. */
  readonly securityOpt?: readonly string[];
  readonly ipc?: IpcMode;
  readonly pid?: 'host';
  readonly shmBytes?: number;
  /** The name of the generic resource that represents GPUs. The values assigned to the task are the ids of its GPUs. */
  readonly gpu?: string;
  readonly gpus?: NonNullable<ReturnType<typeof parseGpus>>;
  readonly cdiDevices?: readonly string[];
  readonly runtime?: 'nvidia';
  readonly settings?: ContainerSettings;
}

/** Whether agents and managers need the capability `device-requests`. Older ones would ignore these privileges. */
export function hasDeviceRequests({ gpus, cdiDevices, runtime }: Privileges = {}): boolean {
  return (gpus ?? cdiDevices ?? runtime) !== undefined;
}

/** The name of a device of the Container Device Interface (CDI): VENDOR/CLASS=NAME. */
export const cdiName = /^[a-z][\w.-]*\/[a-z][\w.-]*=\w[\w.:-]*$/i;

const gpusField = /^(all|driver=nvidia|(device|capabilities)=[\w:/-]+(,[\w:/-]+)*)$/;

/** Converts a value of `docker run --gpus`, such as `"device=0,1",capabilities=video`, to the engine's request. Returns undefined for a count. */
export function parseGpus(text: string) {
  const fields = text.replaceAll('"', '').split(/,(?=\w+=|all(?:,|$))/);
  const valuesOf = (key: string) =>
    fields.filter((one) => one.startsWith(`${key}=`)).flatMap((one) => one.split(/[=,]/).slice(1));
  const [isAll, DeviceIDs] = [fields.includes('all'), valuesOf('device')];
  if (!fields.every((one) => gpusField.test(one)) || (isAll && DeviceIDs.length > 0)) return undefined;
  return {
    ...(fields.includes('driver=nvidia') && { Driver: 'nvidia' }),
    ...(isAll && { Count: -1 }),
    ...(DeviceIDs.length > 0 && { DeviceIDs }),
    Capabilities: [[...new Set([...valuesOf('capabilities'), 'gpu'])]],
  };
}

/** Returns the runtime, CDI device or shared GPU that a node lacks, and what to do about it. */
export function missingDevice(
  { Engine, Resources }: ClusterNode['Description'],
  asked: Privileges,
): string | undefined {
  const has = (type: string, test: (name: string) => boolean) =>
    Engine.Plugins?.some(({ Type, Name }) => Type === type && test(Name));
  const listsGpus = has('Device', (name) => name.startsWith('nvidia.com/gpu='));
  // The ids of GPUs can be checked only on a node that lists its GPUs.
  const named = listsGpus ? (asked.gpus?.DeviceIDs ?? []).map((id) => `nvidia.com/gpu=${id}`) : [];
  const device = [...(asked.cdiDevices ?? []), ...named].find(
    (one) => !has('Device', (name) => name === one),
  );
  if (device) return `the device ${device}: add its CDI file to /etc/cdi, on Docker Engine 28.2 or newer`;
  // An engine can serve GPUs without showing them, so a declared resource counts too.
  const kinds = Resources.GenericResources?.map(
    (one) => (one.NamedResourceSpec ?? one.DiscreteResourceSpec)?.Kind,
  );
  const lacksGpus = asked.gpus && !asked.gpu && !listsGpus && !/gpu/i.test(kinds?.join() ?? '');
  if (!(asked.runtime || lacksGpus) || has('Runtime', (name) => name === 'nvidia')) return undefined;
  return `${lacksGpus ? 'GPUs' : 'the runtime nvidia'}: install the NVIDIA Container Toolkit, run \`nvidia-ctk runtime configure --runtime=docker\`, and restart Docker`;
}

const pathForm = /^\/dev(?:\/(?!\.{1,2}(?:\/|$))[\w.+@-]+)+$/;

/** Reads `/dev/a`, `/dev/a:/dev/b` or `/dev/a:/dev/b:rw`; undefined for other texts. */
export function parseDevice(text: string): Device | undefined {
  const [host = '', second, third, ...more] = text.split(':');
  const isMode = (part: string | undefined) => part !== undefined && /^(?!.*(.).*\1)[rwm]{1,3}$/.test(part);
  const permissions = third ?? (isMode(second) ? second : undefined);
  const container = second !== undefined && !(third === undefined && isMode(second)) ? second : host;
  const isValid =
    more.length === 0 && pathForm.test(host) && container.startsWith('/') && container.length > 1;
  if (!isValid || (permissions !== undefined && !isMode(permissions))) return undefined;
  return { host, container, permissions: permissions ?? 'rwm' };
}

const securityForm =
  /^(?:no-new-privileges|(?:seccomp|systempaths)=unconfined|seccomp=builtin|apparmor=[\w./-]+|label=(?:disable|(?:user|role|type|level):[\w.,:-]+))$/;

/** Converts a `--security-opt` value to the engine's form. Returns undefined if services may not use that option. */
export function parseSecurityOption(text: string): string | undefined {
  const option = text.replace(/^(seccomp|systempaths|apparmor|label):/, '$1=').replace(/[=:]true$/, '');
  return securityForm.test(option) ? option : undefined;
}
