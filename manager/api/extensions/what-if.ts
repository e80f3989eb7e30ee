/** GET /swarm/what-if: what the loss of each node would do. It asks nodes and registries, and changes nothing. Not part of Docker's API. */
import type { Router } from 'express';
import type { EngineClient } from '../../../proto/engine/engine-client.ts';
import { engineImageName } from '../../../proto/images/cluster-images.ts';
import { dockerHub, registryOf } from '../../../proto/images/references.ts';
import type { NodeId } from '../../../proto/objects/ids.ts';
import { type Service, stackLabel } from '../../../proto/objects/objects.ts';
import { ShoalError } from '../../../proto/runtime/errors.ts';
import { shoal } from '../../../proto/syntax/recommended-commands.ts';
import { type LookUpImage, registryLookUp } from '../../images/registry-look-up.ts';
import type { HostProbes } from '../../model/what-if-question.ts';
import type { ApiHost, ManagedCluster } from '../api-host.ts';
import { lookupNode } from '../http/lookup.ts';
import { managedCluster, query } from '../http/request.ts';
import { whenClosed } from '../http/response-stream.ts';

const lookTimeoutMs = 5_000;
const limitedHub = { doubt: 'Docker Hub was not asked, because it limits the number of pulls' };

export function addWhatIfHandlers(router: Router, host: ApiHost, engine: EngineClient): void {
  const askRegistry = registryProbe(registryLookUp(engine));
  router.get('/swarm/what-if', async (request, response) => {
    const cluster = await managedCluster(host, request);
    const { store } = cluster;
    const names = query(request, 'nodes').split(',').filter(Boolean);
    const nodeIds = names.map((name) => lookupNode(cluster, name).ID);
    const stack = query(request, 'stack');
    if (stack && store.find('service', 'stack', stack).length === 0)
      throw new ShoalError('not-found', `stack ${stack} not found: "${shoal} stack ls" lists the stacks`);
    const isShown = ({ ID, Spec }: Service) =>
      store.get('service', ID) !== undefined && (!stack || Spec.Labels[stackLabel] === stack);
    const left = new AbortController();
    whenClosed(response, () => left.abort(new ShoalError('unavailable', 'the client has left')));
    const probes = { ...clusterProbes(cluster), askRegistry: remembered(askRegistry) };
    response.json(await cluster.whatIf({ nodeIds, isShown, probes, signal: left.signal }));
  });
}

function clusterProbes({
  volumeHosts,
  maintenance,
  images,
}: ManagedCluster): Omit<HostProbes, 'askRegistry'> {
  const checks = remembered(() => maintenance.checkHosts(false).catch(() => undefined));
  const holders = remembered(() => images.holders());
  /** A node that doesn't answer is waited for only once. */
  const silent = new Set<NodeId>();
  return {
    hasImage: remembered(async (nodeId, image) => {
      if (silent.has(nodeId)) return undefined;
      const answer = await volumeHosts
        .request(nodeId, 'image-volumes', { image: engineImageName(image) }, { timeoutMs: lookTimeoutMs })
        .catch(() => void silent.add(nodeId));
      return answer && answer.paths !== undefined;
    }),
    managersWith: async (image) => (await holders())(image),
    async hasKeepalived(nodeId) {
      const entry = (await checks())?.Hosts.find(({ NodeID }) => NodeID === nodeId)?.Entry;
      return entry?.HasKeepalived && !entry.Failure;
    },
  };
}

/** Docker Hub counts a look-up as a pull, so it is not asked for an image that it is known to have had. */
function registryProbe(lookUp: LookUpImage): HostProbes['askRegistry'] {
  const foundOnHub = new Set<string>();
  return async (image, registryAuth) => {
    const isOnHub = registryOf(image) === dockerHub;
    if (isOnHub && (image.includes('@') || foundOnHub.has(image))) return limitedHub;
    const answer = await lookUp(image, registryAuth);
    if (answer.kind === 'found') {
      if (isOnHub) foundOnHub.add(image);
      return {};
    }
    if (answer.kind === 'silent') return { doubt: `the registry could not be asked (${answer.reason})` };
    return answer.kind === 'limited' ? { doubt: answer.reason } : { refusal: answer.reason };
  };
}

/** Asks each question only once. */
function remembered<Words extends (string | undefined)[], T>(ask: (...words: Words) => T): typeof ask {
  const answers = new Map<string, T>();
  return (...words) => {
    const key = words.join(' ');
    if (!answers.has(key)) answers.set(key, ask(...words));
    return answers.get(key)!;
  };
}
