/** Handlers for /secrets and /configs. Both kinds share the same rules, except for those in `differences`. */

import type { Request, Router } from 'express';
import { swarmError } from '../../../proto/api/http-errors.ts';
import type { ConfigId, SecretId } from '../../../proto/objects/ids.ts';
import type { Config, ConfigSpec, Secret, SecretSpec } from '../../../proto/objects/objects.ts';
import { checkLimits } from '../../../proto/options/limits.ts';
import { plural } from '../../../proto/syntax/wording.ts';
import { type Change, newMeta } from '../../model/change.ts';
import { type DataKind, earlierRemovals } from '../../model/services/config-secret-versions.ts';
import type { View } from '../../model/view.ts';
import { checkBackupSecret, refuseBackupSecretRemoval } from '../../model/volumes/backup-credentials.ts';
import type { ApiHost } from '../api-host.ts';
import { refuseEarlyTemplating } from '../http/api-versions.ts';
import {
  checkFilters,
  type Filters,
  hasLabels,
  matchesExactly,
  matchesPrefix,
  readFilters,
} from '../http/filters.ts';
import { lookup } from '../http/lookup.ts';
import { secretResponse } from '../http/object-responses.ts';
import { actionPlan, requireShownPlan } from '../http/plans.ts';
import {
  adminLimitsOf,
  apiVersion,
  commit,
  idMaker,
  managedCluster,
  pathParameter,
  specBody,
  uncheckedBody,
  versionParameter,
  warningInLog,
} from '../http/request.ts';
import { readConfigSpec, readSecretSpec } from '../validation/cluster-schema.ts';
import type { ReadOptions } from '../validation/fields.ts';
import { dataRemoval } from '../validation/removal-intents.ts';
import { checkSpecLimits } from '../validation/spec-limits.ts';
import { checkConfig, checkSecret } from '../validation/spec-validation.ts';

type DataSpec = SecretSpec | ConfigSpec;
type DataObject = Secret | Config;

interface Difference {
  readSpec(body: unknown, options: ReadOptions): DataSpec;
  checkSpec(spec: DataSpec): void;
  toResponse(object: DataObject): unknown;
}

const differences: Readonly<Record<DataKind, Difference>> = {
  // A secret's data is never sent to clients.
  secret: { readSpec: readSecretSpec, checkSpec: checkSecret, toResponse: secretResponse },
  config: { readSpec: readConfigSpec, checkSpec: checkConfig, toResponse: (config) => config },
};

export function addSecretAndConfigHandlers(router: Router, host: ApiHost): void {
  for (const kind of ['secret', 'config'] as const) {
    const { toResponse } = differences[kind];
    router.get(`/${kind}s`, async (request, response) => {
      const filters = readFilters(request);
      const { store } = await managedCluster(host, request);
      response.json(listObjects(store, kind, filters).map(toResponse));
    });
    router.post(`/${kind}s/create`, async (request, response) => {
      const ID = await createObject(host, kind, request);
      response.status(201).json({ ID });
    });
    router.get(`/${kind}s/:id`, async (request, response) => {
      const { store } = await managedCluster(host, request);
      response.json(toResponse(lookup(store, kind, pathParameter(request, 'id'))));
    });
    router.post(`/${kind}s/:id/update`, async (request, response) => {
      await updateLabels(host, kind, request);
      response.status(200).end();
    });
    router.post(`/${kind}s/:id/remove/plan`, async (request, response) => {
      const { store } = await managedCluster(host, request);
      const object = lookup(store, kind, pathParameter(request, 'id'));
      response.json(actionPlan(dataRemoval(store, kind, object), () => requireUnused(store, kind, object)));
    });
    router.delete(`/${kind}s/:id`, async (request, response) => {
      await removeObject(host, kind, request);
      response.status(204).end();
    });
  }
}

function listObjects(view: View, kind: DataKind, filters: Filters): DataObject[] {
  checkFilters(filters, ['names', 'name', 'id', 'label']);
  const objects: DataObject[] = view.list(kind);
  return objects.filter(
    ({ ID, Spec }) =>
      matchesExactly(filters, 'names', Spec.Name) &&
      matchesPrefix(filters, 'name', Spec.Name) &&
      matchesPrefix(filters, 'id', ID) &&
      hasLabels(filters, 'label', Spec.Labels),
  );
}

async function createObject(host: ApiHost, kind: DataKind, request: Request): Promise<string> {
  const { readSpec, checkSpec } = differences[kind];
  const Spec = readSpec(uncheckedBody(request), warningInLog(host, request));
  refuseEarlyTemplating(kind, Spec.Templating, apiVersion(request));
  const cluster = await managedCluster(host, request);
  checkSpecLimits(
    cluster.store,
    kind,
    [Spec],
    adminLimitsOf(request, cluster, warningInLog(host, request).warn),
  );
  checkSpec(Spec);
  if (cluster.store.find(kind, 'name', Spec.Name).length > 0) {
    throw swarmError('already-exists', `${kind} ${Spec.Name} already exists`);
  }
  const object = { ...newMeta(idMaker(host)<SecretId & ConfigId>()), Spec };
  await commit(cluster, [{ op: 'create', kind, object } as Change]);
  return object.ID;
}

/** Changes only the labels, never the data that services use. (config-secret-versions.ts creates new versions.) */
async function updateLabels(host: ApiHost, kind: DataKind, request: Request): Promise<void> {
  const spec = differences[kind].readSpec(specBody(request), warningInLog(host, request));
  const version = versionParameter(request, kind);
  const cluster = await managedCluster(host, request);
  const current = lookup(cluster.store, kind, pathParameter(request, 'id'));
  const { Name, Data } = current.Spec;
  if (spec.Name !== Name || (spec.Data && spec.Data !== Data)) {
    throw swarmError('invalid-argument', 'only updates to Labels are allowed');
  }
  const Spec = { ...current.Spec, Labels: spec.Labels };
  checkLimits(
    Spec,
    'Spec',
    () => [current.Spec],
    adminLimitsOf(request, cluster, warningInLog(host, request).warn),
  );
  if (kind === 'secret') checkBackupSecret(cluster.store, Spec);
  const object = { ...current, Spec, Version: { Index: version } };
  await commit(cluster, [{ op: 'update', kind, object } as Change]);
}

async function removeObject(host: ApiHost, kind: DataKind, request: Request): Promise<void> {
  const cluster = await managedCluster(host, request);
  const object = lookup(cluster.store, kind, pathParameter(request, 'id'));
  requireShownPlan(request, () => dataRemoval(cluster.store, kind, object));
  requireUnused(cluster.store, kind, object);
  const earlier = earlierRemovals(cluster.store, kind, object.Spec.Name);
  await commit(cluster, [{ op: 'remove', kind, id: object.ID } as Change, ...earlier]);
}

function requireUnused(view: View, kind: DataKind, { ID, Spec }: DataObject): void {
  const users = view.find('service', kind, ID).map((service) => service.Spec.Name);
  if (users.length > 0) {
    const services = `${plural(users.length, 'service')}: ${users.join(', ')}`;
    throw swarmError('in-use', `${kind} '${Spec.Name}' is in use by the following ${services}`);
  }
  if (kind === 'secret') refuseBackupSecretRemoval(view, Spec.Name);
}
