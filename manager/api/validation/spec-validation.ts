/**
 * Validates specs beyond their schemas, and checks the objects that they refer to. Errors have the messages of SwarmKit's control API. A spec that
 * passes is ready to be stored, with its networks resolved to ids.
 */

import { isIP } from 'node:net';
import { asSwarmError, swarmError } from '../../../proto/api/http-errors.ts';
import { checkPortAddresses } from '../../../proto/networks/port-addresses.ts';
import {
  isIngressPort,
  mostPorts,
  needsIngress,
  openPorts,
} from '../../../proto/networks/published-ports.ts';
import type { ServiceId } from '../../../proto/objects/ids.ts';
import type {
  ConfigSpec,
  Mount,
  NetworkAttachmentConfig,
  SecretSpec,
  ServiceSpec,
  TaskSpec,
  UpdateConfig,
} from '../../../proto/objects/objects.ts';
import { storedSpec } from '../../../proto/objects/spec-normalization.ts';
import { maxReplicasOf } from '../../../proto/options/cluster-settings.ts';
import { checkBackupOptions, checkOptionsForMode } from '../../../proto/options/option-conflicts.ts';
import { parseConstraints } from '../../../proto/options/placement-constraint.ts';
import { privilegesOf, requireGrants } from '../../../proto/options/privilege-grants.ts';
import {
  agentOptionsOf,
  optionLabel,
  readServiceOptions,
  serviceOption,
} from '../../../proto/options/service-options.ts';
import { checkSharedNetwork } from '../../../proto/options/shared-network.ts';
import { ShoalError } from '../../../proto/runtime/errors.ts';
import { isOfProject } from '../../../proto/syntax/host-directory.ts';
import { plural } from '../../../proto/syntax/wording.ts';
import { areManagersUpgraded } from '../../model/feature-version.ts';
import { requireStoredImage } from '../../model/images/image-use.ts';
import { describePortConflict } from '../../model/networks/conflicts.ts';
import { ingressNetwork } from '../../model/networks/network-attachment.ts';
import { requirePortAddresses } from '../../model/networks/port-addresses.ts';
import { checkRouteOptions } from '../../model/routes/route-checks.ts';
import { checkAutoscale } from '../../model/services/autoscaling.ts';
import { type DataKind, withoutNumber } from '../../model/services/config-secret-versions.ts';
import { dependencyCycle, describeCycle } from '../../model/services/dependencies.ts';
import { scaleFault } from '../../model/services/replica-count.ts';
import type { View } from '../../model/view.ts';
import { dataKinds, dataReferences } from '../../stack/references.ts';
import { lookup } from '../http/lookup.ts';
import { predefinedNetworks } from '../http/object-responses.ts';
import { checkDataTemplate, checkDataTemplates, checkSpecTemplates } from './template-validation.ts';

const dnsName = /^[a-zA-Z0-9](?:[a-zA-Z0-9_-]*[a-zA-Z0-9])?$/;
const dataName = /^[a-zA-Z0-9](?:[a-zA-Z0-9_.-]*[a-zA-Z0-9])?$/;
const maximumNameLength = 63;
const maximumDataNameLength = 64;
const minimumNanoCpus = 1e6;
const minimumMemoryBytes = 4 * 1024 * 1024;
const minimumDurationNs = 1e6;
const maximumSecretBytes = 500 * 1024;
const maximumConfigBytes = 1000 * 1024;

/** Checks the name of a service or network. */
export function checkName(name: string): void {
  if (name === '') throw invalid('meta: name must be provided');
  if (name.length > maximumNameLength) throw invalid('name must be 63 characters or fewer');
  if (!dnsName.test(name)) throw invalid('name must be valid as a DNS name component');
}

export function invalid(message: string): ShoalError {
  return swarmError('invalid-argument', message);
}

// ---------------------------------------------------------------- service

/**
 * Checks a service spec and resolves its networks to ids. `self` is the id of the service when it exists already.
 * Throws ShoalError.
 */
