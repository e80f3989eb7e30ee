/** Checks the limits on routes. Pure. In: the store before and after a change. Out: an error if the change raises a total above its limit. */
import { type Service, stackLabel } from '../../proto/objects/objects.ts';
import { includesStack, patternsOfStack } from '../../proto/objects/stack-patterns.ts';
import { raiseAdvice } from '../../proto/options/limits.ts';
import { optionLabel, serviceOption } from '../../proto/options/service-options.ts';
import { costOf } from '../../proto/routes/passwords.ts';
import { routesOf } from '../../proto/routes/route.ts';
import { routeLimits } from '../../proto/routes/route-limits.ts';
import { ShoalError } from '../../proto/runtime/errors.ts';
import { certificateSecrets } from '../model/routes/route-secrets.ts';
import { scaleOf } from '../model/services/replica-count.ts';
import type { View } from '../model/view.ts';
import { errorPages } from './error-pages.ts';
import { passwordLists } from './route-passwords.ts';

type Total = (view: View, services: readonly Service[]) => number;

const sum = <T>(items: readonly T[], amountOf: (item: T) => number) =>
  items.reduce((total, item) => total + amountOf(item), 0);
const passwords: Total = (view, services) => sum(passwordLists(view, services), ({ users }) => costOf(users));

const totals: Record<keyof typeof routeLimits, Total> = {
  routes: (_, services) => sum(services, ({ Spec }) => routesOf(Spec.Labels).length),
  servers: (view, services) =>
    sum(services, ({ Spec: { Labels, Mode } }) => {
      const tasks = Math.max(
        scaleOf(Mode) ?? view.count('node'),
        serviceOption(Labels, 'autoscale.max') ?? 0,
      );
      return (
        tasks *
        sum(routesOf(Labels), ({ redirect, protocol }) => (redirect ? 0 : protocol === 'https' ? 10 : 1))
      );
    }),
  addresses: (_, services) =>
    sum(services, ({ Spec }) => sum(routesOf(Spec.Labels), ({ allow = [] }) => allow.length)),
  authServices: (_, services) => {
    const asked = services.flatMap(({ Spec }) => routesOf(Spec.Labels).flatMap(({ auth }) => auth ?? []));
    return new Set(asked.map(({ service, port }) => `${service}:${port}`)).size;
  },
  certificates: (view, services) => {
    // Services that name the same secrets share the work of reading them.
    const lists = new Map(
      services.map(({ Spec }) => [
        `${Spec.Labels[stackLabel]} ${serviceOption(Spec.Labels, 'route.certificate')}`,
        Spec.Labels,
      ]),
    );
    const secrets = [...lists.values()].flatMap((labels) => certificateSecrets(view, labels));
    return sum(secrets, ({ secret }) => Buffer.byteLength(secret?.Spec.Data ?? '', 'base64'));
  },
  headers: (_, services) =>
    sum(
      services,
      ({ Spec: { Labels } }) => (Labels[optionLabel('route.headers')] ?? '').length * routesOf(Labels).length,
    ),
  pages: (view, services) => sum(errorPages(view, services), ({ html }) => Buffer.byteLength(html)),
  passwords,
  allPasswords: (view) => passwords(view, view.find('service', 'routes', 'true')),
};

/** What the limits depend on, of the user who makes a change. */
export interface LimitScope {
  /** Only an admin's changes have raised limits. */
  readonly raised?: ReadonlyMap<string, number> | undefined;
  /** The user's stacks. Those of one pattern share the limits, because the user can create any number of them. */
  readonly stacks?: readonly string[];
}

/** Returns the services that share their limits with `service`. */
function groupOf({ ID, Spec }: Service, stacks: readonly string[]) {
  const stack = Spec.Labels[stackLabel];
  if (stack === undefined)
    return {
      subject: `service ${Spec.Name}`,
      servicesIn: (view: View) => [view.get('service', ID) ?? []].flat(),
    };
  const pattern = patternsOfStack(stack).find((pattern) => stacks.includes(pattern));
  if (!pattern)
    return { subject: `stack ${stack}`, servicesIn: (view: View) => view.find('service', 'stack', stack) };
  return {
    subject: `the stacks ${pattern} count as one`,
    servicesIn: (view: View) =>
      view.list('service').filter((other) => includesStack([pattern], other.Spec.Labels[stackLabel])),
  };
}

/** A stored total that exceeds its limit may stay or fall. */
export function checkRouteLimits(
  before: View,
  after: View,
  changed: readonly Service[],
  { raised, stacks = [] }: LimitScope = {},
): void {
  const groups = changed.map((service) => groupOf(service, stacks));
  for (const [subject, servicesIn] of new Map(groups.map((group) => [group.subject, group.servicesIn]))) {
    const [present, next] = [servicesIn(before), servicesIn(after)];
    for (const [key, limit] of Object.entries(routeLimits)) {
      // Only a stack with passwords needs the total of the whole cluster.
      if (key === 'allPasswords' && passwords(after, next) === 0) continue;
      const totalOf = totals[key as keyof typeof totals];
      const { name, what, remedy } = limit;
      const most = raised?.get(name) ?? limit.most;
      const total = totalOf(after, next);
      if (total <= most || total <= totalOf(before, present)) continue;
      const canRaise = raised && !('highest' in limit && total > limit.highest);
      throw new ShoalError(
        'invalid-argument',
        `${subject}: there may be ${most} ${what}, and this change makes ${total}: ${remedy}${canRaise ? raiseAdvice(name, total) : ''} (docs/reference/limits.md)`,
      );
    }
  }
}
