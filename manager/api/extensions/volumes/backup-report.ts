/** /swarm/backups: the state of all backups, and an upload of the cluster's own backup to the backup target. */
import { Router } from 'express';
import type { BackupReport } from '../../../../proto/api/backups.ts';
import {
  backupCredentials,
  backupSettings,
  requireClusterKey,
} from '../../../model/volumes/backup-credentials.ts';
import { backupStatuses, scheduleObstacle } from '../../../model/volumes/backup-status.ts';
import type { ApiHost } from '../../api-host.ts';
import { managedCluster } from '../../http/request.ts';

export function backupReportRoutes(host: ApiHost): Router {
  const routes = Router();
  routes.get('/swarm/backups', async (request, response) => {
    const { store } = await managedCluster(host, request);
    const Obstacles = store.list('service').flatMap((service) => {
      const Reason = scheduleObstacle(store, service);
      return Reason === undefined ? [] : [{ Service: service.Spec.Name, Reason }];
    });
    response.json({ Backups: backupStatuses(store, host.clock.now()), Obstacles } satisfies BackupReport);
  });
  routes.post('/swarm/backups', async (request, response) => {
    const cluster = await managedCluster(host, request);
    // Incomplete settings are the caller's mistake, and are not stored as a failed backup.
    requireClusterKey(backupCredentials(cluster.store), backupSettings(cluster.store).secret);
    response.json(await cluster.uploadBackup());
  });
  return routes;
}
