/** Checks the limits on routes. Pure. In: the store before and after a change. Out: an error if the change raises a total above its limit. */
import { type Service, stackLabel } from '../../proto/objects/objects.ts';
import { raiseAdvice } from '../../proto/options/limits.ts';
import { serviceOption } from '../../proto/options/service-options.ts';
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
  certificates: (view, services) => {
    // Services that name the same secrets share the work of reading them.
    const lists = new Map(
      services.map(({ Spec }) => [`${serviceOption(Spec.Labels, 'route.certificate')}`, Spec.Labels]),
    );
    const secrets = [...lists.values()].flatMap((labels) => certificateSecrets(view, labels));
    return sum(secrets, ({ secret }) => Buffer.byteLength(secret?.Spec.Data ?? '', 'base64'));
  },
  pages: (view, services) => sum(errorPages(view, services), ({ html }) => Buffer.byteLength(html)),
  passwords,
  allPasswords: (view) => passwords(view, view.find('service', 'routes', 'true')),
};

/** A stored total that exceeds its limit may stay or fall. Only an admin's changes have `raised` limits. */
export function checkRouteLimits(
  before: View,
  after: View,
  changed: readonly Service[],
  raised?: ReadonlyMap<string, number>,
): void {
  const byStack = new Map(changed.map((service) => [service.Spec.Labels[stackLabel] ?? service, service]));
  for (const [stack, { ID, Spec }] of byStack) {
    const servicesIn = (view: View) =>
      typeof stack === 'string'
        ? view.find('service', 'stack', stack)
        : [view.get('service', ID) ?? []].flat();
    const [present, next] = [servicesIn(before), servicesIn(after)];
    for (const [key, limit] of Object.entries(routeLimits)) {
      // Only a stack with passwords needs the total of the whole cluster.
      if (key === 'allPasswords' && passwords(after, next) === 0) continue;
      const totalOf = totals[key as keyof typeof totals];
      const { name, what, remedy } = limit;
      const most = raised?.get(name) ?? limit.most;
      const total = totalOf(after, next);
      if (total <= most || total <= totalOf(before, present)) continue;
      const subject = typeof stack === 'string' ? `stack ${stack}` : `service ${Spec.Name}`;
      const canRaise = raised && !('highest' in limit && total > limit.highest);
      throw new ShoalError(
        'invalid-argument',
        `${subject}: there may be ${most} ${what}, and this change makes ${total}: ${remedy}${canRaise ? raiseAdvice(name, total) : ''} (docs/reference/limits.md)`,
      );
    }
  }
}
