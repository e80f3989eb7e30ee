/**
 * Creates and rolls back versions of configs and secrets: POST /configs/ID/versions with {"Data": base64}, POST
 * /configs/ID/rollback, and the same for secrets. Docker's API has neither request, and can only update labels.
 */
import type { Request, Router } from 'express';
import { asSwarmError } from '../../../proto/api/http-errors.ts';
import { isShoalError, ShoalError } from '../../../proto/runtime/errors.ts';
import {
  type DataKind,
  type DataRotation,
  newVersion,
  previousVersion,
  withoutNumber,
} from '../../model/services/config-secret-versions.ts';
import { checkBackupSecret } from '../../model/volumes/backup-credentials.ts';
import type { ApiHost } from '../api-host.ts';
import { lookup } from '../http/lookup.ts';
import { idMaker, jsonBody, managedCluster, pathParameter, strictFlag } from '../http/request.ts';
import { checkPassword } from '../validation/backup-settings.ts';
import { checkConfig, checkSecret } from '../validation/spec-validation.ts';

/** The maximum number of attempts for a rotation that conflicts with a concurrent change of a service. */
const maximumAttempts = 5;

export function addDataVersionHandlers(router: Router, host: ApiHost): void {
  for (const kind of ['config', 'secret'] as const) {
    router.post(`/${kind}s/:id/versions`, async (request, response) => {
      const Data = readData(kind, jsonBody(request));
      response.json(await rotate(host, kind, request, Data));
    });
    router.post(`/${kind}s/:id/rollback`, async (request, response) => {
      response.json(await rotate(host, kind, request));
    });
  }
}

function readData(kind: DataKind, body: unknown): string {
  const { Data, ...others } = (body ?? {}) as { Data?: unknown };
  const [unknown] = Object.keys(others);
  if (unknown !== undefined) {
    throw new ShoalError('invalid-argument', `${unknown}: a ${kind} version can only have the field Data`);
  }
  if (typeof Data !== 'string') {
    throw new ShoalError('invalid-argument', `Data: the new content of the ${kind} is needed, in base64`);
  }
  return Data;
}

/** Stores `Data` as the newest version. Without `Data`, rolls back to the previous version. */
async function rotate(host: ApiHost, kind: DataKind, request: Request, Data?: string) {
  const cluster = await managedCluster(host, request);
  for (let attempt = 1; ; attempt += 1) {
    const current = lookup(cluster.store, kind, pathParameter(request, 'id'));
    if (Data !== undefined) checkData(kind, current.Spec.Name, Data);
    const now = host.clock.now();
    try {
      const rotation =
        Data === undefined
          ? previousVersion(cluster.store, kind, current, now, idMaker(host))
          : newVersion(cluster.store, kind, current, Data, now, idMaker(host));
      for (const change of rotation.changes) {
        if (change.kind !== 'secret' || !('object' in change)) continue;
        const credentials = checkBackupSecret(cluster.store, change.object.Spec);
        if (credentials && !strictFlag(request, 'force'))
          await checkPassword(cluster, host.clock, credentials.access);
      }
      if (rotation.changes.length > 0) await cluster.propose(rotation.changes);
      return rotationResponse(rotation);
    } catch (error) {
      if (!isShoalError(error, 'out-of-sequence') || attempt === maximumAttempts) throw asSwarmError(error);
    }
  }
}

function checkData(kind: DataKind, name: string, Data: string): void {
  const spec = { Name: withoutNumber(name), Labels: {}, Data };
  if (kind === 'config') checkConfig(spec);
  else checkSecret(spec);
}

function rotationResponse({ id, services }: DataRotation) {
  return {
    ID: id,
    Services: services.map(({ service, rotation }) => ({
      ID: service.ID,
      Name: service.Spec.Name,
      Rotation: rotation,
    })),
  };
}
