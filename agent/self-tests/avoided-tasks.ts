/** Decides which tasks get no new connections from this node, because a test has failed here or elsewhere. Pure. */
import type { Avoidance } from '../../proto/generated/shoal/v1/Avoidance.ts';
import { isPathTest } from '../../proto/objects/self-tests.ts';
import type { DesiredDataPlane, DesiredService, Endpoint } from '../network/desired-state.ts';
import { isForOwnTasks } from '../network/proxy/proxied-ports.ts';
import { withoutSilentTasks } from '../network/silent-tasks.ts';
import type { Failure } from './verdict.ts';

export interface Knowledge {
  readonly nodeId: string;
  readonly failures: readonly Failure[];
  readonly ofManagers: Avoidance;
}

/** Each step leaves a service at least one task. The most certain knowledge comes first, because a later step chooses only among the remaining tasks. */
export function withoutAvoidedTasks(desired: DesiredDataPlane, knowledge: Knowledge): DesiredDataPlane {
  const { nodeId, failures, ofManagers } = knowledge;
  const { unreachable_node_ids = [], impaired_node_ids = [], task_ids = [] } = ofManagers;
  const subjectsOf = (isMeant: (test: Failure['test']) => boolean) =>
    failures.flatMap(({ test, subject }) => (isMeant(test) ? subject : []));
  const unreachable = new Set([
    ...unreachable_node_ids,
    ...subjectsOf(isPathTest),
    ...task_ids,
    ...subjectsOf((test) => test === 'task'),
  ]);
  const impaired = new Set(impaired_node_ids);
  const stalled = new Set(subjectsOf((test) => test === 'route'));
  if (desired.reportsOnly || unreachable.size + impaired.size + stalled.size === 0) return desired;

  const steps: ((service: DesiredService) => readonly Endpoint[])[] = [
    ({ endpoints }) => endpoints.filter((one) => unreachable.has(one.nodeId) || unreachable.has(one.taskId)),
    ({ endpoints }) => {
      const silent = endpoints.filter(({ taskId }) => stalled.has(taskId));
      // If most tasks stall, the service is overloaded or waits for another one.
      return silent.length > endpoints.length / 2 ? [] : silent;
    },
    // A port that only leads to this node's tasks would be closed.
    (service) =>
      service.endpoints.filter(
        (one) => impaired.has(one.nodeId) && !(one.nodeId === nodeId && isForOwnTasks(service)),
      ),
  ];
  return steps.reduce(
    (state, avoidedIn) =>
      withoutSilentTasks(state, new Set(state.services.flatMap(avoidedIn).map(({ taskId }) => taskId))),
    desired,
  );
}
