/** Finds the protection that stored routes inherit. Pure. In: the store's view and a route. Out: the routes that it inherits from. */
import { asId, type ServiceId } from '../../../proto/objects/ids.ts';
import { type Protection, protections, protectorsOf } from '../../../proto/routes/protection.ts';
import { type Route, routeName, routesOf } from '../../../proto/routes/route.ts';
import { areManagersUpgraded } from '../feature-version.ts';
import type { View } from '../view.ts';
import { routeClaim } from './route-checks.ts';

/** A listing looks up the shorter paths of each route, and a service may have 1,000 routes. */
const routesByName = new WeakMap<readonly Route[], ReadonlyMap<string, Route>>();

/** Stands for a route that the caller may not see. Nothing counts as inherited through it, because it may be public. */
const hiddenRoute: Route = { host: '', path: '', port: 0, isPublic: true };

export function storedRoute(view: View, name: string): Route | undefined {
  const holder = view.claims.holder(routeClaim(name));
  if (!holder) return undefined;
  const service = view.get('service', asId<ServiceId>(holder.id));
  if (!service) return hiddenRoute;
  const routes = routesOf(service.Spec.Labels);
  return routesByName
    .getOrInsertComputed(routes, () => new Map(routes.map((route) => [routeName(route), route])))
    .get(name);
}

/** Returns each option that `route` inherits, with the name of the route that has it. */
export function inheritedBy(view: View, route: Route): { Option: Protection; From: string }[] {
  if (!areManagersUpgraded(view)) return [];
  const protectors = protectorsOf(route, (name) => storedRoute(view, name));
  return protections.flatMap((Option) => {
    const protector = protectors[Option];
    return protector && protector !== route ? [{ Option, From: routeName(protector) }] : [];
  });
}
