/** Decides what protects a route. Pure. In: a route, and the other routes of its host name. Out: the routes whose `allow`, `passwords` and `auth` apply to it. */
import type { Route } from './route.ts';

export const protections = ['allow', 'passwords', 'auth'] as const;
export type Protection = (typeof protections)[number];

/** For each option, the route that has it: the route itself, or the nearest one with a shorter path. */
export type Protectors = Partial<Record<Protection, Route>>;

/**
 * Nodes get this option with each service's routes once `public` can be stored, because until then no route could opt out of inheriting. Delete it with
 * the callers of `areManagersUpgraded`.
 */
export const inheritsOption = 'routes-inherit';

/** Each option is inherited separately, so that a route which adds one doesn't lose the other. `routeAt` returns the route of exactly that HOST[/PATH]. */
export function protectorsOf(route: Route, routeAt: (name: string) => Route | undefined): Protectors {
  const protectors: Protectors = {};
  let path = route.path;
  let nearest: Route | undefined = route;
  for (;;) {
    for (const option of protections) if (nearest?.[option]) protectors[option] ??= nearest;
    if (nearest?.isPublic || path === '') return protectors;
    path = path.slice(0, path.lastIndexOf('/'));
    nearest = routeAt(route.host + path);
  }
}

export function isBelow(route: Route, other: Route): boolean {
  return route.host === other.host && route.path.startsWith(`${other.path}/`);
}
