/** Checks the routes of a user who is restricted to certain stacks: domains, host names shared with other stacks, and secrets. */
import type { Caller } from '../../../proto/objects/access.ts';
import { type Service, type ServiceSpec, stackLabel } from '../../../proto/objects/objects.ts';
import type { Need } from '../../../proto/options/host-access.ts';
import { routeSecretsOf } from '../../../proto/options/service-options.ts';
import { isWildcard, routeName, routesOf } from '../../../proto/routes/route.ts';
import type { Change } from '../change.ts';
import { routeSecrets } from '../routes/route-secrets.ts';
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
  ];
}

/** A route for a path under another stack's host name would receive that site's requests and cookies. Routes set by an admin are allowed. */
export function refusalOfSharedHost(
  view: View,
  caller: Caller,
  present: ServiceSpec | undefined,
  spec: ServiceSpec,
): string | undefined {
  const kept = new Set(routesOf(present?.Labels ?? {}).map(routeName));
  const shared = routesOf(spec.Labels).find(
    (route) =>
      !kept.has(routeName(route)) &&
      view
        .find('service', 'routeHost', route.host)
        .some((one) => !hasStack(caller, stackOf(view, 'service', one))),
  );
  if (shared === undefined) return undefined;
  return `user ${caller.Name} may not give service ${spec.Name} the route ${routeName(shared)}, because a service outside of the user’s stacks has a route for ${shared.host}. Choose another host name, or ask an admin to set it`;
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
