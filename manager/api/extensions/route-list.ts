/**
 * GET /swarm/routes: the host names of services, their certificates, and the nodes that serve routes. Also handles the requests
 * to read the log of routes, to retry a failed order and to renew certificates. Not part of Docker's API.
 */
import type { Request, Router } from 'express';
import { parseStatuses } from '../../../proto/api/route-log-filter.ts';
import type { RouteList, RouteLogFilter } from '../../../proto/api/routes.ts';
import { routesOf } from '../../../proto/routes/route.ts';
import { ShoalError } from '../../../proto/runtime/errors.ts';
import { renewalChanges, retryChanges } from '../../model/routes/certificate-retry.ts';
import { listedRoutesOf, routeNodes } from '../../model/routes/route-listing.ts';
import type { ApiHost } from '../api-host.ts';
import {
  checkFilters,
  filterWords,
  hasLabels,
  matchesExactly,
  matchesPrefix,
  readFilters,
} from '../http/filters.ts';
import { lookup } from '../http/lookup.ts';
import { looseFlag, managedCluster, pathParameter, query, scopeOf } from '../http/request.ts';

export function addRouteListHandlers(router: Router, host: ApiHost): void {
  router.get('/swarm/routes', async (request, response) => {
    const filters = readFilters(request);
    checkFilters(filters, ['name', 'service', 'label', 'certificate']);
    const states = filterWords(filters, 'certificate', ['ready', 'ordering', 'failing', 'none']);
    const { store } = await managedCluster(host, request);
    const services = store.find('service', 'routes', 'true');
    const Routes = services
      .filter(({ ID, Spec }) => [ID, Spec.Name].some((name) => matchesExactly(filters, 'service', name)))
      .filter(({ Spec }) => hasLabels(filters, 'label', Spec.Labels))
      .flatMap((service) => listedRoutesOf(store, service))
      .filter(({ Host, Path }) => matchesPrefix(filters, 'name', Host + Path))
      .filter(({ Certificate }) => states.length === 0 || states.includes(Certificate.State));
    const answer: RouteList = { Routes, Nodes: services.length > 0 ? routeNodes(store) : [] };
    response.json(answer);
  });
  router.get('/swarm/routes/logs', async (request, response) => {
    const [name, tail] = [query(request, 'host'), query(request, 'tail') || 'all'];
    if (!/^(\d{1,15}|all)$/.test(tail))
      throw new ShoalError('invalid-argument', `tail ${JSON.stringify(tail)} is neither a number nor all`);
    const filter = logFilterOf(request);
    const { store, maintenance } = await managedCluster(host, request);
    const isLimited = scopeOf(request).caller.Stacks.length > 0;
    const log = await maintenance.readRouteLog({
      ...(name && { host: name.toLowerCase() }),
      ...(isLimited && { serviceIds: store.list('service').map(({ ID }) => ID) }),
      ...filter,
      tail: tail === 'all' ? Number.MAX_SAFE_INTEGER : Number(tail),
      cursor: query(request, 'cursor'),
    });
    response.json(log);
  });
  router.post('/services/:id/routes/retry', async (request, response) => {
    const cluster = await managedCluster(host, request);
    const { Spec } = lookup(cluster.store, 'service', pathParameter(request, 'id'));
    const name = query(request, 'host');
    if (!routesOf(Spec.Labels).some((route) => route.host === name))
      throw new ShoalError(
        'not-found',
        `service ${Spec.Name} has no route for the host ${JSON.stringify(name)}`,
      );
    const changes = retryChanges(cluster.store, name);
    if (changes.length > 0) await cluster.propose(changes);
    response.status(204).end();
  });
  router.post('/swarm/routes/renew', async (request, response) => {
    const cluster = await managedCluster(host, request);
    const changes = renewalChanges(
      cluster.store,
      looseFlag(request, 'all') ? 'all' : query(request, 'hosts').split(','),
    );
    if (changes.length > 0) await cluster.propose(changes);
    response.json({ Hosts: changes.map(({ id }) => id) });
  });
}

function logFilterOf(request: Request): RouteLogFilter {
  const timeMs = (name: string) => {
    const text = query(request, name);
    if (text === '') return undefined;
    if (/^-?\d{1,12}(\.\d{1,9})?$/.test(text)) return Math.round(1000 * Number(text));
    throw new ShoalError('invalid-argument', `${name} ${JSON.stringify(text)} is not a Unix time in seconds`);
  };
  const status = query(request, 'status');
  return {
    statuses: status ? parseStatuses(status) : undefined,
    sinceMs: timeMs('since'),
    untilMs: timeMs('until'),
  };
}
