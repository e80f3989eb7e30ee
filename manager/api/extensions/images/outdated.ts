/** GET /swarm/images/outdated: whether each service runs the image of its tag. Not part of Docker's API. */
import type { Router } from 'express';
import type { EngineClient } from '../../../../proto/engine/engine-client.ts';
import { lookUpTimeoutMs } from '../../../../proto/images/resolution.ts';
import { registryLookUp } from '../../../images/registry-look-up.ts';
import { checkTags } from '../../../images/tag-check.ts';
import type { ApiHost } from '../../api-host.ts';
import { managedCluster, scopeOf } from '../../http/request.ts';

export function addOutdatedHandler(router: Router, host: ApiHost, engine: EngineClient): void {
  router.get('/swarm/images/outdated', async (request, response) => {
    const { store } = await managedCluster(host, request);
    response.json(await checkTags(store, scopeOf(request).caller, registryLookUp(engine, lookUpTimeoutMs)));
  });
}
