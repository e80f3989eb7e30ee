/** Finds the services that share a network namespace (proto/options/shared-network.ts), and so must run on one node. Pure. */
import type { Service, ServiceSpec } from '../../proto/objects/objects.ts';
import { isOneOff } from '../../proto/options/service-options.ts';
import { isSidecar, isSidecarOf, sidecarNameOf } from '../../proto/options/shared-network.ts';
import type { View } from './view.ts';
import { claimsOfSlot } from './volumes/claims.ts';

export function sidecarOf(view: View, { Labels }: ServiceSpec): Service | undefined {
  const name = sidecarNameOf(Labels);
  if (name === undefined) return undefined;
  return view.find('service', 'name', name).find(({ Spec }) => isSidecarOf(Labels, Spec));
}

/** One-off containers don't count, because they must not move the sidecar. */
export function guestsOf(view: View, spec: ServiceSpec): Service[] {
  if (!isSidecar(spec.Labels)) return [];
  return view
    .find('service', 'dependency', spec.Name)
    .filter(({ Spec }) => isSidecarOf(Spec.Labels, spec) && !isOneOff(Spec));
}

/** Returns the sidecar and all its guests for any of them, and nothing for other services. */
export function networkGroupOf(view: View, spec: ServiceSpec): Service[] {
  const sidecar = isSidecar(spec.Labels) ? view.find('service', 'name', spec.Name)[0] : sidecarOf(view, spec);
  return sidecar && !isOneOff(spec) ? [sidecar, ...guestsOf(view, sidecar.Spec)] : [];
}

export function claimsOfServices(view: View, services: readonly Service[]): string[] {
  return services.flatMap(({ ID, Spec }) => claimsOfSlot(view, { ServiceID: ID, Slot: 1 }, Spec));
}
