/** Decides when a pair gives up a host that still runs while its daemon or its engine is silent. Pure. */
import type { NodeId } from '../../../proto/objects/ids.ts';
import type { Task, Volume } from '../../../proto/objects/objects.ts';
import { membersOf, type Pair } from '../../../proto/objects/pair.ts';
import { unmetDependencies } from '../../model/services/dependencies.ts';
import {
  engineWaitMs,
  isFenced,
  lookAgainMs,
  mayStillWork,
  silentHostMs,
} from '../../model/services/kept-tasks.ts';
import { isRecent } from '../../model/stored-time.ts';
import type { View } from '../../model/view.ts';
import { servicesWith } from '../../model/volumes/pairs.ts';
import { liveTasksOf, volumesPlacedWith } from '../../model/volumes/users.ts';

export function lacksEngine(view: View, nodeId: NodeId | undefined, now: number): boolean {
  const node = view.get('node', nodeId);
  return !isRecent(node?.Private.EngineDownSince ?? now, engineWaitMs(node), now);
}

export function mayDaemonReturn(view: View, { Primary }: Pair, now: number): boolean {
  const node = view.get('node', Primary);
  if (node?.Status.State !== 'down' || node.Status.HasLeft || node.Status.HasShutDown) return false;
  return isRecent(node.Private.DownSince ?? now, silentHostMs, now);
}

/** Containers run without their engine, so they are stopped only if their successors could start. */
export function mustLeaveEngine(view: View, volume: Volume, now: number): boolean {
  if (!lacksEngine(view, volume.NodeID, now)) return false;
  const moving = servicesWith(view, volume.Spec.Name);
  const mustStay = (task: Task): boolean => {
    const service = view.get('service', task.ServiceID);
    if (!service || task.NodeID !== volume.NodeID) return false;
    // The successor of a fenced task waits until the engine has confirmed the stop.
    if (isFenced(service)) return true;
    return mayStillWork(view, task) && unmetDependencies(view, service, 'start', moving).length > 0;
  };
  return !volumesPlacedWith(view, volume).some((one) => liveTasksOf(view, one).some(mustStay));
}

/** Returns the times at which the results above may change. Some of them may have passed. */
export function silenceDeadlines(view: View, pair: Pair, now: number): number[] {
  return membersOf(pair).flatMap((id) => {
    const { DownSince, EngineDownSince } = view.get('node', id)?.Private ?? {};
    if (DownSince !== undefined) return DownSince + silentHostMs;
    return EngineDownSince === undefined ? [] : [EngineDownSince + silentHostMs, now + lookAgainMs];
  });
}
