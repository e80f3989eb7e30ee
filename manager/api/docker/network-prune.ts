/** POST /networks/prune: removes the unused networks of the cluster and of this node's engine. */
import type { Request } from 'express';
import { type EngineClient, engineError } from '../../../proto/engine/engine-client.ts';
import { type Network, networkIdLabel } from '../../../proto/objects/objects.ts';
import { ignoring } from '../../../proto/runtime/errors.ts';
import type { View } from '../../model/view.ts';
import type { ApiHost } from '../api-host.ts';
import { forgetRemovedContainers } from '../engine/container-networks.ts';
import { forwardRequest } from '../engine/engine-networks.ts';
import {
  checkFilters,
  type Filters,
  filterValues,
  hasLabels,
  lacksLabels,
  parseUntilFilter,
  readFilters,
} from '../http/filters.ts';
import { commit, managedCluster } from '../http/request.ts';
import { networkUser } from '../validation/removal-check.ts';

/** Removes engine networks without containers, and unused cluster networks. Returns their names. */
export async function pruneNetworks(
  host: ApiHost,
  engine: EngineClient,
  request: Request,
): Promise<string[] | null> {
  const filters = readFilters(request);
  checkFilters(filters, ['label', 'label!', 'until']);
  const until = parseUntilFilter(filters, host.clock.now());
  // The engine must not prune the local networks that implement cluster networks, because the agent removes them.
  const engineFilters = {
    ...Object.fromEntries(filters),
    'label!': [...filterValues(filters, 'label!'), networkIdLabel],
  };
  const path = `/networks/prune?filters=${encodeURIComponent(JSON.stringify(engineFilters))}`;
  const isManager = host.membership().kind === 'manager';
  const answer = await forwardRequest(engine, request, 'POST', path).catch((error: unknown) => {
    if (!isManager) throw error;
    return undefined;
  });
  if (answer && answer.status !== 200) throw engineError(answer);
  const local = (answer?.json as { NetworksDeleted?: string[] | null } | undefined)?.NetworksDeleted ?? [];
  // As in Docker Swarm, `docker system prune` must be able to free a disk on a manager without a quorum.
  const names =
    (isManager && (await pruneCluster(host, request, filters, until).catch(ignoring('no-quorum')))) || [];
  return names.length + local.length === 0 ? null : [...local, ...names];
}

async function pruneCluster(
  host: ApiHost,
  request: Request,
  filters: Filters,
  until: number | undefined,
): Promise<string[]> {
  const cluster = await managedCluster(host, request);
  await forgetRemovedContainers(host, cluster);
  const unused = unusedNetworks(cluster.store, filters, until);
  if (unused.length > 0) {
    await commit(
      cluster,
      unused.map((network) => ({ op: 'remove', kind: 'network', id: network.ID }) as const),
    );
  }
  return unused.map((network) => network.Spec.Name);
}

function unusedNetworks(view: View, filters: Filters, until: number | undefined): Network[] {
  return view
    .list('network')
    .filter(
      (network) =>
        !network.Spec.Ingress &&
        hasLabels(filters, 'label', network.Spec.Labels) &&
        lacksLabels(filters, 'label!', network.Spec.Labels) &&
        (until === undefined || Date.parse(network.CreatedAt) < until) &&
        networkUser(view, network) === undefined,
    );
}
