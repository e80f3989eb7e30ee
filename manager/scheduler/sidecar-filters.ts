/** The filters for services that share a network namespace (model/services/sidecar-placement.ts). */

import { sidecarNameOf } from '../../proto/options/shared-network.ts';
import { guestsOf } from '../model/network-groups.ts';
import { obstacleFor, sidecarNodesOf } from '../model/services/sidecar-placement.ts';
import { nodeNameById } from '../model/view.ts';
import { placedSpec } from '../model/volumes/directories.ts';
import { type NodeFilter, obstacleFilter, type PlacementRequest } from './filter-types.ts';
import type { NodeEntry } from './node-table.ts';

export function withSidecar({ view, spec, movesWithGroup }: PlacementRequest): NodeFilter | undefined {
  const name = sidecarNameOf(spec.Labels);
  if (name === undefined || movesWithGroup) return undefined;
  const nodeId = sidecarNodesOf(view, spec).at(-1);
  const where = nodeId ? `is on node ${nodeNameById(view, nodeId)}` : 'is on no node';
  return {
    isStatic: false,
    passes: ({ id }) => id === nodeId,
    explain: () => [`it uses the network of service ${name}, which ${where}`],
  };
}

/** `filtersFor` is passed in, because its list has this filter. */
export function withGuests(
  request: PlacementRequest,
  filtersFor: (request: PlacementRequest) => NodeFilter[],
): NodeFilter | undefined {
  const { view } = request;
  const guests = guestsOf(view, request.spec);
  if (guests.length === 0 || request.movesWithGroup) return undefined;
  const needs = guests.flatMap(({ ID, Spec }) =>
    filtersFor({ ...request, spec: placedSpec(view, ID, Spec) })
      .filter(({ isStatic }) => isStatic)
      .map((filter) => ({ filter, text: `needs another platform, device or driver (${Spec.Name})` })),
  );
  const obstacleOf = (entry: NodeEntry) =>
    obstacleFor(view, guests, entry.node) ?? needs.find(({ filter }) => !filter.passes(entry))?.text;
  return obstacleFilter('dynamic', obstacleOf, (obstacle) => `a service that uses its network ${obstacle}`);
}
