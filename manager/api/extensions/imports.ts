/** /swarm/import: imports another cluster's objects in one log entry. Not part of Docker's API. */

import { type Router, raw } from 'express';
import * as z from 'zod';
import type { ImportBody, Refusal, StackObjectKind } from '../../../proto/api/stacks.ts';
import type { NewId } from '../../../proto/objects/ids.ts';
import { type AdminLimits, checkLimits } from '../../../proto/options/limits.ts';
import { raisedLimitsOf } from '../../../proto/options/raised-limits.ts';
import { isShoalError } from '../../../proto/runtime/errors.ts';
import type { View } from '../../model/view.ts';
import { type ImportedObjects, planImport } from '../../stack/cluster-import.ts';
import type { ApiHost } from '../api-host.ts';
import { commit, idMaker, managedCluster, uncheckedBody } from '../http/request.ts';
import { readConfigSpec, readNetworkSpec, readSecretSpec } from '../validation/cluster-schema.ts';
import { check, objectId } from '../validation/fields.ts';
import { withCredentials } from '../validation/registry-credentials.ts';
import { readServiceSpec } from '../validation/service-schema.ts';
import { checkSpecLimits } from '../validation/spec-limits.ts';
import { stackObjectChecks } from '../validation/stack-object-checks.ts';
import type { Spec } from '../validation/template-validation.ts';

const maximumBodyBytes = 256 * 1024 * 1024;

const importRequest = z.strictObject({
  Origin: z.string(),
  DryRun: z.boolean(),
  Networks: z.array(z.unknown()),
  Configs: z.array(z.unknown()),
  Secrets: z.array(z.unknown()),
  Services: z.array(z.unknown()),
  NodeLabels: z.record(z.string(), z.record(z.string(), z.string())),
  Tasks: z
    .array(
      z.strictObject({
        Service: z.string(),
        Slot: z.int().nonnegative().optional(),
        Hostname: z.string(),
        State: z.enum(['running', 'complete', 'failed']).optional(),
      }),
    )
    .optional(),
  Volumes: z.record(z.string(), z.string()).optional(),
  RegistryAuth: z.record(z.string(), z.string()).optional(),
  IDs: z.record(z.string(), objectId).optional(),
});

type ImportRequest = ImportBody & { readonly DryRun: boolean };

/** These handlers must be installed before the middleware that limits and reads request bodies. */
export function addImportHandlers(router: Router, host: ApiHost): void {
  router.post(
    '/swarm/import',
    raw({ type: () => true, limit: maximumBodyBytes }),
    async (request, response) => {
      const body = check<ImportRequest>(importRequest, uncheckedBody(request), 'Import');
      const cluster = await managedCluster(host, request);
      const { changes, summary } = decideImport(cluster.store, body, host.clock.now(), idMaker(host));
      if (!body.DryRun && changes.length > 0) await commit(cluster, changes);
      response.json(summary);
    },
  );
}

export function decideImport(view: View, body: ImportBody, now: number, newId: NewId) {
  const unreadable: Refusal[] = [];
  const warnings: string[] = [];
  // Only admins can import.
  const admin = { raised: raisedLimitsOf(view.cluster()), warn: (warning: string) => warnings.push(warning) };
  const objects = readObjects(view, body, unreadable, admin);
  const options = {
    now,
    newId,
    origin: body.Origin,
    keptIds: new Map(Object.entries(body.IDs ?? {})),
    check: stackObjectChecks(view),
  };
  const { changes, summary } = planImport(view, objects, options);
  const refused = [...unreadable, ...summary.refused];
  return { changes, summary: { ...summary, refused, ...(warnings.length > 0 && { warnings }) } };
}

/** An object that can't be parsed or exceeds a limit is reported in `unreadable`, and the other objects are still imported. */
function readObjects(
  view: View,
  body: ImportBody,
  unreadable: Refusal[],
  admin: AdminLimits,
): ImportedObjects {
  const read = <T extends Spec>(
    kind: StackObjectKind,
    bodies: readonly unknown[],
    reader: (one: unknown) => T,
  ): T[] =>
    bodies.flatMap((one) => {
      try {
        const spec = reader(one);
        checkSpecLimits(view, kind, [spec], admin);
        return [spec];
      } catch (error) {
        if (!isShoalError(error)) throw error;
        const name = String((one as { Name?: unknown } | null)?.Name ?? '');
        unreadable.push({ kind, name, reason: error.message });
        return [];
      }
    });
  for (const [node, Labels] of Object.entries(body.NodeLabels)) checkLimits({ Labels }, `node ${node}: Spec`);
  const logins = new Map(Object.entries(body.RegistryAuth ?? {}));
  return {
    networks: read('network', body.Networks, readNetworkSpec),
    configs: read('config', body.Configs, readConfigSpec),
    secrets: read('secret', body.Secrets, readSecretSpec),
    services: read('service', body.Services, readServiceSpec).map((spec) =>
      withCredentials(spec, logins.get(spec.Name) ?? ''),
    ),
    nodeLabels: body.NodeLabels,
    tasks: body.Tasks ?? [],
    volumes: body.Volumes,
  };
}
