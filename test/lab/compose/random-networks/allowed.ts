/** The differences from Compose that are no faults. The judge never consults this list for a leak. */
import { isIpv6 } from '../../../../proto/syntax/ip-address.ts';
import { strayAnswer } from '../../clients/exchange.ts';
import type { Difference } from './judge.ts';
import { idOf, type Pair, servicesOf } from './pairs.ts';

interface Allowed {
  /** A phrase of docs/networks.md or agent/network/README.md. */
  readonly reason: string;
  applies(difference: Difference, pair: Pair): boolean;
}

function publisherOf({ shoal }: Difference, pair: Pair) {
  return servicesOf(pair)
    .flatMap((service) => service.ports.map((port) => ({ service, port })))
    .find(({ port }) => port.published === shoal.request.port);
}

/** Returns the service that has asked for a name, and the service of that name in its own project. */
function lookupOf({ shoal: { source, request } }: Difference, pair: Pair) {
  const client = servicesOf(pair).find((service) => idOf(service) === source.role);
  const named = servicesOf(pair).find(
    ({ project, name, alias }) =>
      project === client?.project && [name, alias, `${project}-${name}-1`].includes(request.to),
  );
  return client && named && { client, named };
}

export const allowed: readonly Allowed[] = [
  {
    reason: "With `mode=host`, the port is open only on the nodes that run one of the service's tasks",
    applies(difference, pair) {
      const { service, port } = publisherOf(difference, pair) ?? {};
      const hasTask = service?.nodes.includes(difference.shoal.targetHost ?? '');
      return difference.kind === 'blocked' && port?.isHostMode === true && !hasTask;
    },
  },
  {
    reason: 'To reach the port at `::1`, [publish it on that address]',
    applies(difference, pair) {
      const { port } = publisherOf(difference, pair) ?? {};
      const isOnAll = port?.address === 'any' && !port.isHostMode;
      return difference.kind === 'blocked' && difference.shoal.request.to === '::1' && isOnAll;
    },
  },
  {
    // Docker's rules drop such connections too, but its proxy accepts those that come by IPv6 for a container without IPv6.
    reason: "A container can't reach a published port through the gateway of an internal network",
    applies(difference, pair) {
      const { kind, shoal } = difference;
      const own = servicesOf(pair).find((service) => idOf(service) === shoal.source.role);
      const networks = pair.find(({ name }) => name === own?.project)?.networks ?? [];
      const isInternal = networks.some(
        ({ name, isInternal }) => isInternal && shoal.place === `${own?.project}_${name}`,
      );
      return (
        kind === 'blocked' &&
        isInternal &&
        isIpv6(shoal.request.to) &&
        publisherOf(difference, pair) !== undefined
      );
    },
  },
  {
    // Docker's rules have the same limit, and again only its proxy differs.
    reason: 'the program gets no answer from tasks on the internal network',
    applies({ kind, shoal: { source, place, request, errors } }, pair) {
      const isInternal = pair.some(({ name, networks }) =>
        networks.some((one) => one.isInternal && place === `${name}_${one.name}`),
      );
      return (
        kind === 'blocked' &&
        source.role === 'host' &&
        isInternal &&
        isIpv6(request.to) &&
        errors.includes(strayAnswer)
      );
    },
  },
  {
    reason: "a name is looked up in the task's own stack first",
    applies(difference, pair) {
      const { kind, server, shoal } = difference;
      const named = lookupOf(difference, pair)?.named;
      const isOfOtherProject = pair.some(
        ({ name }) => name !== named?.project && server.startsWith(`${name}_`),
      );
      return (
        kind === 'blocked' &&
        isOfOtherProject &&
        named !== undefined &&
        shoal.servers.some((one) => one.startsWith(`${idOf(named)}:`))
      );
    },
  },
  {
    // Docker's proxy hides that client.
    reason: "A task sees an IPv6 client's address even if the task's own networks have no IPv6",
    applies: ({ kind, shoal: { request, clients } }) =>
      kind === 'client' && isIpv6(request.to) && clients.every((client) => client === request.from),
  },
];
