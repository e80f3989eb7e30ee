/** Applies the limits of proto/options/limits.ts to specs that may replace stored ones. An object may keep a size that it already has. */

import type { ServiceSpec } from '../../../proto/objects/objects.ts';
import { checkLimits, type Limit, limits, refuseAbove } from '../../../proto/options/limits.ts';
import { scaleOf } from '../../model/services/replica-count.ts';
import type { View } from '../../model/view.ts';
import type { StackRequest } from './cluster-schema.ts';
import { type Spec, templateSteps } from './template-validation.ts';

/** Checks all specs of one kind in a request. Call it before any other check of these specs. */
export function checkSpecLimits(
  view: View,
  kind: 'service' | 'network' | 'secret' | 'config',
  specs: readonly Spec[],
): void {
  const storedOf = ({ Name }: Spec): Spec[] => view.find(kind, 'name', Name).map(({ Spec }) => Spec);
  const checkSteps = (limit: Limit, where: string, some: readonly Spec[], fields?: RegExp) => {
    if (templateSteps(some, limit.most, fields) <= limit.most) return;
    const stored = templateSteps(some.flatMap(storedOf), Infinity, fields);
    refuseAbove(limit, where, templateSteps(some, Math.max(limit.most, stored), fields), () => stored);
  };
  const nameOf = ({ Name }: Spec) => `${kind} ${Name.slice(0, 64)}`;
  for (const spec of specs) checkLimits(spec, `${nameOf(spec)}: Spec`, () => storedOf(spec));
  checkSteps(limits.templates, `the expansion of the templates in this request’s ${kind}s`, specs);
  for (const spec of specs) {
    const where = `${nameOf(spec)}: the expansion of the templates in its host name and mount sources`;
    checkSteps(limits.nameTemplates, where, [spec], /^Hostname|\]\.Source$/);
  }
}

/** Checks the number of a stack's objects, before they are read. */
export function checkStackSize(view: View, stack: string, Compiled: StackRequest['Compiled']): void {
  for (const [part, kind, limit] of [
    ['Services', 'service', limits.stackServices],
    ['Networks', 'network', limits.stackServices],
    ['Secrets', 'secret', limits.stackData],
    ['Configs', 'config', limits.stackData],
  ] as const) {
    const stored = () => view.find(kind, 'stack', stack).length;
    refuseAbove(limit, `stack ${stack}: the list of ${kind}s`, Compiled[part].length, stored);
  }
}

export function checkStackReplicas(view: View, stack: string, services: readonly ServiceSpec[]): void {
  const sum = (specs: readonly ServiceSpec[]) =>
    specs.reduce((all, { Mode }) => all + (scaleOf(Mode) ?? 0), 0);
  const stored = () => sum(view.find('service', 'stack', stack).map(({ Spec }) => Spec));
  // The refusal of a single service names its line in the file.
  if (services.some((spec) => sum([spec]) > limits.stackReplicas.most)) return;
  refuseAbove(limits.stackReplicas, `stack ${stack}`, sum(services), stored);
}
