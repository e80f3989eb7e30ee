/** Explains why a service can't have the routes that it requests. Pure. */

import { nodeName } from '../../../proto/objects/node.ts';
import type { ServiceSpec } from '../../../proto/objects/objects.ts';
import { routeDetailLabels } from '../../../proto/options/route-options.ts';
import { authForLabel, isRouteTarget } from '../../../proto/routes/auth.ts';
import { hasRoutes, routeLabel, routeName, routesOf } from '../../../proto/routes/route.ts';
import { servesRoutesLabel } from '../../../proto/routes/settings.ts';
import { ShoalError } from '../../../proto/runtime/errors.ts';
import { shoal } from '../../../proto/syntax/recommended-commands.ts';
import { stackByLabel } from '../kinds/kind.ts';
import type { View } from '../view.ts';
import { authWarnings } from './route-auth.ts';
import { routeMistakes } from './route-mistakes.ts';
import { chosenRouteServers, whyCannotServeRoutes } from './route-servers.ts';

/** Throws 'invalid-argument' when the rest of the spec conflicts with its routes. */
export function checkRouteOptions(spec: ServiceSpec): void {
  const refuse = (label: string, why: string): never => {
    throw new ShoalError('invalid-argument', `ServiceSpec.Labels: ${label} ${why}`);
  };
  if (!hasRoutes(spec)) {
    const detail = routeDetailLabels.find((one) => one in spec.Labels);
    if (detail) refuse(detail, `has no effect without a route (${routeLabel})`);
  }
  if (!isRouteTarget(spec.Labels)) return;
  const [label, what] = hasRoutes(spec) ? [routeLabel, 'route'] : [authForLabel, 'label'];
  if (spec.Mode.ReplicatedJob ?? spec.Mode.GlobalJob)
    refuse(label, 'is for services that keep running, not for jobs');
  const network = spec.TaskTemplate.Networks?.find(({ Target }) => Target === 'host' || Target === 'none');
  if (network)
    refuse(
      label,
      `needs the ingress network, which a task on the network ${network.Target} can't join: remove the ${what} or that network`,
    );
}

/** Returns the exclusive claims that a spec's routes need; see store/exclusive-claims.ts. */
export function routeClaims({ Labels }: Pick<ServiceSpec, 'Labels'>): string[] {
  return routesOf(Labels).map((route) => routeClaim(routeName(route)));
}

export function routeClaim(name: string): string {
  return `route ${name}`;
}

/** `holder` has the route that `claimer` asks for. A deploy can remove only the services of its own stack. */
export function describeTakenRoute(claim: string, holder: ServiceSpec, claimer: ServiceSpec): string {
  const taken = `${claim} already belongs to service ${holder.Name}`;
  const stack = stackByLabel({ Spec: holder });
  const choice = `${taken}: remove it there, or choose another host name or path`;
  if (stack === undefined) return choice;
  if (stack === stackByLabel({ Spec: claimer }))
    return `${choice}. If you renamed that service, deploy with --remove-orphans (compose up) or --prune (stack deploy)`;
  return `${taken} of stack ${stack}: give ${claimer.Name} its own host name or path. To move the route instead, first run "${shoal} service update --route-rm ${claim.slice(routeClaim('').length)} ${holder.Name}"`;
}

/** Describes a route of `spec` that a service other than `self` already has. */
export function describeRouteConflict(
  view: View,
  spec: ServiceSpec,
  self: string,
  counts: (holder: string) => boolean = () => true,
): string | undefined {
  const isOther = (claim: string) => {
    const holder = view.claims.holder(claim)?.id ?? self;
    return holder !== self && counts(holder);
  };
  const claim = routeClaims(spec).find(isOther);
  const holder = claim && view.get('service', view.claims.holder(claim)!.id as never);
  return holder ? describeTakenRoute(claim, holder.Spec, spec) : undefined;
}

/** Returns warnings about the routes of `spec` before it is stored. The docker CLI shows these warnings too. `specs` are all services of a deploy. */
export function routeWarnings(view: View, spec: ServiceSpec, specs = [spec]): string[] {
  if (!hasRoutes(spec)) {
    if (!hasRoutes(spec.TaskTemplate.ContainerSpec)) return [];
    return [
      `service ${spec.Name}: ${routeLabel} has no effect as a container label; in a compose file, put it under deploy.labels`,
    ];
  }
  return [...routeMistakes(spec), ...authWarnings(view, spec, specs), ...serverWarnings(view)].map(
    (text) => `service ${spec.Name}: ${text}`,
  );
}

function serverWarnings(view: View): string[] {
  const chosen = chosenRouteServers(view);
  if (chosen.some((node) => whyCannotServeRoutes(view, node) === undefined)) return [];
  const [first] = chosen;
  const why = first
    ? `node ${nodeName(first)} can't, because ${whyCannotServeRoutes(view, first)}`
    : `all have the label ${servesRoutesLabel}=false`;
  return [`no node serves its routes; ${why}`];
}
