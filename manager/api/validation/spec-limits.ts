/** Applies the limits of proto/options/limits.ts to specs that may replace stored ones. An object may keep a size that it already has. */

import type { ServiceSpec } from '../../../proto/objects/objects.ts';
import {
  type AdminLimits,
  boundOf,
  checkLimits,
  type Limit,
  limits,
  refuseAbove,
} from '../../../proto/options/limits.ts';
import { serviceOption } from '../../../proto/options/service-options.ts';
import { ShoalError } from '../../../proto/runtime/errors.ts';
import { maxHeadroom } from '../../../proto/volumes/mirror-requests.ts';
import { scaleOf } from '../../model/services/replica-count.ts';
import type { View } from '../../model/view.ts';
import type { StackRequest } from './cluster-schema.ts';
import { type Spec, templateSteps } from './template-validation.ts';

/** Checks all specs of one kind in a request. Call it before any other check of these specs. */
export function checkSpecLimits(
  view: View,
  kind: 'service' | 'network' | 'secret' | 'config',
  specs: readonly Spec[],
  admin: AdminLimits | undefined,
): void {
  const storedOf = ({ Name }: Spec): Spec[] => view.find(kind, 'name', Name).map(({ Spec }) => Spec);
  const checkSteps = (limit: Limit, where: string, some: readonly Spec[], fields?: RegExp) => {
    if (templateSteps(some, limit.most, fields) <= limit.most) return;
    const stored = templateSteps(some.flatMap(storedOf), Infinity, fields);
    const steps = templateSteps(some, Math.max(boundOf(limit, admin), stored), fields);
    refuseAbove(limit, where, steps, { admin, storedSize: () => stored });
  };
  const nameOf = ({ Name }: Spec) => `${kind} ${Name.slice(0, 64)}`;
  for (const spec of specs) checkLimits(spec, `${nameOf(spec)}: Spec`, () => storedOf(spec), admin);
  checkSteps(limits.templates, `the expansion of the templates in this request’s ${kind}s`, specs);
  for (const spec of specs) {
    const where = `${nameOf(spec)}: the expansion of the templates in its host name and mount sources`;
    checkSteps(limits.nameTemplates, where, [spec], /^Hostname|\]\.Source$/);
    if (kind === 'service') checkHeadroom(view, spec, admin);
  }
}

/** A service from before the limit may keep its headroom, and return to it. Volumes never get more than the limit, so an admin is only warned. */
function checkHeadroom(view: View, spec: Spec, admin: AdminLimits | undefined): void {
  const headroomOf = (one: Spec | undefined) => serviceOption(one?.Labels ?? {}, 'volume.headroom') ?? 0;
  const [stored] = view.find('service', 'name', spec.Name);
  if (headroomOf(spec) <= Math.max(maxHeadroom, headroomOf(stored?.Spec), headroomOf(stored?.PreviousSpec)))
    return;
  const where = `service ${spec.Name.slice(0, 64)}: shoal.volume.headroom`;
  const limit = `${maxHeadroom / 2 ** 30}g, because both nodes reserve that space and a volume never shrinks`;
  if (!admin) throw new ShoalError('invalid-argument', `${where} must be at most ${limit}`);
  admin.warn(`${where} counts as only ${limit}`);
}

/** Checks the number of a stack's objects, before they are read. */
export function checkStackSize(
  view: View,
  stack: string,
  Compiled: StackRequest['Compiled'],
  admin: AdminLimits | undefined,
): void {
  for (const [part, kind, limit] of [
    ['Services', 'service', limits.stackServices],
    ['Networks', 'network', limits.stackServices],
    ['Secrets', 'secret', limits.stackData],
    ['Configs', 'config', limits.stackData],
  ] as const) {
    const storedSize = () => view.find(kind, 'stack', stack).length;
    refuseAbove(limit, `stack ${stack}: the list of ${kind}s`, Compiled[part].length, { admin, storedSize });
  }
}

export function checkStackReplicas(
  view: View,
  stack: string,
  services: readonly ServiceSpec[],
  admin: AdminLimits | undefined,
): void {
  const sum = (specs: readonly ServiceSpec[]) =>
    specs.reduce((all, { Mode }) => all + (scaleOf(Mode) ?? 0), 0);
  const storedSize = () => sum(view.find('service', 'stack', stack).map(({ Spec }) => Spec));
  // The refusal of a single service names its line in the file.
  if (services.some((spec) => sum([spec]) > limits.stackReplicas.most)) return;
  refuseAbove(limits.stackReplicas, `stack ${stack}`, sum(services), { admin, storedSize });
}
