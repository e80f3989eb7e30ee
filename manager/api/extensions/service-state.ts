/** Handlers that change a service without changing its spec, so that a rollback's target stays the same. Not part of Docker's API. */
import type { Request, Router } from 'express';
import { retryOnConflict } from '../../../proto/api/conflict-retry.ts';
import type { Service } from '../../../proto/objects/objects.ts';
import { ShoalError } from '../../../proto/runtime/errors.ts';
import type { Change } from '../../model/change.ts';
import { endRunsChanges } from '../../model/services/ended-runs.ts';
import { startChanges, stopChanges } from '../../model/services/stop-start.ts';
import type { View } from '../../model/view.ts';
import type { ApiHost } from '../api-host.ts';
import { lookup } from '../http/lookup.ts';
import { commit, managedCluster, pathParameter, query } from '../http/request.ts';

export function addServiceStateHandlers(router: Router, host: ApiHost): void {
  const add = (verb: string, changesOf: (view: View, service: Service, request: Request) => Change[]) =>
    router.post(`/services/:id/${verb}`, async (request, response) => {
      await retryOnConflict(async () => {
        const cluster = await managedCluster(host, request);
        const { store } = cluster;
        const changes = changesOf(store, lookup(store, 'service', pathParameter(request, 'id')), request);
        if (changes.length > 0) await commit(cluster, changes);
      });
      response.json({});
    });
  add('stop', stopChanges);
  add('start', startChanges);
  add('end-runs', (view, service) => endRunsChanges(view, service, host.clock.now()));
  add(
    'next-image',

    (_view, { NextImage: _, ...service }, request) => {
      const step = query(request, 'step');
      if (step !== '' && step !== 'build' && step !== 'pull')
        throw new ShoalError('invalid-argument', `step must be build, pull or empty, not "${step}"`);
      return [{ op: 'update', kind: 'service', object: step ? { ...service, NextImage: step } : service }];
    },
  );
}
