/** Sends an image from the user's Docker to the cluster. Only the blobs that the cluster lacks are read and sent. */
import { Readable } from 'node:stream';
import type { ImagePush, ListedImage, MissingBlobs } from '../../../proto/api/images.ts';
import { isShoalError } from '../../../proto/runtime/errors.ts';
import type { Clock } from '../../../proto/runtime/runtime.ts';
import { binarySize } from '../../../proto/syntax/quantity.ts';
import type { ApiClient } from '../../client/api-client.ts';
import type { Context } from '../../client/command-context.ts';
import { type LocalImage, saveImage } from '../../client/local-docker.ts';
import { printNote } from '../../output/output.ts';
import { type ProgressLine, progressLine } from '../../output/progress-line.ts';
import type { Config } from './archive-index.ts';
import { gzipped, type Layer } from './compression.ts';
import { PushedBlobs, type Wanted } from './pushed-blobs.ts';
import type { Bytes } from './spool.ts';

/** `begun` is a `docker push` of this image that the caller has started, and will close. */
export async function pushImage(
  context: Context,
  image: LocalImage,
  request: Omit<ImagePush, 'Config'>,
  flags: { readonly quiet?: boolean; readonly begun?: PushedBlobs } = {},
): Promise<ListedImage> {
  const line = progressLine(context, flags);
  const upload = new Upload(context, image, request.Name, line, flags.begun);
  const stored = await upload.store(request).finally(() => line.clear());
  if (!flags.quiet) printNote(upload.summary);
  return stored;
}

class Upload {
  readonly #client: ApiClient;
  readonly #clock: Clock;
  readonly #image: LocalImage;
  readonly #name: string;
  readonly #line: ProgressLine;
  readonly #layers: ReadonlySet<string>;
  readonly #sentLayers = new Set<string>();
  #begun: PushedBlobs | undefined;
  #config: string | undefined;
  #sentBytes = 0;

  constructor(context: Context, image: LocalImage, name: string, line: ProgressLine, begun?: PushedBlobs) {
    this.#client = context.client();
    this.#clock = context.clock;
    this.#image = image;
    this.#name = name;
    this.#line = line;
    this.#begun = begun;
    this.#layers = new Set(image.layers);
    this.#config = image.config;
  }

  get summary(): string {
    if (this.#sentLayers.size === 0) return `${this.#name}: the cluster has all layers`;
    return `${this.#name}: sent ${this.#sentLayers.size} of ${this.#layers.size} layers (${binarySize(this.#sentBytes)})`;
  }

  async store(request: Omit<ImagePush, 'Config'>): Promise<ListedImage> {
    const commit = () => {
      this.#line.show({ Text: `${this.#name}: waiting until the managers have stored it` });
      return this.#client.post<ListedImage>('/swarm/images', { ...request, Config: this.#config });
    };
    await this.#send(await this.#missing());
    try {
      return await commit();
    } catch (error) {
      // The manager may have removed an unused blob since it reported which blobs were missing.
      const missing = isShoalError(error, 'failed-precondition') ? await this.#missing() : [];
      if (missing.length === 0) throw error;
      await this.#send(missing);
      return commit();
    }
  }

  async #missing(
    Digests = [...this.#layers, ...(this.#config ? [this.#config] : [])],
  ): Promise<readonly string[]> {
    return (await this.#client.post<MissingBlobs>('/swarm/images/missing', { Digests })).Missing;
  }

  async #send(missing: readonly string[]): Promise<void> {
    const layers = new Set(missing.filter((digest) => this.#layers.has(digest)));
    const needsConfig = this.#config === undefined || missing.includes(this.#config);
    if (layers.size === 0 && !needsConfig) return;
    this.#line.show({ Text: `${this.#name}: reading it from Docker` });
    const image = this.#image;
    const left = new Set(layers);
    const onLayer = (layer: Layer) => {
      left.delete(layer.digest);
      const number = layers.size - left.size;
      return this.#sendLayer(layer, `${this.#name}: sending layer ${number} of ${layers.size}`);
    };
    let config = await this.#sendPushed({ image, layers, onLayer });
    if (left.size > 0 || (needsConfig && !config)) {
      const { extractBlobs } = await import('./saved-blobs.ts');
      const save = () => saveImage(image);
      const rest = { layers: new Set(left), needsConfig: needsConfig && !config };
      config = (await extractBlobs({ image, save, onLayer, ...rest })) ?? config;
    }
    if (!needsConfig || !config) return;
    const isMissing = this.#config !== undefined || (await this.#missing([config.digest])).length > 0;
    this.#config = config.digest;
    if (isMissing) await this.#put(config.digest, config.bytes.length, config.bytes, false);
  }

  /** Sends the layers that `docker push` delivers, and returns the configuration if that came too. */
  async #sendPushed(wanted: Wanted): Promise<Config | undefined> {
    const isWhole = wanted.layers.size === this.#layers.size;
    const pushed = this.#begun ?? (isWhole ? undefined : new PushedBlobs(this.#clock, this.#image));
    this.#begun = undefined;
    return pushed?.receive(wanted).finally(() => pushed.close());
  }

  async #sendLayer({ digest, size, bytes, gzipSize }: Layer, Text: string): Promise<void> {
    let Bytes = 0;
    const shown = counted(bytes, (length) => {
      Bytes += length;
      this.#line.show({ Text, Bytes, TotalBytes: gzipSize ?? size });
    });
    const compresses = gzipSize === undefined && !this.#client.isLocal;
    const sent = counted(compresses ? gzipped(shown) : shown, (length) => {
      this.#sentBytes += length;
    });
    const isGzip = compresses || gzipSize !== undefined;
    await this.#put(digest, size, Readable.from(sent, { objectMode: false }), isGzip);
    this.#sentLayers.add(digest);
  }

  async #put(digest: string, size: number, body: Readable | Buffer, isGzip: boolean): Promise<void> {
    const headers = isGzip ? { 'Content-Encoding': 'gzip' } : {};
    await this.#client.put(`/swarm/images/blobs/${digest}`, body, { size: String(size) }, headers);
  }
}

async function* counted(bytes: Bytes, count: (length: number) => void): Bytes {
  for await (const chunk of bytes) {
    count(chunk.length);
    yield chunk;
  }
}
