/**
 * Keeps one service's routes from making HAProxy too slow to load. Pure. In: backends, passwords and the highest cost. Out: the backends, of which
 * those of the costliest services only answer 503. The unit is that of `costOf`, about 3 ms.
 */
import { costOf } from '../../proto/routes/passwords.ts';
import type { Backend } from './route-table.ts';
import type { ServedState } from './served-state.ts';

/** HAProxy starts with the cheap routes, so that they don't wait for the others, and is then reloaded with all. */
export const loadCosts = { start: 300, reload: 12_000 };

export function withinCost(
  backends: readonly Backend[],
  served: ServedState | undefined,
  most: number,
): readonly Backend[] {
  const listCosts = new Map(
    Object.entries(served?.passwords ?? {}).map(([id, users]) => [id, costOf(users)]),
  );
  const costOfService = (own: readonly Backend[]) =>
    [...new Set(own.map(({ passwordsId = '' }) => passwordsId))].reduce(
      (total, id) => total + (listCosts.get(id) ?? 0),
      own.reduce(
        (total, { servers, definition, headers }) =>
          total +
          0.1 +
          headers.length * 0.005 +
          servers.size * (definition.protocol === 'https' ? 0.2 : 0.01),
        0,
      ),
    );
  const services = [...Map.groupBy(backends, ({ serviceId }) => serviceId)].map(([id, own]) => ({
    id,
    own,
    cost: costOfService(own),
  }));
  const leftOut = new Set<string>();
  let total = 0;
  for (const { id, own } of services.sort((a, b) => a.cost - b.cost)) {
    total += costOfService(own);
    if (total > most) leftOut.add(id);
    // Services can share a list, which is loaded once.
    else for (const { passwordsId = '' } of own) listCosts.delete(passwordsId);
  }
  const reason = 'HAProxy would take too long to load the routes, tasks and passwords of its service';
  return backends.map((backend) => (leftOut.has(backend.serviceId) ? refusedFor(backend, reason) : backend));
}

export function refusedFor(backend: Backend, refusal: string): Backend {
  return { ...backend, refusal, servers: new Map() };
}
