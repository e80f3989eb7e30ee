/** Checks the routes of a user who is restricted to certain stacks: domains, host names shared with other stacks, secrets and configs. */

import type { Caller } from '../../../proto/objects/access.ts';
import { type Service, type ServiceSpec, stackLabel } from '../../../proto/objects/objects.ts';
import type { Need } from '../../../proto/options/host-access.ts';
import { errorPageNames, routeSecretsOf } from '../../../proto/options/route-options.ts';
import { isRouteTarget } from '../../../proto/routes/auth.ts';
import { passwordsId } from '../../../proto/routes/passwords.ts';
import { isBelow } from '../../../proto/routes/protection.ts';
import { isRestricted, isWildcard, type Route, routeName, routesOf } from '../../../proto/routes/route.ts';
import type { Change } from '../change.ts';
import { storedAuthService } from '../routes/route-auth.ts';
import { errorPageConfig, routeSecrets } from '../routes/route-secrets.ts';
import type { View } from '../view.ts';
import { grantFor, hasStack, stackOf } from './ownership.ts';

/** The grant `domain:example.com` covers that name and all its subdomains. `changes` are committed together with the spec. */
export function routeNeeds(
  view: View,
  caller: Caller,
  spec: ServiceSpec,
  changes: readonly Change[],
): Need[] {
  if (caller.Stacks.length === 0) return [];
  const domains = caller.Grants.flatMap((grant) => /^domain:(.*)$/.exec(grant)?.[1] ?? []);
  const hosts = [...new Set(routesOf(spec.Labels).map(({ host }) => host))].filter(
    (host) => !domains.some((domain) => host === domain || host.endsWith(`.${domain}`)),
  );
  const created = changes.flatMap((one) =>
    one.op === 'create' && one.kind === 'secret' ? [one.object.Spec.Name] : [],
  );
  const secrets = routeSecrets(view, spec.Labels, routeSecretsOf(spec.Labels)).flatMap(({ name, secret }) =>
    !secret ||
    created.includes(`${spec.Labels[stackLabel]}_${name}`) ||
    hasStack(caller, stackOf(view, 'secret', secret))
      ? []
      : [secret.Spec.Name],
  );
  return [
    ...hosts.map(
      (host): Need => [`domain:${isWildcard(host) ? host.slice(2) : host}`, `has a route for ${host}`],
    ),
    ...secrets.map(
      (name): Need => [grantFor('secret', name), `uses secret ${name} from outside of its stack`],
    ),
    ...errorPageNeeds(view, caller, spec, changes),
  ];
}

/** The route would show another stack's config to everyone. */
function errorPageNeeds(
  view: View,
  caller: Caller,
  { Labels }: ServiceSpec,
  changes: readonly Change[],
): Need[] {
  const config = errorPageConfig(view, Labels);
  if (!config || hasStack(caller, stackOf(view, 'config', config))) return [];
  const [preferred] = errorPageNames(Labels);
  if (
    changes.some((one) => one.op === 'create' && one.kind === 'config' && one.object.Spec.Name === preferred)
  )
    return [];
  const { Name } = config.Spec;
  return [[grantFor('config', Name), `uses config ${Name} from outside of its stack`]];
}

/** A route for a path under another stack's host name would receive that site's requests and cookies. Routes set by an admin are allowed. */
export function refusalOfSharedHost(
  view: View,
  caller: Caller,
  present: ServiceSpec | undefined,
  spec: ServiceSpec,
): string | undefined {
  const kept = new Map(
    routesOf(present?.Labels ?? {}).map((route) => [routeName(route), protectionText(route, present!)]),
  );
  const routes = routesOf(spec.Labels);
  const shared = routes.find(
    (route) => !kept.has(routeName(route)) && foreignServices(view, caller, route.host).length > 0,
  );
  if (shared)
    return `user ${caller.Name} may not give service ${spec.Name} the route ${routeName(shared)}, because a service outside of the user’s stacks has a route for ${shared.host}. Choose another host name, or ask an admin to set it`;
  const changed = routes.filter((route) => kept.get(routeName(route)) !== protectionText(route, spec));
  return refusalOfProtection(view, caller, changed);
}

/** Refuses to change the protection of `routes` where that would override the protection of another stack's route, or reach such a route. */
export function refusalOfProtection(
  view: View,
  caller: Caller,
  routes: readonly Route[],
): string | undefined {
  const entangled = routes.find((route) =>
    foreignServices(view, caller, route.host)
      .flatMap(({ Spec }) => routesOf(Spec.Labels))
      .some((other) =>
        isBelow(route, other) ? isRestricted(other) : isBelow(other, route) && !other.isPublic,
      ),
  );
  return (
    entangled &&
    `user ${caller.Name} may not change allow, passwords, auth or public of the route ${routeName(entangled)}, because it shares its protection with a route outside of the user’s stacks. Ask an admin to change it`
  );
}

/** A route prefers the authentication service of its own stack, so a new service can change a route's protection. */
export function refusalOfAuthTakeover(view: View, caller: Caller, spec: ServiceSpec): string | undefined {
  const stack = spec.Labels[stackLabel];
  if (!isRouteTarget(spec.Labels)) return undefined;
  const switching = view
    .find('service', 'routeAuth', 'true')
    .filter(({ Spec }) => Spec.Labels[stackLabel] === stack)
    .flatMap(({ Spec }) => routesOf(Spec.Labels))
    .filter(
      ({ auth }) =>
        auth &&
        `${stack}_${auth.service}` === spec.Name &&
        storedAuthService(view, auth, stack) === auth.service,
    );
  const refusal = refusalOfProtection(view, caller, switching);
  return refusal && `a route would ask service ${spec.Name} in place of its present service, and ${refusal}`;
}

function foreignServices(view: View, caller: Caller, host: string): Service[] {
  return view
    .find('service', 'routeHost', host)
    .filter((service) => !hasStack(caller, stackOf(view, 'service', service)));
}

function protectionText({ allow, passwords, auth, isPublic }: Route, { Labels }: ServiceSpec): string {
  return JSON.stringify([
    allow?.toSorted(),
    passwords && passwordsId(Labels[stackLabel], passwords),
    auth && [Labels[stackLabel], auth],
    isPublic,
  ]);
}

/** Returns the routes of `service` that use the secret `name` of its stack for their passwords. */
export function routesWithPasswords({ Spec: { Labels } }: Service, name: string): Route[] {
  return routesOf(Labels).filter(
    ({ passwords }) => passwords && `${Labels[stackLabel]}_${passwords}` === name,
  );
}

/** Returns the services whose routes would use a new secret `name` in place of the secret without their stack's prefix. */
export function servicesSwitchingTo(view: View, name: string): Service[] {
  return view
    .find('service', 'routeSecret', name)
    .filter(({ Spec: { Labels } }) =>
      routeSecrets(view, Labels, routeSecretsOf(Labels)).some(
        (one) => `${Labels[stackLabel]}_${one.name}` === name && one.secret?.Spec.Name === one.name,
      ),
    );
}
