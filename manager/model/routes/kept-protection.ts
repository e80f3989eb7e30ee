/**
 * Keeps the protection of routes through an automatic rollback. In: the present and the earlier spec of each service that goes back. Out: the specs
 * to return to. Pure.
 *
 * A release can fail after its command has succeeded, so no message is sure to reach the user who has made a route private. The route therefore
 * stays private, even if a wrong `auth=` makes it answer 503.
 */
import type { ServiceSpec } from '../../../proto/objects/objects.ts';
import { isBelow, protectorsOf } from '../../../proto/routes/protection.ts';
import {
  formatRoutes,
  hasRoutes,
  isRestricted,
  type Route,
  routeFinder,
  routeLabel,
  routeName,
  routesOf,
  routeTarget,
  wildcardOf,
} from '../../../proto/routes/route.ts';
import { nounWithNames } from '../../../proto/syntax/wording.ts';
import type { View } from '../view.ts';
import { storedRoute } from './route-protection.ts';

export interface Reversal {
  readonly name: string;
  /** Undefined if the rollback brings the service back. */
  readonly present: ServiceSpec | undefined;
  /** Undefined if the rollback removes the service. */
  readonly earlier: ServiceSpec | undefined;
}

export interface KeptProtection {
  /** The earlier specs that have gained protection, by the names of their services. */
  readonly specs: ReadonlyMap<string, ServiceSpec>;
  /** The names of the routes that have gained it. */
  readonly kept: readonly string[];
  /** The names of the routes whose protection no service can keep. If there is one, the rollback must not happen. */
  readonly opened: readonly string[];
}

/** A route, and the name of its service. */
interface HeldRoute {
  readonly holder: string;
  readonly route: Route;
}

export function keptProtection(view: View, reversals: readonly Reversal[]): KeptProtection {
  const restricted = reversals
    .flatMap(({ present }) => heldRoutes(present))
    .filter(({ route }) => isRestricted(route));
  const earlierRoutes = reversals.flatMap(({ earlier }) => heldRoutes(earlier));
  const remaining = [...earlierRoutes, ...neighbours(view, reversals, restricted)];
  const byName = new Map(remaining.map((held) => [routeName(held.route), held]));
  const successorOf = routeFinder(remaining.map(({ route }) => route));
  const gains = new Map<string, HeldRoute>();
  for (const { holder, route } of earlierRoutes)
    if (endsInheritance(view, route))
      gains.set(routeName(route), { holder, route: { ...route, isPublic: false } });

  const opened: string[] = [];
  for (const { holder, route } of restricted) {
    const name = routeName(route);
    const successor = successorOf(name);
    const heir = successor && !successor.redirect ? byName.get(routeName(successor)) : undefined;
    // No task would get the route's requests, and no longer path inherits from it.
    if (!heir && !remaining.some((other) => isBelow(other.route, route))) continue;
    const same = gains.get(name) ?? byName.get(name);
    const next = same
      ? { ...same, route: protectedLike(same.route, route) }
      : addedRoute({ holder, route }, heir, reversals);
    if (same && routeTarget(same.route) === routeTarget(next.route)) continue;
    // Another deployed service would keep the route as if a flag had added it, and the next deploy could not move it back.
    const target = reversals.find((reversal) => reversal.name === next.holder);
    const mayHold =
      target?.earlier && hasRoutes(target.earlier) && (next.holder === holder || !target.present);
    if (mayHold && !next.route.redirect) gains.set(name, next);
    else opened.push(name);
  }

  const specs = [...Map.groupBy(gains.values(), ({ holder }) => holder)].map(([holder, gained]) => {
    const { earlier } = reversals.find(({ name }) => name === holder)!;
    return [holder, withRoutes(earlier!, gained)] as const;
  });
  return { specs: new Map(specs), kept: [...gains.keys()], opened };
}

/** Says why there is no rollback. */
export function describeOpened(routes: readonly string[]): string {
  return `${nounWithNames('route', routes)} would lose ${routes.length > 1 ? 'their' : 'its'} protection`;
}

function heldRoutes(spec: ServiceSpec | undefined): HeldRoute[] {
  return spec ? routesOf(spec.Labels).map((route) => ({ holder: spec.Name, route })) : [];
}

/** Returns the routes of the other services that may get the requests of the `restricted` routes. */
function neighbours(
  view: View,
  reversals: readonly Reversal[],
  restricted: readonly HeldRoute[],
): HeldRoute[] {
  const hosts = new Set(restricted.flatMap(({ route: { host } }) => [host, wildcardOf(host)]));
  const services = new Set([...hosts].flatMap((host) => view.find('service', 'routeHost', host)));
  return [...services]
    .filter(({ Spec }) => !reversals.some(({ name }) => name === Spec.Name))
    .flatMap(({ Spec }) => heldRoutes(Spec));
}

/** Whether the `earlier` route's option `public` would end protection that its requests inherit at present. */
function endsInheritance(view: View, earlier: Route): boolean {
  if (!earlier.isPublic || storedRoute(view, routeName(earlier))?.isPublic) return false;
  const { host, path, port } = earlier;
  return Object.keys(protectorsOf({ host, path, port }, (name) => storedRoute(view, name))).length > 0;
}

/** If both routes have an option, the present value stays, because the user may have changed it to lock somebody out. */
function protectedLike(earlier: Route, { allow, passwords, auth }: Route): Route {
  const admitsMore = allow && earlier.allow && new Set(allow).isSupersetOf(new Set(earlier.allow));
  // The earlier service protects the route too, and the new one may be what has failed.
  const asksAnother =
    earlier.auth && (earlier.auth.service !== auth?.service || earlier.auth.port !== auth.port);
  return {
    ...earlier,
    ...(allow && !admitsMore && { allow }),
    ...(passwords && { passwords }),
    ...(auth && !asksAnother && { auth }),
  };
}

/** A route that the release has added leads to the port that served its requests before, because the earlier image may lack the new port. */
function addedRoute(
  added: HeldRoute,
  heir: HeldRoute | undefined,
  reversals: readonly Reversal[],
): HeldRoute {
  const isRestored = reversals.some(({ name, present }) => name === heir?.holder && !present);
  if (!heir || (heir.holder !== added.holder && !isRestored)) return added;
  const { host, path } = added.route;
  const { port, protocol } = heir.route;
  const plain = { host, path, port, ...(protocol && { protocol }) };
  return { holder: heir.holder, route: protectedLike(plain, added.route) };
}

function withRoutes(spec: ServiceSpec, gained: readonly HeldRoute[]): ServiceSpec {
  const all = [...routesOf(spec.Labels), ...gained.map(({ route }) => route)];
  const routes = new Map(all.map((route) => [routeName(route), route]));
  return { ...spec, Labels: { ...spec.Labels, [routeLabel]: formatRoutes([...routes.values()]) } };
}
