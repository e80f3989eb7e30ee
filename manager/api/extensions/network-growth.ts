/** /networks/{id}/grow replaces the ingress network by a larger one. Not part of Docker's API. */
import type { Router } from 'express';
import type { NetworkGrowRequest, NetworkGrowth } from '../../../proto/api/networks.ts';
import type { Network, NetworkSpec } from '../../../proto/objects/objects.ts';
import type { ApiHost } from '../api-host.ts';
import { lookup } from '../http/lookup.ts';
import { commit, jsonBody, managedCluster, pathParameter } from '../http/request.ts';
import { readNetworkGrow } from '../validation/cluster-schema.ts';
import { checkNetwork } from '../validation/network-validation.ts';

export function addNetworkGrowthHandlers(router: Router, host: ApiHost): void {
  router.post('/networks/:id/grow', async (request, response) => {
    const cluster = await managedCluster(host, request);
    const present = lookup(cluster.store, 'network', pathParameter(request, 'id'));
    const spec = successorSpec(present, readNetworkGrow(jsonBody(request)));
    checkNetwork(spec);
    const { retired, successor } = cluster.planGrowth(present, spec);
    await commit(cluster, [
      { op: 'update', kind: 'network', object: retired },
      { op: 'create', kind: 'network', object: successor },
    ]);
    response.json({
      Id: successor.ID,
      Subnets: successor.IPAMOptions.Configs.flatMap(({ Subnet }) => Subnet ?? []),
      RetiredName: retired.Spec.Name,
    } satisfies NetworkGrowth);
  });
}

/** The successor keeps all settings but the subnets, such as the MTU and encryption. */
export function successorSpec(
  { Spec }: Network,
  { Subnets = [], EnableIPv6 }: NetworkGrowRequest,
): NetworkSpec {
  const { Configs: _former, ...options } = Spec.IPAMOptions ?? {};
  const Configs = Subnets.map((Subnet) => ({ Subnet }));
  return {
    ...Spec,
    ...(EnableIPv6 && { IPv6Enabled: true }),
    IPAMOptions: { ...options, ...(Configs.length > 0 && { Configs }) },
  };
}