export function acceptServiceSpec(view: View, spec: ServiceSpec, self?: ServiceId): ServiceSpec {
  const accepted = storedSpec(spec);
  checkServiceShape(accepted);
  checkAllowed(view, accepted);
  requireStoredImage(view, accepted);
  checkPublished(view, accepted, self);
  const { TaskTemplate } = accepted;
  checkReferences(view, accepted);
  checkDataTemplates(view, accepted);
  const cycle = dependencyCycle(view, [accepted]);
  if (cycle) throw invalid(describeCycle(cycle));
  const Networks = TaskTemplate.Networks?.map((attachment) => resolveNetwork(view, attachment));
  if (!Networks) return accepted;
  return {
    ...accepted,
    TaskTemplate: { ...TaskTemplate, Networks },
    ...(accepted.Networks ? { Networks } : {}),
  };
}

/** Checks a service against the cluster's settings. Throws ShoalError. */
export function checkAllowed(view: View, spec: ServiceSpec): void {
  checkScale(view, spec);
  checkPrivileges(view, spec);
  requirePortAddresses(view, spec);
  checkNewerOptions(view, spec);
}

/** An older leader would put the tasks on nodes that ignore these labels, and would let a job run without its limit. */
function checkNewerOptions(view: View, spec: ServiceSpec): void {
  const newer = [...Object.keys(agentOptionsOf(spec.Labels)), optionLabel('job.timeout')];
  const label = newer.find((label) => label in spec.Labels);
  if (label && !areManagersUpgraded(view))
    throw invalid(`ServiceSpec.Labels: ${label} needs newer managers: upgrade all (docs/upgrade.md)`);
}

/** A service may have as many replicas as the cluster allows, or keep its current number if that is higher. */
function checkScale(view: View, spec: ServiceSpec): void {
  const before = view.find('service', 'name', spec.Name)[0]?.Spec;
  const fault = scaleFault(spec, before, maxReplicasOf(view.cluster()?.Spec));
  if (fault !== undefined) throw invalid(fault);
}

/** Checks that the cluster allows the service's privileges, and that a service with GPU access reserves a GPU. */
function checkPrivileges(view: View, spec: ServiceSpec): void {
  requireGrants(view.cluster()?.Spec, spec.Labels);
  const asked = privilegesOf(spec.Labels);
  const { gpu: kind, gpus, settings } = asked ?? {};
  // An older leader would start the tasks without the settings.
  if (settings && !areManagersUpgraded(view))
    throw invalid('ServiceSpec.Labels: shoal.container needs newer managers: upgrade all (docs/upgrade.md)');
  if (gpus && Boolean(gpus.Count ?? gpus.DeviceIDs) === (kind !== undefined))
    throw invalid(
      'ServiceSpec.Labels: choose GPUs either with shoal.gpus (all, device=ID) or with shoal.gpu',
    );
  if (kind === undefined) return;
  const reserved = spec.TaskTemplate.Resources?.Reservations?.GenericResources ?? [];
  const isReserved = reserved.some(
    (one) => (one.NamedResourceSpec?.Kind ?? one.DiscreteResourceSpec?.Kind) === kind,
  );
  if (!isReserved) {
    throw invalid(
      `ServiceSpec.Labels: shoal.gpu names the generic resource ${kind}, which the service does not reserve (--generic-resource ${kind}=1)`,
    );
  }
}

/** Runs the checks that need no other objects. */
export function checkServiceShape(spec: ServiceSpec): void {
  checkName(spec.Name);
  readServiceOptions(spec.Labels);
  checkOptionsForMode(spec);
  checkBackupOptions(spec.Labels);
  checkRouteOptions(spec);
  checkAutoscale(spec);
  checkSharedNetwork(spec);
  const task = spec.TaskTemplate;
  checkResources(task);
  checkRestart(task);
  try {
    parseConstraints(task.Placement?.Constraints);
  } catch (error) {
    throw asSwarmError(error);
  }
  for (const kind of dataKinds) checkTargets(kind, spec);
  checkContainer(task);
  checkSpecTemplates(spec);
  checkMode(spec);
  checkUpdate(spec.UpdateConfig);
  checkUpdate(spec.RollbackConfig);
  checkPorts(spec);
  checkPortAddresses(spec);
}

