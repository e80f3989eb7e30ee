/**
 * Checks what a user's changes would do to routes. In: the changes of one entry, from any request. Out: an error if the changes
 * would remove a route's secrets, page or inherited protection or take its ports, or if they name unusable certificates, passwords or pages.
 */

import { isIngressPort } from '../../proto/networks/published-ports.ts';
import { nodeName } from '../../proto/objects/node.ts';
import type { Labels, Service, ServiceSpec } from '../../proto/objects/objects.ts';
import { routeSecretsOf } from '../../proto/options/route-options.ts';
import { optionLabel, serviceOption } from '../../proto/options/service-options.ts';
import { authForLabel, isRouteTarget } from '../../proto/routes/auth.ts';
import { isRestricted, routeName, routesOf } from '../../proto/routes/route.ts';
import { servesRoutesLabel } from '../../proto/routes/settings.ts';
import { isAgentUpgraded } from '../../proto/rpc/upgraded.ts';
import { ShoalError } from '../../proto/runtime/errors.ts';
import { shoal } from '../../proto/syntax/recommended-commands.ts';
import type { Change } from '../model/change.ts';
import { areManagersUpgraded } from '../model/feature-version.ts';
import { inheritedBy, storedRoute } from '../model/routes/route-protection.ts';
import { errorPageConfig, routeSecrets } from '../model/routes/route-secrets.ts';
import { chosenRouteServers, isRouteServer, publishedRoutePorts } from '../model/routes/route-servers.ts';
import type { View } from '../model/view.ts';
import { SpeculativeView } from '../store/speculative-view.ts';
import { errorPageOf } from './error-pages.ts';
import { checkRouteLimits, type LimitScope } from './limit-checks.ts';
import { ownCertificatesOf } from './own-certificates.ts';
import { passwordsOf } from './route-passwords.ts';

export function checkRouteChanges(before: View, changes: readonly Change[], limitScope?: LimitScope): void {
  const changed = changes.flatMap((change) =>
    change.kind === 'service' && 'object' in change ? [change.object] : [],
  );
  const dataUsers = changes.flatMap((change) => {
    if (change.kind !== 'secret' && change.kind !== 'config') return [];
    // A new object counts too, because a route prefers the name with its stack's prefix.
    const objects =
      'object' in change
        ? [before.get(change.kind, change.object.ID), change.object]
        : [before.get(change.kind, change.id)];
    const index = change.kind === 'secret' ? 'routeSecret' : 'errorPage';
    return objects.flatMap((object) => (object ? before.find('service', index, object.Spec.Name) : []));
  });
  const ids = [
    ...changed.filter(({ Spec }) => isRouteTarget(Spec.Labels) || publishedRoutePorts(Spec).length > 0),
    ...dataUsers,
  ].map(({ ID }) => ID);
  const protectedHosts = changes.flatMap((change) => {
    if (change.kind !== 'service') return [];
    const present = before.get('service', 'object' in change ? change.object.ID : change.id);
    return routesOf(present?.Spec.Labels ?? {}).flatMap((route) => (isRestricted(route) ? route.host : []));
  });
  if (ids.length + protectedHosts.length === 0) return;
  const after = new SpeculativeView(before);
  // The store will refuse these changes too, with its own message.
  if (!after.apply({ now: 0, changes }).ok) return;
  const services = [...new Set(ids)].flatMap((id) => after.get('service', id) ?? []);
  checkRouteLimits(before, after, services, limitScope);
  for (const service of services) {
    const present = before.get('service', service.ID);
    checkNewOptions(before, present, service);
    checkPorts(after, present, service);
    if (present) checkSecretsRemain({ before, after }, present, service);
    checkCertificates({ before, after }, present, service);
    checkPasswords({ before, after }, present, service);
    checkErrorPage({ before, after }, present, service);
  }
  checkProtectionRemains({ before, after }, new Set(protectedHosts));
}

/**
 * A manager of the previous release would drop the route, and a node would serve it without the option. A node may ignore `public`, because it inherits
 * nothing. A service that has an option already may keep it.
 */
function checkNewOptions(view: View, present: Service | undefined, { Spec }: Service): void {
  const added = newOptionsOf(Spec.Labels).difference(newOptionsOf(present?.Spec.Labels ?? {}));
  if (added.size === 0) return;
  const older = chosenRouteServers(view).find((node) => isRouteServer(view, node) && !isAgentUpgraded(node));
  for (const option of added) {
    if (areManagersUpgraded(view) && (!older || option === 'public')) continue;
    const who = older && areManagersUpgraded(view) ? `node ${nodeName(older)}` : 'a manager';
    const meanwhile = option === 'public' ? 'Until then, routes inherit no protection' : 'Upgrade it first';
    throw new ShoalError(
      'failed-precondition',
      `service ${Spec.Name} can't have a route with the option ${option} while ${who} still runs the previous release. ${meanwhile} (docs/upgrade.md)`,
    );
  }
}

