/**
 * Gets a few blobs of a large image by running `docker push` against a listener in this process, because `docker save` exports
 * all layers. In: the wanted digests. Out: the blobs that the engine delivered. The caller reads the rest from `docker save`.
 *
 * The engine offers layers by their compressed digests, which can only be matched to layers through the manifest. So the listener
 * first claims to have all blobs. If wanted blobs are still missing, it requests exactly those blobs in a second push.
 */
import { buffer } from 'node:stream/consumers';
import type { Clock } from '../../../proto/runtime/runtime.ts';
import { type LocalImage, pushableSizes, pushTag, temporaryTag } from '../../client/local-docker.ts';
import { realRandom } from '../../runtime.ts';
import { ArchiveIndex, type Config } from './archive-index.ts';
import { type Layer, spooledLayer } from './compression.ts';
import { PushListener } from './push-listener.ts';

export interface Wanted {
  readonly image: LocalImage;
  readonly layers: ReadonlySet<string>;
  /** The result of `pushableSizes`, if the caller has already requested it. */
  readonly sizes?: ReturnType<typeof pushableSizes> | undefined;
  readonly onLayer: (layer: Layer) => Promise<void>;
}

/** Use `docker push` only if at most this fraction of the image is wanted, because the classic store pushes several times slower than it saves. */
const largestWantedShare = 0.25;
/** A push that makes no progress for this long is aborted. */
const silenceMs = 3000;

/** Returns the configuration if the engine sent it. Throws only what `onLayer` throws. */
export async function receiveBlobs(clock: Clock, wanted: Wanted): Promise<Config | undefined> {
  if (!(await isWorthwhile(wanted))) return undefined;
  const listener = new PushListener();
  let tag: ReturnType<typeof temporaryTag> | undefined;
  try {
    const receive = async () => {
      const name = `${await listener.listen()}:${Buffer.from(realRandom.bytes(8)).toString('hex')}`;
      tag = temporaryTag(wanted.image, name);
      if (await tag.isSet) await pushWanted(listener, wanted, () => pushOnce(clock, listener, name));
      void tag.remove();
      return deliveredBy(listener, wanted);
    };
    const delivered = await receive().catch(() => undefined);
    for (const layer of delivered?.layers ?? []) await wanted.onLayer(layer);
    return delivered?.config;
  } finally {
    await Promise.all([tag?.remove(), listener.close()]);
  }
}

async function isWorthwhile({ image, layers, sizes: asked }: Wanted): Promise<boolean> {
  if (image.layers.every((digest) => layers.has(digest))) return false;
  const sizes = await (asked ?? pushableSizes(image));
  if (!sizes) return false;
  const sum = (numbers: readonly number[]) => numbers.reduce((a, b) => a + b, 0);
  const wantedSizes = sizes.filter((_, at) => layers.has(image.layers[at]!));
  return sum(wantedSizes) <= sum(sizes) * largestWantedShare;
}

async function pushWanted(listener: PushListener, wanted: Wanted, push: () => Promise<void>): Promise<void> {
  const { image, layers } = wanted;
  listener.claims = (digest) => digest !== image.config;
  await push();
  const lacking = manifestsOf(listener, image)
    .flatMap((one) => [one.config, ...one.layers.filter((_, at) => layers.has(image.layers[at]!))])
    .filter((digest) => !listener.blobs.has(digest));
  if (lacking.length === 0) return;
  // The classic store may know a layer under several digests, and tries the other digests when the registry lacks the first.
  const listed = [...listener.manifests.values()].join();
  listener.claims = (digest) => !lacking.includes(digest) && listed.includes(digest);
  await push();
}

async function pushOnce(clock: Clock, listener: PushListener, name: string): Promise<void> {
  const stop = new AbortController();
  listener.onFailure = () => stop.abort();
  let timer = clock.after(silenceMs, listener.onFailure);
  listener.onProgress = () => {
    timer.cancel();
    if (!stop.signal.aborted) timer = clock.after(silenceMs, listener.onFailure);
  };
  try {
    await pushTag(name, stop.signal);
  } finally {
    stop.abort();
    timer.cancel();
  }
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
