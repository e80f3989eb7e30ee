/**
 * Gets a few blobs of a large image by running `docker push` against a listener in this process, because `docker save` exports
 * all layers. In: the wanted digests. Out: the blobs that the engine delivered. The caller reads the rest from `docker save`.
 *
 * The engine offers layers by their compressed digests, which can only be matched to layers through the manifest. So the listener
 * first claims to have all blobs. If wanted blobs are still missing, it requests exactly those blobs in a second push.
 */
import { buffer } from 'node:stream/consumers';
import type { Clock } from '../../../proto/runtime/runtime.ts';
import {
  isEngineLocal,
  type LocalImage,
  layerSizes,
  pushTag,
  temporaryTag,
} from '../../client/local-docker.ts';
import { realRandom } from '../../runtime.ts';
import { ArchiveIndex, type Config } from './archive-index.ts';
import { type Layer, spooledLayer } from './compression.ts';
import { PushListener } from './push-listener.ts';

export interface Wanted {
  /** The pushed image, or one of its platforms. */
  readonly image: LocalImage;
  readonly layers: ReadonlySet<string>;
  readonly onLayer: (layer: Layer) => Promise<void>;
}

/** Use `docker push` only if at most this fraction of the image is wanted, because the classic store pushes several times slower than it saves. */
const largestWantedShare = 0.25;
/** A push that makes no progress for this long is aborted. */
const silenceMs = 3000;

/** The first push begins at once, so that it can run during an ssh login. It is aborted if too much of the image turns out to be wanted. */
export class PushedBlobs {
  readonly #clock: Clock;
  readonly #listener = new PushListener();
  readonly #closing = new AbortController();
  readonly #sizes: Promise<readonly number[] | undefined>;
  /** Resolves with the temporary tag after the first push, or with undefined if there was no push. */
  readonly #pushedName: Promise<string | undefined>;
  #tag: ReturnType<typeof temporaryTag> | undefined;

  constructor(clock: Clock, image: LocalImage) {
    this.#clock = clock;
    this.#sizes = layerSizes(image).catch(() => undefined);
    this.#pushedName = this.#pushFirst(image).catch(() => undefined);
  }

  /** Returns the configuration if the engine sent it. Throws only what `onLayer` throws. */
  async receive(wanted: Wanted): Promise<Config | undefined> {
    const delivered = await this.#delivered(wanted).catch(() => undefined);
    for (const layer of delivered?.layers ?? []) await wanted.onLayer(layer);
    return delivered?.config;
  }

  /** Aborts a running push, and removes the tag and the received blobs. It may be called again. */
  async close(): Promise<void> {
    this.#closing.abort();
    await this.#pushedName;
    await Promise.all([this.#tag?.remove(), this.#listener.close()]);
  }

  async #pushFirst(image: LocalImage): Promise<string | undefined> {
    if (!(await isEngineLocal()) || this.#closing.signal.aborted) return undefined;
    const name = `${await this.#listener.listen()}:${Buffer.from(realRandom.bytes(8)).toString('hex')}`;
    this.#tag = temporaryTag(image, name);
    if (!(await this.#tag.isSet)) return undefined;
    await this.#push(name, (digest) => digest !== image.config);
    return name;
  }

  async #delivered(wanted: Wanted) {
    const sizes = await this.#sizes;
    const name = sizes && isWorthwhile(wanted, sizes) ? await this.#pushedName : undefined;
    if (name === undefined) return undefined;
    const lacking = lackingBlobs(this.#listener, wanted);
    // The classic store may know a layer under several digests, and tries the other digests when the registry lacks the first.
    const listed = [...this.#listener.manifests.values()].join();
    if (lacking.length > 0)
      await this.#push(name, (digest) => !lacking.includes(digest) && listed.includes(digest));
    void this.#tag?.remove();
    return deliveredBy(this.#listener, wanted);
  }

  async #push(name: string, claims: PushListener['claims']): Promise<void> {
    const closing = this.#closing.signal;
    if (closing.aborted) return;
    const stop = new AbortController();
    const abort = () => stop.abort();
    let timer = this.#clock.after(silenceMs, abort);
    closing.addEventListener('abort', abort);
    this.#listener.claims = claims;
    this.#listener.onFailure = abort;
    this.#listener.onProgress = () => {
      timer.cancel();
      if (!stop.signal.aborted) timer = this.#clock.after(silenceMs, abort);
    };
    try {
      await pushTag(name, stop.signal);
    } finally {
      abort();
      timer.cancel();
    }
  }
}

function isWorthwhile({ image, layers }: Wanted, sizes: readonly number[]): boolean {
  const sum = (numbers: readonly number[]) => numbers.reduce((a, b) => a + b, 0);
  const wantedSizes = sizes.filter((_, at) => layers.has(image.layers[at]!));
  return sum(wantedSizes) <= sum(sizes) * largestWantedShare;
}

/** Returns the compressed digests of the wanted blobs that the listener has not received. */
function lackingBlobs(listener: PushListener, { image, layers }: Wanted): string[] {
  return manifestsOf(listener, image)
    .flatMap((one) => [one.config, ...one.layers.filter((_, at) => layers.has(image.layers[at]!))])
    .filter((digest) => !listener.blobs.has(digest));
}

/** The fields of a manifest and of an index. */
interface Document {
  readonly config?: { readonly digest: string };
  readonly layers?: readonly { readonly digest: string }[];
  readonly manifests?: readonly {
    readonly digest: string;
    readonly platform?: { readonly os?: string; readonly architecture?: string };
  }[];
}

/** Returns the blob digests of each manifest that may describe the image. An index also lists other platforms and attestations. */
function manifestsOf(
  listener: PushListener,
  image: LocalImage,
  digest = listener.root,
): { config: string; layers: string[] }[] {
  const bytes = listener.manifests.get(digest ?? '');
  const { config, layers, manifests = [] }: Document = bytes ? JSON.parse(bytes.toString()) : {};
  if (config && layers?.length === image.layers.length)
    return [{ config: config.digest, layers: layers.map((layer) => layer.digest) }];
  const { OS, Architecture } = image.platform;
  return manifests
    .filter(({ platform }) => !platform || (platform.os === OS && platform.architecture === Architecture))
    .flatMap((child) => manifestsOf(listener, image, child.digest));
}

/** Returns the image's configuration and the wanted layers that have arrived with the right digests. */
async function deliveredBy(listener: PushListener, { image, layers }: Wanted) {
  for (const manifest of manifestsOf(listener, image)) {
    const index = new ArchiveIndex(image);
    const blob = listener.blobs.get(manifest.config);
    if (blob) index.addDocument(manifest.config, await buffer(blob.read()));
    if (!index.config) continue;
    const found: Layer[] = [];
    for (const digest of layers) {
      const spooled = listener.blobs.get(manifest.layers[image.layers.indexOf(digest)]!);
      if (spooled) found.push(await spooledLayer(spooled, digest));
    }
    return { config: index.config, layers: found };
  }
  return undefined;
}
