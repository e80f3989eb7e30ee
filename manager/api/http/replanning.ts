/** Commits changes of a stack that were planned from the store, and plans again when another writer was faster. */
import type { Request } from 'express';
import { swarmError } from '../../../proto/api/http-errors.ts';
import { type ErrorCode, isShoalError } from '../../../proto/runtime/errors.ts';
import type { Change } from '../../model/change.ts';
import type { ApiHost, ManagedCluster } from '../api-host.ts';
import { commit, managedCluster, pathOf, query } from './request.ts';

const maxAttempts = 10;

/** The store's refusals of an entry whose objects were changed, created, removed or used after it was planned. */
const conflicts: readonly ErrorCode[] = ['out-of-sequence', 'already-exists', 'not-found', 'in-use', 'taken'];

/**
 * Commits what `plan` returns for the stack in the request's path, and resolves with that. Errors of `plan` are final.
 * A request that names a plan's version has only one attempt, because its user wants to see each plan.
 */
export async function commitPlanned<Planned extends { readonly changes: readonly Change[] }>(
  host: ApiHost,
  request: Request,
  plan: (cluster: ManagedCluster) => Planned,
): Promise<Planned> {
  const hasVersion = query(request, 'planVersion') !== '';
  for (let attempt = 1; ; attempt += 1) {
    // This waits until the store has the other writer's entry.
    const cluster = await managedCluster(host, request);
    const planned = plan(cluster);
    try {
      if (planned.changes.length > 0) await commit(cluster, planned.changes);
      return planned;
    } catch (error) {
      if (!isShoalError(error) || !conflicts.includes(error.code)) throw error;
      if (!hasVersion && attempt < maxAttempts) continue;
      if (error.code !== 'out-of-sequence') throw error;
      const advice = hasVersion
        ? `check the new plan and ${request.method === 'PUT' ? 'deploy' : 'try'} again`
        : 'try again when the other changes are done';
      throw swarmError(
        error.code,
        `${error.message}: stack ${pathOf(request, 'name')} was changed at the same time, and nothing was done; ${advice}`,
      );
    }
  }
}
