/**
 * Gives clients a consistent view of engine containers and cluster networks. Containers show the same network ids as /networks, and removed containers
 * don't keep a network in use.
 */
import type { NetworkResource } from '../../../proto/api/docker.ts';
import type { EngineClient } from '../../../proto/engine/engine-client.ts';
import { poll } from '../../../proto/runtime/runtime.ts';
import type { ApiHost, ManagedCluster } from '../api-host.ts';
import { clusterNetworkId } from './engine-networks.ts';

const releaseTimeoutMs = 5_000;
/** Quotes inside JSON strings are escaped, so this pattern matches only a real NetworkID field. */
const networkIdField = /(?<="NetworkID":")[0-9a-f]{64}(?=")/g;

/** Translates network ids, because Docker Compose recreates a container whose network id differs from the inspected network's. */
export class ContainerNetworkIds {
  readonly #engine: EngineClient;
  /** Maps the engine's network id to the id that clients see. Caching is safe because a network's labels never change. */
  #shown = new Map<string, string>();

  constructor(engine: EngineClient) {
    this.#engine = engine;
  }

  /** Never rejects: if the networks can't be listed, the body keeps the engine's ids. */
  async translate(body: string): Promise<string> {
    if (body.match(networkIdField)?.some((id) => !this.#shown.has(id))) {
      const networks = await this.#engine.get<NetworkResource[]>('/networks').catch(() => undefined);
      if (networks) this.#shown = new Map(networks.map((one) => [one.Id, clusterNetworkId(one) ?? one.Id]));
    }
    return body.replace(networkIdField, (id) => this.#shown.get(id) ?? id);
  }
}

/**
 * Waits until the store no longer lists this node's removed containers on their networks. `docker compose down` removes a network right after its
 * containers, but the agent would need several seconds to notice that the containers are gone.
 */
export async function forgetRemovedContainers(
  host: ApiHost,
  { store, nodeId }: ManagedCluster,
): Promise<void> {
  const stored = () => store.get('node', nodeId)?.ContainerAttachments?.map(({ ID }) => ID) ?? [];
  const before = stored();
  const kept = before.length > 0 ? await host.checkAttachments?.() : undefined;
  if (!kept) return;
  const removed = new Set(before.filter((id) => !kept.includes(id)));
  const isReleased = () => !stored().some((id) => removed.has(id));
  await poll({ clock: host.clock, everyMs: 20, timeoutMs: releaseTimeoutMs }, isReleased);
}
