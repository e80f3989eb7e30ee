/** GET /swarm/problems: the list of problems. Not part of Docker's API. */
import { Router } from 'express';
import type { ApiHost } from '../../api-host.ts';
import { managedCluster } from '../../http/request.ts';

export function problemRoutes(host: ApiHost): Router {
  const routes = Router();
  routes.get('/swarm/problems', async (request, response) => {
    response.json((await managedCluster(host, request)).problems());
  });
  return routes;
}