function checkResources(task: TaskSpec): void {
  for (const part of [task.Resources?.Limits, task.Resources?.Reservations]) {
    const { NanoCPUs = 0, MemoryBytes = 0 } = part ?? {};
    if (NanoCPUs !== 0 && NanoCPUs < minimumNanoCpus) {
      throw invalid(`invalid cpu value ${NanoCPUs / 1e9}: Must be at least ${minimumNanoCpus / 1e9}`);
    }
    if (MemoryBytes !== 0 && MemoryBytes < minimumMemoryBytes) {
      throw invalid(`invalid memory value ${MemoryBytes}: Must be at least 4MiB`);
    }
  }
  const { SwapBytes, Limits } = task.Resources ?? {};
  if (SwapBytes !== undefined && !Limits?.MemoryBytes) {
    throw invalid('TaskSpec: a swap limit (SwapBytes) also needs a memory limit');
  }
}

function checkRestart(task: TaskSpec): void {
  if ((task.RestartPolicy?.Delay ?? 0) < 0) throw invalid('TaskSpec: restart-delay cannot be negative');
  if ((task.RestartPolicy?.Window ?? 0) < 0) throw invalid('TaskSpec: restart-window cannot be negative');
}

function checkUpdate(config: UpdateConfig | undefined): void {
  if (!config) return;
  if ((config.Delay ?? 0) < 0) throw invalid('TaskSpec: update-delay cannot be negative');
  if ((config.Monitor ?? 0) < 0) throw invalid('TaskSpec: update-monitor cannot be negative');
  const ratio = config.MaxFailureRatio ?? 0;
  if (ratio < 0 || ratio > 1) {
    throw invalid('TaskSpec: update-maxfailureratio cannot be less than 0 or bigger than 1');
  }
}

function checkTargets(what: DataKind, spec: ServiceSpec): void {
  const namesByTarget = new Map<string, string>();
  for (const { id, name, file } of dataReferences(spec, what)) {
    if (id === '' || name === '') throw invalid(`malformed ${what} reference`);
    if (file === undefined) throw invalid(`malformed ${what} reference, no target provided`);
    if (file === '') throw invalid(`malformed file ${what} reference, invalid target file name provided`);
    const otherName = namesByTarget.get(file);
    if (otherName !== undefined) {
      throw invalid(`${what} references '${otherName}' and '${name}' have a conflicting target: '${file}'`);
    }
    namesByTarget.set(file, name);
  }
}

/** An image reference: host and path, then a tag, then a digest. */
const imageReference =
  /^(?:(?:[a-zA-Z0-9](?:[a-zA-Z0-9-]*[a-zA-Z0-9])?(?:\.[a-zA-Z0-9](?:[a-zA-Z0-9-]*[a-zA-Z0-9])?)*|\[[a-fA-F0-9:]+\])(?::\d+)?\/)?[a-z0-9]+(?:(?:[._]|__|-+)[a-z0-9]+)*(?:\/[a-z0-9]+(?:(?:[._]|__|-+)[a-z0-9]+)*)*(?::\w[\w.-]{0,127})?(?:@[A-Za-z][A-Za-z0-9]*(?:[-_+.][A-Za-z][A-Za-z0-9]*)*:[0-9a-fA-F]{32,})?$/;
const maximumImageLength = 512;

