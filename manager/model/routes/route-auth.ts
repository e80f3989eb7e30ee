/** Finds the services that the option `auth` of routes names. Pure. In: the store's view, or the specs of a deploy. Out: names, warnings and labels. */
import {
  type Labels,
  type Service,
  type ServiceSpec,
  stackLabel,
  type Task,
} from '../../../proto/objects/objects.ts';
import {
  type Auth,
  authForLabel,
  authServiceName,
  isRouteTarget,
  missingAuthService,
  whyNotAsked,
} from '../../../proto/routes/auth.ts';
import { routeName, routesOf } from '../../../proto/routes/route.ts';
import { ShoalError } from '../../../proto/runtime/errors.ts';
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

/** Returns the running tasks of the services that the routes of `service` ask. */
export function askedTasks(view: View, { Spec: { Labels } }: Service): Task[] {
  const names = routesOf(Labels).flatMap(
    ({ auth }) => (auth && storedAuthService(view, auth, Labels[stackLabel])) || [],
  );
  return [...new Set(names)]
    .flatMap((name) => view.find('service', 'name', name))
    .flatMap(({ ID }) => view.find('task', 'service', ID))
    .filter(({ Status }) => Status.State === 'running');
}

/** Refuses a deploy that would close a route because of a wrong name. A route that asks this name already doesn't hold up other changes. */
export function requireAuthServices(view: View, specs: readonly ServiceSpec[]): void {
  for (const { Name, Labels } of specs) {
    const stored = routesOf(view.find('service', 'name', Name)[0]?.Spec.Labels ?? {});
    const known = new Set(stored.map(({ auth }) => auth?.service));
    for (const route of routesOf(Labels)) {
      const { auth } = route;
      if (!auth || known.has(auth.service)) continue;
      if (!storedAuthService(view, auth, Labels[stackLabel], specs)) {
        const { cause, remedy } = whyNotAsked(auth);
        throw new ShoalError(
          'invalid-argument',
          `service ${Name}: the route ${routeName(route)} would answer 503, because ${cause}: ${remedy}`,
        );
      }
      known.add(auth.service);
    }
  }
}

/** For a single service it is no error, because `docker stack deploy` creates the services one by one, in any order. `specs` are all services of the deploy. */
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

/** Returns each full name that an option `auth` of `specs` can mean. */
export function askedNames(specs: readonly ServiceSpec[]): ReadonlySet<string> {
  const namesIn = (labels: Labels) =>
    routesOf(labels).flatMap(({ auth }) =>
      auth ? [auth.service, `${labels[stackLabel]}_${auth.service}`] : [],
    );
  return namesBySpecs.getOrInsertComputed(
    specs,
    () => new Set(specs.flatMap(({ Labels }) => namesIn(Labels))),
  );
}
