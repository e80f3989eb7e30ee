/** Finds the services that the option `auth` of routes names. Pure. In: the store's view, or the specs of a deploy. Out: names, warnings and labels. */
import { type Labels, type ServiceSpec, stackLabel } from '../../../proto/objects/objects.ts';
import {
  type Auth,
  authForLabel,
  authServiceName,
  isRouteTarget,
  missingAuthService,
} from '../../../proto/routes/auth.ts';
import { routeName, routesOf } from '../../../proto/routes/route.ts';
import type { View } from '../view.ts';

/** `specs` are about to be stored, and count in place of the stored ones. */
export function storedAuthService(
  view: View,
  auth: Auth,
  stack: string | undefined,
  specs: readonly ServiceSpec[] = [],
): string | undefined {
  return authServiceName(auth, stack, (name) => {
    const spec = specs.find(({ Name }) => Name === name);
    const stored = view.find('service', 'name', name)[0]?.Spec.Labels;
    return spec ? { ...stored, ...withAuthFor(spec, specs).Labels } : stored;
  });
}

/** It is no error, because `docker stack deploy` creates the services one by one, in any order. `specs` are all services of the deploy. */
export function authWarnings(view: View, { Labels }: ServiceSpec, specs: readonly ServiceSpec[]): string[] {
  const byService = new Map(routesOf(Labels).map((route) => [route.auth?.service, route]));
  return [...byService.values()].flatMap((route) => {
    if (!route.auth || storedAuthService(view, route.auth, Labels[stackLabel], specs)) return [];
    const { message, remedy } = missingAuthService(routeName(route), route.auth);
    return `${message}: ${remedy}`;
  });
}

/** Lets the routes of a deploy reach the service that they ask. `specs` are all services of the deploy. */
export function withAuthFor(spec: ServiceSpec, specs: readonly ServiceSpec[]): ServiceSpec {
  if (isRouteTarget(spec.Labels) || !askedNames(specs).has(spec.Name)) return spec;
  return { ...spec, Labels: { ...spec.Labels, [authForLabel]: 'stack' } };
}

const namesBySpecs = new WeakMap<readonly ServiceSpec[], ReadonlySet<string>>();

function askedNames(specs: readonly ServiceSpec[]): ReadonlySet<string> {
  const namesIn = (labels: Labels) =>
    routesOf(labels).flatMap(({ auth }) =>
      auth ? [auth.service, `${labels[stackLabel]}_${auth.service}`] : [],
    );
  return namesBySpecs.getOrInsertComputed(
    specs,
    () => new Set(specs.flatMap(({ Labels }) => namesIn(Labels))),
  );
}