function checkContainer(task: TaskSpec): void {
  const container = task.ContainerSpec;
  if (container.Image === '') throw invalid('ContainerSpec: image reference must be provided');
  if (container.Image.length > maximumImageLength || !imageReference.test(container.Image)) {
    throw invalid(`ContainerSpec: ${JSON.stringify(container.Image)} is not a valid repository/tag`);
  }
  const mountPoints = new Set<string>();
  for (const mount of container.Mounts ?? []) {
    if (mountPoints.has(mount.Target)) throw invalid(`ContainerSpec: duplicate mount point: ${mount.Target}`);
    mountPoints.add(mount.Target);
    if (mount.Type === 'cluster' || mount.Type === 'npipe') {
      throw new ShoalError(
        'not-supported',
        `ContainerSpec: mounts of type ${mount.Type} are not supported by Shoal`,
      );
    }
    if (mount.Type === 'bind' && !mount.Source) {
      throw invalid(`ContainerSpec: the bind mount on ${mount.Target} needs a source`);
    }
  }
  if ((container.StopGracePeriod ?? 0) < 0) {
    throw invalid('ContainerSpec: StopGracePeriod cannot be negative');
  }
  checkHealth(container.Healthcheck);
  const nameserver = container.DNSConfig?.Nameservers?.find((server) => isIP(server) === 0);
  if (nameserver !== undefined) {
    throw invalid(
      `ContainerSpec: the DNS server ${JSON.stringify(nameserver)} is not an IP address: give its address, for example 192.0.2.53`,
    );
  }
  const score = container.OomScoreAdj ?? 0;
  if (score < -1000 || score > 1000) {
    throw invalid(`ContainerSpec: invalid value ${score}, range for oom score adj is [-1000, 1000]`);
  }
}

/** Returns the error that the engine will report for this mount in every task. Docker accepts such a service, so the API only warns. */
export function mountFault(mount: Mount): string | undefined {
  if (!mount.Target.startsWith('/')) return `mount path must be absolute: ${JSON.stringify(mount.Target)}`;
  if (mount.Type !== 'bind' || mount.Source?.startsWith('/')) return undefined;
  return `invalid bind mount source, source must be an absolute path: ${JSON.stringify(mount.Source)}`;
}

function checkHealth(health: TaskSpec['ContainerSpec']['Healthcheck']): void {
  for (const field of ['Interval', 'Timeout', 'StartPeriod', 'StartInterval'] as const) {
    const value = health?.[field] ?? 0;
    if (value !== 0 && value < minimumDurationNs) {
      throw invalid(`ContainerSpec: ${field} in HealthConfig cannot be less than 1ms`);
    }
  }
  if ((health?.Retries ?? 0) < 0) throw invalid('ContainerSpec: Retries in HealthConfig cannot be negative');
}

function checkMode(spec: ServiceSpec): void {
  if (Object.keys(spec.Mode).length > 1) {
    throw new ShoalError('invalid-argument', 'must specify only one service mode');
  }
  const isJob = spec.Mode.ReplicatedJob !== undefined || spec.Mode.GlobalJob !== undefined;
  if (isJob && spec.UpdateConfig) throw invalid('Jobs may not have an update config');
}

function checkPorts(spec: ServiceSpec): void {
  const usesProxyProtocol = serviceOption(spec.Labels, 'ingress') === 'proxy-protocol';
  const published = new Set<string>();
  const ports = spec.EndpointSpec?.Ports ?? [];
  const open = ports.filter((port) => isIngressPort(port) && !port.PublishedPort).length;
  const available = openPorts.last - openPorts.first + 1;
  if (open > available) {
    throw invalid(
      `EndpointSpec: ${open} ports are published without a number, and managers can assign only ${available} (${openPorts.first} to ${openPorts.last}): specify the published port numbers`,
    );
  }
  if (ports.length > mostPorts) {
    throw invalid(`EndpointSpec: ${ports.length} published ports; a service can have at most ${mostPorts}`);
  }
  for (const port of ports) {
    if (port.TargetPort === 0) {
      throw new ShoalError('invalid-argument', 'EndpointSpec.Ports: a TargetPort is needed');
    }
    // Only Docker's routing mesh needs a virtual address. Services outside of Compose projects keep its rule.
    if (isIngressPort(port) && spec.EndpointSpec?.Mode === 'dnsrr' && !isOfProject(spec.Labels)) {
      throw invalid("EndpointSpec: port published with ingress mode can't be used with dnsrr mode");
    }
    if (usesProxyProtocol && isIngressPort(port) && (port.Protocol ?? 'tcp') !== 'tcp') {
      const name = `${port.PublishedPort || port.TargetPort}/${port.Protocol}`;
      throw invalid(
        `EndpointSpec: port ${name} is published in ingress mode by a service with the label shoal.ingress=proxy-protocol, which works with TCP only, because the PROXY header is sent at the start of a connection. Publish the port with mode=host, or in a separate service`,
      );
    }
    if (!port.PublishedPort) continue;
    const key = `${port.PublishedPort}/${port.Protocol}`;
    if (published.has(key)) throw invalid('EndpointSpec: duplicate published ports provided');
    published.add(key);
  }
}

