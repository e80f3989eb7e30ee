/** Turns what failed on a node into the problems that it reports to the managers. Pure. */
import type { EndpointsProblem } from '../../proto/generated/shoal/v1/EndpointsProblem.ts';
import { type DesiredDataPlane, portKey } from './desired-state.ts';
import type { Problem } from './network-readiness.ts';
import { meshProblems } from './proxy/proxied-ports.ts';

/** A failure that the first retry repairs must not change where tasks are placed. */
const lastingMs = 2_000;

/**
 * `problems` with the time since which each network has been unusable, carried over from `before`. Those that have
 * lasted keep new tasks away. `nowMs`: monotonic.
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

/** `refusedPorts`: portKey → why the node can't publish it. Problems that block tasks come first: managers keep only 100. */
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
