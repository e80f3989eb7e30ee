/**
 * Splits a service's new connections between tasks of the old and the new revision during an update. Pure. In: the
 * service and its endpoints. Out: the endpoints with weights, when the service has the option `shoal.rollout.share`.
 * Without weights all tasks get the same number.
 */
import type { OverlayEndpoint } from '../../../proto/generated/shoal/v1/OverlayEndpoint.ts';
import type { TaskId } from '../../../proto/objects/ids.ts';
import type { Service } from '../../../proto/objects/objects.ts';
import { serviceOption } from '../../../proto/options/service-options.ts';
import type { View } from '../../model/view.ts';

/** `endpoints` with weights that give the new revision its share of the connections. */
export function withTrafficWeights(
  view: View,
  { Spec, Private, UpdateStatus }: Service,
  endpoints: readonly OverlayEndpoint[],
): OverlayEndpoint[] {
  const share = serviceOption(Spec.Labels, 'rollout.share');
  const isUnderWay = UpdateStatus?.State === 'updating' || UpdateStatus?.State === 'paused';
  if (share === undefined || !isUnderWay) return [...endpoints];
  const isNew = ({ task_id }: OverlayEndpoint) =>
    view.get('task', task_id as TaskId)?.RevisionID === Private.RevisionID;
  const serving = endpoints.filter(({ is_draining }) => !is_draining);
  const newCount = serving.filter(isNew).length;
  const oldCount = serving.length - newCount;
  // With tasks of one revision only there is nothing to split.
  if (newCount === 0 || oldCount === 0) return [...endpoints];
  const newWeight = share * oldCount;
  const oldWeight = (100 - share) * newCount;
  const divisor = commonDivisor(newWeight, oldWeight);
  return endpoints.map((endpoint) => ({
    ...endpoint,
    weight: (isNew(endpoint) ? newWeight : oldWeight) / divisor,
  }));
}

function commonDivisor(left: number, right: number): number {
  return right === 0 ? left : commonDivisor(right, left % right);
}