/** Published ports must be free, and ingress ports need the ingress network. */
function checkPublished(view: View, spec: ServiceSpec, self: ServiceId | undefined): void {
  const conflict = describePortConflict(view, spec, self);
  if (conflict !== undefined) throw invalid(conflict);
  if (needsIngress(spec) && !ingressNetwork(view)) {
    throw swarmError(
      'failed-precondition',
      'service needs ingress network, but no ingress network is present',
    );
  }
}

/** Secrets and configs must exist with both the id and the name in the spec. */
function checkReferences(view: View, spec: ServiceSpec): void {
  for (const kind of dataKinds) {
    const missing = dataReferences(spec, kind).filter(({ id, name }) => !isNamed(view.get(kind, id), name));
    const names = missing.map(({ name }) => name);
    if (names.length > 0) throw invalid(`${plural(names.length, kind)} not found: ${names.join(', ')}`);
  }
}

/** A service that still uses an earlier version of a secret or config refers to that version by the original name. */
function isNamed(object: { Spec: { Name: string } } | undefined, name: string): boolean {
  return object !== undefined && (object.Spec.Name === name || withoutNumber(object.Spec.Name) === name);
}

function resolveNetwork(view: View, attachment: NetworkAttachmentConfig): NetworkAttachmentConfig {
  if (predefinedNetworks.some((network) => network.name === attachment.Target)) return attachment;
  const network = lookup(view, 'network', attachment.Target);
  if (network.Spec.Ingress) {
    throw invalid(
      `Service cannot be explicitly attached to the ingress network ${JSON.stringify(network.Spec.Name)}`,
    );
  }
  return { ...attachment, Target: network.ID };
}

// ---------------------------------------------------------------- secrets, configs

/** Checks a secret's name and data. */
export function checkSecret(spec: SecretSpec): void {
  checkDataName(spec.Name);
  checkData('secret', spec.Data ?? '', maximumSecretBytes);
  checkDataTemplate('secret', spec);
}

/** Checks a config's name and data. */
export function checkConfig(spec: ConfigSpec): void {
  checkDataName(spec.Name);
  checkData('config', spec.Data, maximumConfigBytes);
  checkDataTemplate('config', spec);
}

function checkDataName(name: string): void {
  if (name === '') throw invalid('name must be provided');
  if (name.length > maximumDataNameLength || !dataName.test(name)) {
    throw invalid(
      'invalid name, only 64 [a-zA-Z0-9-_.] characters allowed, and the start and end character must be [a-zA-Z0-9]',
    );
  }
}

function checkData(what: string, data: string, limitBytes: number): void {
  const plain = data.replace(/[\r\n]/g, '');
  if (plain.length % 4 !== 0 || !/^[A-Za-z0-9+/]*={0,2}$/.test(plain)) {
    throw new ShoalError('invalid-argument', `the ${what}'s Data is not base64`);
  }
  const bytes = Buffer.byteLength(plain, 'base64');
  if (bytes < 1 || bytes >= limitBytes) {
    throw invalid(`${what} data must be larger than 0 and less than ${limitBytes} bytes`);
  }
}
