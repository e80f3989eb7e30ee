/** Remembers what `compose up` has sent to the volume of a mounted path, and asks the volume's node whether a container has changed that. */
import type { Router } from 'express';
import * as z from 'zod';
import { retryOnConflict } from '../../../../proto/api/conflict-retry.ts';
import type { Volume } from '../../../../proto/objects/objects.ts';
import type { SentFiles } from '../../../../proto/objects/volume.ts';
import { ShoalError } from '../../../../proto/runtime/errors.ts';
import type { SentRequest, SentState } from '../../../../proto/volumes/sent-files.ts';
import { areManagersUpgraded } from '../../../model/feature-version.ts';
import type { View } from '../../../model/view.ts';
import { copyOn, nodesWithData, ownerName } from '../../../model/volumes/copies.ts';
import type { ApiHost } from '../../api-host.ts';
import { commit, jsonBody, managedCluster, pathParameter } from '../../http/request.ts';
import { lookupVolume, parseBody, refuse } from './volume-lookup.ts';

/** The node reads all files if their names and sizes are unchanged. */
const comparisonLimitMs = 600_000;

/** A record keeps this many versions, by which a client recognizes an older checkout. */
const keptVersions = 50;

const digest = z.string().regex(/^[\da-f-]{1,64}$/);
const mountPoints = z.string().max(4_096).array().max(200);
const comparison = z.strictObject({ Digests: digest.array().max(2), MountPoints: mountPoints });
const sentRequest = z.strictObject({
  Version: z
    .strictObject({ Digest: digest, Checkout: digest.optional(), ChangedAtMs: z.number().optional() })
    .optional(),
});

export function addSentFileHandlers(router: Router, host: ApiHost): void {
  router.get('/swarm/volumes/:name/sent', async (request, response) => {
    const { store } = await managedCluster(host, request);
    response.json(sentState(store, pathParameter(request, 'name')));
  });
  router.post('/swarm/volumes/:name/sent', async (request, response) => {
    const usage =
      'the body must be {} or {"Version": {"Digest": HEX, "Checkout": HEX, "ChangedAtMs": NUMBER}}';
    const body = parseBody(sentRequest, jsonBody(request), usage);
    const cluster = await managedCluster(host, request);
    await retryOnConflict(async () => {
      const volume = lookupVolume(cluster.store, pathParameter(request, 'name'));
      const Sent = afterSending(sentTo(cluster.store, volume), body, host.clock.now());
      await commit(cluster, [{ op: 'update', kind: 'volume', object: { ...volume, Sent } }]);
    });
    response.json({});
  });
  router.post('/swarm/volumes/:name/compare', async (request, response) => {
    const usage = 'the body must be {"Digests": [HEX, …], "MountPoints": [PATH, …]}';
    const body = parseBody(comparison, jsonBody(request), usage);
    const { store, volumeHosts } = await managedCluster(host, request);
    const volume = lookupVolume(store, pathParameter(request, 'name'));
    const node = `node ${ownerName(store, volume)}`;
    if ((store.get('node', volume.NodeID)?.Status.State ?? 'down') === 'down') refuse(`${node} is down`);
    const result = await volumeHosts
      .request(
        volume.NodeID,
        'compare',
        { ...body, name: volume.Spec.Name },
        { timeoutMs: comparisonLimitMs },
      )
      .catch((cause: ShoalError) => {
        throw new ShoalError(cause.code, `on ${node}: ${cause.message}`, { cause });
      });
    response.json(result);
  });
}

/** Reads the import's parameter `if-unwritten`. */
export function importCondition(view: View, text: string | undefined) {
  if (!text) return undefined;
  // A leader of the previous release would ignore the condition.
  if (!areManagersUpgraded(view)) refuse('edits can be sent to a volume only once all managers are upgraded');
  try {
    return { MountPoints: mountPoints.parse(JSON.parse(text)) };
  } catch {
    throw new ShoalError('invalid-argument', 'if-unwritten must be a JSON list of paths, such as []');
  }
}

/** A file that a task wrote as its project was taken down has no record yet. */
function sentState(view: View, name: string): SentState {
  const [volume] = view.find('volume', 'name', name);
  if (!volume) {
    const Versions = nodesWithData(view, name).flatMap((node) => copyOn(node, name)?.Sent ?? []);
    return { Versions: Versions.slice(0, 1) };
  }
  const replaced = (volume.Ended ?? []).filter(({ IsMoved }) => !IsMoved);
  const ImportedAt = replaced[0]?.Generation === 1 ? replaced.at(-1)?.Until : undefined;
  return { ...sentTo(view, volume), ImportedAt };
}

function sentTo(view: View, { Sent, NodeID, Spec }: Volume): SentFiles {
  const config = copyOn(view.get('node', NodeID), Spec.Name)?.Sent;
  return Sent ?? { Versions: config ? [config] : [] };
}

function afterSending({ Versions }: SentFiles, { Version }: SentRequest, now: number): SentFiles {
  if (!Version) return { Versions, IsKept: true };
  const last = Versions.at(-1);
  const At = last?.Digest === Version.Digest ? last.At : new Date(now).toISOString();
  const others = Versions.filter(
    ({ Digest, Checkout }) => Digest !== Version.Digest || Checkout !== Version.Checkout,
  );
  const all = [...others, { ...Version, At }];
  // CI has a new checkout for each deploy, and those must not push the other digests out.
  const repeated = all.findLastIndex(({ Digest }, at) => Digest === all[at + 1]?.Digest);
  return { Versions: all.length > keptVersions ? all.toSpliced(Math.max(repeated, 0), 1) : all };
}
