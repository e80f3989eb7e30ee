/** Converts a node's failures to the problems that it reports to the managers. Pure. */
import type { EndpointsProblem } from '../../proto/generated/shoal/v1/EndpointsProblem.ts';
import { type DesiredDataPlane, portKey } from './desired-state.ts';
import type { Problem } from './network-readiness.ts';
import { meshProblems } from './proxy/proxied-ports.ts';

/** How long a failure must last before it affects scheduling. Failures that the first retry repairs therefore have no effect. */
const lastingMs = 2_000;

/**
 * Records in each problem since when its network has been unusable, using the times in `before`. Problems that last too long block new tasks. `nowMs` is
 * monotonic.
 */
export function withDurations(
  problems: readonly Problem[],
  before: readonly Problem[],
  nowMs: number,
): Problem[] {
  return problems.map((problem) => {
    if (!problem.preventsUse) return problem;
    const earlier = before.find((one) => one.preventsUse && one.networkId === problem.networkId);
    const sinceMs = earlier?.sinceMs ?? nowMs;
    return { ...problem, sinceMs, blocksTasks: nowMs - sinceMs >= lastingMs };
  });
}

/**
 * `refusedPorts` maps a portKey to why the node can't publish the port. Problems that block tasks come first, because managers
 * keep only 100.
 */
export function reportedProblems(
  desired: DesiredDataPlane,
  problems: readonly Problem[],
  refusedPorts: ReadonlyMap<string, string>,
): EndpointsProblem[] {
  const ofPorts = desired.services.flatMap(({ id, ports }) =>
    ports.flatMap((port) => {
      const message = refusedPorts.get(portKey(port));
      return message ? [{ message, service_id: id, port: `${port.protocol}/${port.publishedPort}` }] : [];
    }),
  );
  return [
    ...problems
      .toSorted((a, b) => Number(b.blocksTasks ?? false) - Number(a.blocksTasks ?? false))
      .map(({ message, networkId = '', blocksTasks }) => ({
        message,
        network_id: networkId,
        ...(blocksTasks ? { blocks_tasks: true } : {}),
      })),
    ...ofPorts,
    ...meshProblems(desired).map(({ serviceId, message }) => ({ message, service_id: serviceId })),
  ];
}
