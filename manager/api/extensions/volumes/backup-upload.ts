/** POST /swarm/backups uploads a backup of the cluster's state to the backup target. */
import type { Router } from 'express';
import type { BackupState, RequestedCheck, UploadedBackup } from '../../../../proto/objects/volume.ts';
import { ShoalError } from '../../../../proto/runtime/errors.ts';
import { within } from '../../../../proto/runtime/runtime.ts';
import { shoal } from '../../../../proto/syntax/recommended-commands.ts';
import {
  backupCredentials,
  backupSettings,
  requireClusterKey,
} from '../../../model/volumes/backup-credentials.ts';
import { requestedCheck } from '../../../model/volumes/backup-policy.ts';
import type { ApiHost, ManagedCluster } from '../../api-host.ts';
import { clusterObject } from '../../http/lookup.ts';
import { commit, managedCluster, query } from '../../http/request.ts';
import { refuse } from './volume-lookup.ts';

/** This timeout allows for a scheduled backup that is still running, followed by the requested backup. */
const uploadWaitMs = 61 * 60_000;

export function addBackupUploadHandlers(router: Router, host: ApiHost): void {
  router.post('/swarm/backups', async (request, response) => {
    const cluster = await managedCluster(host, request);
    // Incomplete settings are the caller's mistake, and are not stored as a failed backup.
    requireClusterKey(backupCredentials(cluster.store), backupSettings(cluster.store).secret);
    response.json(await upload(host, cluster, requestedCheck(query(request, 'check'))));
  });
}

/** Requests the upload from the leader through the store, and waits for the result. */
async function upload(
  { clock }: ApiHost,
  cluster: ManagedCluster,
  Kind: RequestedCheck | undefined,
): Promise<UploadedBackup> {
  const { store } = cluster;
  const { ID, BackupRequested: before = 0 } = clusterObject(store);
  const BackupRequested = Math.max(clock.now(), before + 1);
  let stopWatching = (): void => {};
  const served = new Promise<BackupState>((resolve) => {
    stopWatching = store.onCommit(() => {
      const { Backup = {}, BackupServed = 0 } = store.cluster() ?? {};
      if (BackupServed >= BackupRequested) resolve(Backup);
    });
  });
  try {
    const fields = { BackupRequested, ...(Kind && { BackupCheck: { Requested: BackupRequested, Kind } }) };
    await commit(cluster, [{ op: 'merge', kind: 'cluster', id: ID, fields }]);
    const state = await within(clock, uploadWaitMs, served);
    if (!state)
      throw new ShoalError('timeout', `the leader has not made the backup yet: see "${shoal} doctor"`);
    if (state.LastError) refuse(state.LastError.Message);
    return { ...state.LastSuccess!, ...(state.Check && { Check: state.Check }) };
  } finally {
    stopWatching();
  }
}
