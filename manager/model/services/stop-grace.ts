/** The time that a service's tasks get to stop, and what it means for the service's routes. Pure. */
import type { ServiceSpec } from '../../../proto/objects/objects.ts';
import type { CarefulUpdate } from '../../../proto/objects/service.ts';
import { defaultGraceMs } from '../../../proto/options/isolation.ts';
import { matchesConstraints, parseConstraints } from '../../../proto/options/placement-constraint.ts';
import { serviceOption } from '../../../proto/options/service-options.ts';
import { exclusiveVolume } from '../../../proto/options/volume-mounts.ts';
import { routesOf } from '../../../proto/routes/route.ts';
import { formatDurationMs } from '../../../proto/syntax/duration.ts';
import type { View } from '../view.ts';
import { overlapsByDefault } from './update-style.ts';

/** Returns the stop grace period of a service's containers, in ms. */
export function graceMsOf(spec: ServiceSpec | undefined): number {
  const grace = spec?.TaskTemplate.ContainerSpec.StopGracePeriod;
  return grace === undefined ? defaultGraceMs : grace / 1e6;
}

/** Warns if an update can leave the service's routes without a task for longer than requests wait. A wait of 0 says that requests may fail. */
export function stopGraceWarnings(view: View, spec: ServiceSpec, careful?: CarefulUpdate): string[] {
  const { Name, Labels, Mode, TaskTemplate, UpdateConfig } = spec;
  if (routesOf(Labels).every(({ redirect }) => redirect)) return [];
  const [graceMs, waitMs] = [graceMsOf(spec), serviceOption(Labels, 'route.wait')];
  const mustStopFirst =
    exclusiveVolume(spec) || serviceOption(Labels, 'partition.stopOnIsolation') !== undefined;
  const overlaps =
    careful && !careful.HasOrder ? overlapsByDefault(spec) : UpdateConfig?.Order === 'start-first';
  if (waitMs === 0 || graceMs <= waitMs || (overlaps && !mustStopFirst)) return [];
  const constraints = parseConstraints(TaskTemplate.Placement?.Constraints);
  const tasks = Mode.Global
    ? view.list('node').filter((node) => matchesConstraints(constraints, node)).length
    : (Mode.Replicated?.Replicas ?? 1);
  if (tasks === 0 || tasks > ((UpdateConfig?.Parallelism ?? 1) || Infinity)) return [];
  return [
    `service ${Name}: an update can fail requests with 503, because the old task stops first and may take its stop grace period of ${formatDurationMs(graceMs)}, but requests wait only ${formatDurationMs(waitMs)}. ${mustStopFirst ? 'Shorten' : 'Use the update order start-first, shorten'} the grace period, or raise shoal.route.wait (--route-wait, at most 10m) to the grace period plus the time that a task needs to start`,
  ];
}
