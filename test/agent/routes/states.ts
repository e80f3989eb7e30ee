/** Builds desired states with routes for tests. */
import { type DesiredDataPlane, emptyDataPlane, withUpdate } from '../../../agent/network/desired-state.ts';
import type { OverlayEndpoint } from '../../../proto/generated/shoal/v1/OverlayEndpoint.ts';
import type { OverlayService } from '../../../proto/generated/shoal/v1/OverlayService.ts';
import { inheritsOption } from '../../../proto/routes/protection.ts';

export function endpoint(address: string, more: OverlayEndpoint = {}): OverlayEndpoint {
  return { task_id: address, addresses: { ingress: address }, ...more };
}

export function service(name: string, routes: string, ...endpoints: OverlayEndpoint[]): OverlayService {
  return { id: `id-${name}`, name, options: { 'shoal.route': routes, [inheritsOption]: 'true' }, endpoints };
}

export function stateOf(services: OverlayService[]): DesiredDataPlane {
  const networks = [{ id: 'ingress', ingress: true }];
  return withUpdate(emptyDataPlane, { revision: '1', complete: true, networks, services });
}

export function waiting(wait: string, one: OverlayService): OverlayService {
  return { ...one, options: { ...one.options, 'shoal.route.wait': wait } };
}
