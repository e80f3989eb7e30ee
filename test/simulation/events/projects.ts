/** What differs in runs whose services belong to a Compose project, and so keep their containers. */
import type { Change } from '../../../manager/model/change.ts';
import { restartRequest, startChanges, stopChanges } from '../../../manager/model/services/stop-start.ts';
import type { View } from '../../../manager/model/view.ts';
import type { Service, ServiceSpec } from '../../../proto/objects/objects.ts';
import { isLive } from '../../../proto/objects/task-state.ts';
import { projectServiceLabel } from '../../../proto/syntax/host-directory.ts';
import type { SeededRandom } from '../effects/random.ts';
import type { Scope } from '../scope.ts';

export function inScope({ isProject }: Scope, spec: ServiceSpec): ServiceSpec {
  return isProject ? { ...spec, Labels: { ...spec.Labels, [projectServiceLabel]: spec.Name } } : spec;
}

/** Restarts any replica, or stops or starts one of `services`. */
export function lifecycleChanges(
  view: View,
  random: SeededRandom,
  services: readonly Service[],
): Change[] | undefined {
  const pick = <T>(list: readonly T[]) => list[random.integer(list.length)];
  const service = pick(services);
  if (service?.IsStopped) return startChanges(view, service);
  if (service && random.integer(2) === 0) return stopChanges(view, service);
  const task = pick(view.list('task').filter((one) => isLive(one) && !one.JobIteration));
  return task && [restartRequest(task)];
}
