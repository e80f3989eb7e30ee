/** Inspects and pulls the images of a Docker Engine. image-puller.ts decides when an image is pulled. */

import type { EngineClient } from '../../../proto/engine/engine-client.ts';
import { paddedRegistryAuth } from '../../../proto/images/references.ts';
import { ignoring, isShoalError, ShoalError } from '../../../proto/runtime/errors.ts';
import type { EngineCopies } from '../engine.ts';
import type { ImageStore } from '../image-puller.ts';
import type { PresentImage } from '../pull-failures.ts';
import { jsonLines } from '../stream-decoder.ts';

interface ImageAnswer {
  Id: string;
  RepoDigests?: string[] | null;
  Config?: { Volumes?: Record<string, unknown> | null } | null;
  /** Present only with the containerd image store, from API 1.48 on. */
  Descriptor?: { annotations?: Record<string, string> | null } | null;
}

export class DockerImages implements ImageStore, EngineCopies {
  readonly #api: EngineClient;
  readonly #lookups = new Map<string, Promise<PresentImage | undefined>>();

  constructor(api: EngineClient) {
    this.#api = api;
  }

  /** Simultaneous calls share one request to the engine. */
  find(image: string): Promise<PresentImage | undefined> {
    let lookup = this.#lookups.get(image);
    if (lookup === undefined) {
      lookup = this.#inspect(image).finally(() => this.#lookups.delete(image));
      this.#lookups.set(image, lookup);
    }
    return lookup;
  }

  /**
   * The containerd store forgets an image's digests, or the whole image, when its tag moves to another image. In that store the image's id is its
   * digest, so the result includes the id. This is harmless with the classic store, where an id never equals a digest.
   */
  async digestsOf(imageId: string): Promise<readonly string[]> {
    const names = (await this.find(imageId))?.digests ?? [];
    const digests = new Set(names.map((name) => name.slice(name.indexOf('@') + 1)));
    return digests.size > 0 ? [...digests] : [imageId];
  }

  async volumesOf(image: string): Promise<string[] | undefined> {
    const path = `/images/${encodeURIComponent(image)}/json`;
    const answer = await this.#api.get<ImageAnswer>(path).catch(ignoring('not-found'));
    return answer && Object.keys(answer.Config?.Volumes ?? {});
  }

  async fetch(
    image: string,
    registryAuth: string | undefined,
    signal: AbortSignal,
    onProgress: () => void,
  ): Promise<void> {
    const source = await this.#api.stream({
      method: 'POST',
      path: '/images/create',
      query: { fromImage: image },
      headers: registryAuth ? { 'X-Registry-Auth': paddedRegistryAuth(registryAuth) } : {},
      signal,
    });
    for await (const step of jsonLines(source)) {
      onProgress();
      // Older engines send `error`. Newer engines send only `errorDetail`.
      const { errorDetail, error } = step as { errorDetail?: { message?: string }; error?: string };
      const message = errorDetail?.message || error;
      if (message) throw new ShoalError('not-found', message);
    }
  }

  async has(name: string): Promise<boolean> {
    return (await this.find(name)) !== undefined;
  }

  async pullAs(
    name: string,
    { source, registryAuth }: { source: string; registryAuth: string },
    signal: AbortSignal,
  ): Promise<void> {
    await this.fetch(source, registryAuth, signal, () => {});
    const path = `/images/${encodeURIComponent(source)}`;
    const colon = name.lastIndexOf(':');
    await this.#api.post(`${path}/tag`, undefined, {
      repo: name.slice(0, colon),
      tag: name.slice(colon + 1),
    });
    // Remove the temporary name under which the image was pulled. The image already has its final name, so a failure is harmless.
    await this.#api.delete(path, { noprune: true }).catch(() => {});
  }

  async #inspect(image: string): Promise<PresentImage | undefined> {
    try {
      const answer = await this.#api.get<ImageAnswer>(`/images/${encodeURIComponent(image)}/json`);
      const isLoaded = answer.Descriptor?.annotations?.['io.containerd.image.name'] !== undefined;
      return { id: answer.Id, digests: answer.RepoDigests ?? [], isLoaded };
    } catch (error) {
      if (isShoalError(error, 'unavailable')) throw error;
      return undefined;
    }
  }
}