function newOptionsOf(labels: Labels): Set<string> {
  return new Set([
    ...routesOf(labels).flatMap(({ isPublic, isCompressed, hasHsts, rate, auth }) =>
      [
        isPublic && 'public',
        isCompressed && 'compress',
        hasHsts && 'hsts',
        rate && 'rate',
        auth && 'auth',
      ].filter((option) => typeof option === 'string'),
    ),
    ...[optionLabel('route.headers'), optionLabel('route.errorPage'), authForLabel].filter(
      (label) => label in labels,
    ),
  ]);
}

/** Removing a route must not open the routes below it. Removing its option does, because that says what the user wants. */
function checkProtectionRemains({ before, after }: Views, hosts: ReadonlySet<string>): void {
  const services = new Set([...hosts].flatMap((host) => after.find('service', 'routeHost', host)));
  for (const route of [...services].flatMap(({ Spec }) => routesOf(Spec.Labels))) {
    const earlier = storedRoute(before, routeName(route));
    if (!earlier || route.isPublic) continue;
    const remaining = new Set(inheritedBy(after, route).map(({ Option }) => Option));
    const lost = inheritedBy(before, earlier).find(
      ({ Option, From }) => !route[Option] && !remaining.has(Option) && !storedRoute(after, From),
    );
    if (lost)
      throw new ShoalError(
        'in-use',
        `the route ${routeName(route)} would lose the option ${lost.Option}, which it inherits from ${lost.From}: first remove ${routeName(route)}, or give it ${lost.Option}= or public`,
      );
  }
}

/**
 * Refuses to publish a port that routes use while routes exist. Adding routes while such a port is published is allowed, so that users can prepare
 * routes while their own proxy still runs. Host mode is allowed once the user has chosen the nodes that serve routes.
 */
function checkPorts(after: View, present: Service | undefined, { Spec }: Service): void {
  const hasChosen = ['true', 'false'].some((value) => after.find('node', 'servesRoutes', value).length > 0);
  const taken = (spec: ServiceSpec | undefined) =>
    publishedRoutePorts(spec).flatMap((port) =>
      isIngressPort(port) || !hasChosen ? [port.PublishedPort] : [],
    );
  const port = taken(Spec).find((one) => !taken(present?.Spec).includes(one));
  if (port === undefined || after.find('service', 'routes', 'true').length === 0) return;
  throw new ShoalError(
    'invalid-argument',
    `service ${Spec.Name} can't publish port ${port}, because the nodes serve routes on it ("${shoal} route ls" lists them): use a route in place of the port, or publish it in mode=host on nodes with the label ${servesRoutesLabel}=false`,
  );
}

interface Views {
  readonly before: View;
  readonly after: View;
}

function checkSecretsRemain({ before, after }: Views, present: Service, { Spec }: Service): void {
  const earlier = new Set(routeSecretsOf(present.Spec.Labels));
  const kept = [...new Set(routeSecretsOf(Spec.Labels))].filter((name) => earlier.has(name));
  const removed = routeSecrets(before, Spec.Labels, kept).find(
    ({ secret }) => secret && after.find('secret', 'name', secret.Spec.Name).length === 0,
  );
  if (!removed?.secret) return;
  const content = serviceOption(Spec.Labels, 'route.certificate').includes(removed.name)
    ? 'certificate'
    : 'passwords';
  throw new ShoalError(
    'in-use',
    `secret ${removed.secret.Spec.Name} contains the ${content} for the routes of service ${Spec.Name}: remove or update that service first`,
  );
}

/** If the service already has a certificate fault, that fault doesn't block other changes. */
function checkCertificates({ before, after }: Views, present: Service | undefined, { Spec }: Service): void {
  const label = optionLabel('route.certificate');
  const { fault } = ownCertificatesOf(after, Spec);
  if (fault === undefined || (present && fault === ownCertificatesOf(before, present.Spec).fault)) return;
  throw new ShoalError('invalid-argument', `service ${Spec.Name}: ${label}: ${fault}`);
}

/** Like a certificate's fault, a fault that the service already has doesn't block other changes. */
function checkPasswords({ before, after }: Views, present: Service | undefined, { Spec }: Service): void {
  const known = new Set(passwordsOf(before, present?.Spec.Labels ?? {}).map(({ fault }) => fault));
  const fault = passwordsOf(after, Spec.Labels).find((one) => one.fault && !known.has(one.fault))?.fault;
  if (fault)
    throw new ShoalError('invalid-argument', `service ${Spec.Name}: the passwords of its route: ${fault}`);
}

function checkErrorPage({ before, after }: Views, present: Service | undefined, { Spec }: Service): void {
  const label = optionLabel('route.errorPage');
  const kept = present && present.Spec.Labels[label] === Spec.Labels[label] ? present.Spec.Labels : {};
  const name = errorPageConfig(before, kept)?.Spec.Name;
  if (name !== undefined && after.find('config', 'name', name).length === 0)
    throw new ShoalError(
      'in-use',
      `config ${name} contains the error page for the routes of service ${Spec.Name}: remove or update that service first`,
    );
  const { fault } = errorPageOf(after, Spec.Labels);
  if (fault !== undefined && fault !== errorPageOf(before, kept).fault)
    throw new ShoalError('invalid-argument', `service ${Spec.Name}: ${label}: ${fault}`);
}
