/** Warnings about an accepted service: fields that have no effect, and fields that will make its tasks fail. */

import { engineIdLabel } from '../../../proto/objects/node-labels.ts';
import type { ServiceSpec } from '../../../proto/objects/objects.ts';
import { portAddressWarnings } from '../../model/networks/port-addresses.ts';
import { routeWarnings } from '../../model/routes/route-checks.ts';
import { blockedUpdateWarning } from '../../model/services/blocked-replacement.ts';
import { stopGraceWarnings } from '../../model/services/stop-grace.ts';
import type { View } from '../../model/view.ts';
import { isZero } from './fields.ts';
import { mountFault } from './spec-validation.ts';

/** Returns the warnings for `spec`. `body` is the request body from which the spec was read. */
export function serviceWarnings(view: View, body: unknown, spec: ServiceSpec): string[] {
  const endpoint = (body as { EndpointSpec?: { ExposedPorts?: unknown } } | null)?.EndpointSpec;
  const obsolete = isZero(endpoint?.ExposedPorts)
    ? []
    : ['EndpointSpec.ExposedPorts has no effect, as in Docker: publish ports with EndpointSpec.Ports'];
  const mounts = (spec.TaskTemplate.ContainerSpec?.Mounts ?? [])
    .map(mountFault)
    .filter((fault) => fault !== undefined)
    .map((fault) => `every task will be rejected by its engine: ${fault}`);
  const named = (spec.TaskTemplate.Resources?.Reservations?.GenericResources ?? [])
    .map((resource) => resource.NamedResourceSpec)
    .filter((resource) => resource !== undefined)
    .map(
      ({ Kind, Value }) =>
        `services can only reserve an amount of ${Kind}: the task gets any free unit, not necessarily ${Value}`,
    );
  const blocked = blockedUpdateWarning(view, spec);
  return [
    ...obsolete,
    ...mounts,
    ...named,
    ...ignoredSwap(view, spec),
    ...portAddressWarnings(view, spec),
    ...routeWarnings(view, spec),
    ...stopGraceWarnings(view, spec),
    ...(blocked ? [blocked] : []),
  ];
}

/** The first Docker release whose agent applies swap settings. */
const firstWithSwap = 29;

function ignoredSwap(view: View, spec: ServiceSpec): string[] {
  const { SwapBytes, MemorySwappiness } = spec.TaskTemplate.Resources ?? {};
  if (SwapBytes === undefined && MemorySwappiness === undefined) return [];
  const tooOld = view.list('node').filter(({ Description: { Engine } }) => {
    const isStock = Engine.Labels[engineIdLabel] === undefined;
    return isStock && Number.parseInt(Engine.EngineVersion, 10) < firstWithSwap;
  });
  const [first] = tooOld;
  if (first === undefined) return [];
  const where = tooOld.length === 1 ? first.Description.Hostname : `${tooOld.length} nodes`;
  return [
    `SwapBytes and MemorySwappiness have no effect on ${where}: the Docker Engine there is older than version ${firstWithSwap}; update the engine or run shoald there`,
  ];
}
