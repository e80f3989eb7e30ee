/** Translates `network_mode: service:NAME` to labels of both services (proto/options/shared-network.ts). */
import { optionLabel } from '../../../proto/options/service-options.ts';
import { type ProjectService, replicasOf, type Section, serviceKey } from './project.ts';
import type { Translation } from './translation.ts';

type Services = Translation['allServices'];

/** The engine refuses the first five in a container that joins another one's network. */
const keysOfSidecar = ['ports', 'expose', 'hostname', 'dns', 'extra_hosts', 'mac_address'];

/** Returns the service whose network a service ends up in. Compose has refused cycles. */
function networkOwnerOf(services: Services, { network_mode: mode }: ProjectService): string | undefined {
  const name = mode?.match(/^service:(.*)/)?.[1];
  return name && (networkOwnerOf(services, services[name] ?? {}) ?? name);
}

/** Returns the engine's network for a service that shares another one's. Only the host's network needs no sidecar. */
export function modeOfGuest(services: Services, service: ProjectService): 'host' | 'none' | undefined {
  const owner = networkOwnerOf(services, service);
  if (owner === undefined) return undefined;
  return services[owner]?.network_mode === 'host' ? 'host' : 'none';
}

export function sidecarOf(services: Services, service: ProjectService): string | undefined {
  return modeOfGuest(services, service) === 'none' ? networkOwnerOf(services, service) : undefined;
}

function hasReplicas(service: ProjectService = {}): boolean {
  return replicasOf(service) > 1 || service.deploy?.mode?.startsWith('global') === true;
}

export function sharedNetworkLabels(
  translation: Translation,
  name: string,
  service: ProjectService,
): Section {
  const { allServices, project } = translation;
  const sidecar = sidecarOf(allServices, service);
  if (sidecar !== undefined) {
    checkGuest(translation, name, service, sidecar);
    return { [optionLabel('network.of')]: serviceKey(project.name, sidecar) };
  }
  const hasGuest = Object.values(allServices).some((other) => sidecarOf(allServices, other) === name);
  return hasGuest && !hasReplicas(service) ? { [optionLabel('network.shared')]: 'true' } : {};
}

function checkGuest(
  { allServices, refuse }: Translation,
  name: string,
  service: ProjectService,
  sidecar: string,
): void {
  const path = ['services', name];
  if (hasReplicas(service) || hasReplicas(allServices[sidecar]))
    refuse(
      [...path, 'network_mode'],
      `works only with one replica each of ${name} and ${sidecar}: for more, repeat both services under other names`,
    );
  const misplaced = `${name} has the network of ${sidecar}: move this setting to ${sidecar}`;
  for (const key of keysOfSidecar.filter((key) => service[key])) refuse([...path, key], misplaced);
  const route = optionLabel('route');
  if (service.deploy?.labels?.[route] ?? service.labels?.[route])
    refuse([...path, 'labels', route], misplaced);
}
