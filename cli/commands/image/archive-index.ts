/**
 * Maps the entries of a `docker save` archive to layers. In: the archive's JSON files, as they arrive. Out: the image's
 * configuration, and the digests of entries. Pure.
 *
 * The file manifest.json has the full mapping, but it comes last. So each format's earlier hints are used too:
 *
 * - The classic store of Docker 25 and newer names a layer after its digest.
 * - The containerd store names it after the digest of its compressed form, which the image's manifest lists.
 * - Up to Docker 24, a layer is ID/layer.tar, and ID is a hash of the preceding file ID/json and the layers so far.
 */
import { createHash } from 'node:crypto';
import { posix } from 'node:path';
import type { LocalImage } from '../../client/local-docker.ts';

export interface Config {
  readonly digest: string;
  readonly bytes: Buffer;
}

/** The fields that this module reads from any of the archive's JSON files. */
interface Document {
  readonly id?: string;
  readonly parent?: string;
  readonly os?: string;
  readonly architecture?: string;
  readonly variant?: string;
  readonly rootfs?: { readonly diff_ids?: unknown };
  readonly config?: { readonly digest?: string };
  readonly layers?: readonly { readonly digest?: string }[];
}

/** The names of the archive entries that make up one image. */
interface Manifest {
  readonly Config?: string;
  readonly Layers?: readonly string[];
}

export class ArchiveIndex {
  readonly #image: LocalImage;
  readonly #manifests: Manifest[] = [];
  readonly #links = new Map<string, string>();
  readonly #oldLayers = new Map<string, string>();
  #config: (Config & { readonly name: string }) | undefined;

  constructor(image: LocalImage) {
    this.#image = image;
  }

  get config(): Config | undefined {
    return this.#config;
  }

  /** Records a link. Up to Docker 24, the archive stores a repeated layer as a link to the other copy. */
  addLink(name: string, target: string): void {
    this.#links.set(name, posix.join(posix.dirname(name), target));
  }

  /** Returns false when `bytes` is not JSON. The entry may then be a layer. */
  addDocument(name: string, bytes: Buffer): boolean {
    const parsed = parseJson(bytes);
    if (parsed === undefined) return false;
    const document = parsed as Document;
    if (name === 'manifest.json' && Array.isArray(parsed)) this.#manifests.push(...parsed);
    else if (name.endsWith('/json')) {
      const digest = oldLayerOf(document, this.#image.layers);
      if (digest) this.#oldLayers.set(name.replace(/json$/, 'layer.tar'), digest);
    } else if (document.config?.digest && Array.isArray(document.layers)) {
      const Layers = document.layers.map(({ digest }) => blobName(digest));
      this.#manifests.push({ Config: blobName(document.config.digest), Layers });
    } else if (!this.#config && this.#isConfig(document, bytes))
      this.#config = { name, bytes, digest: digestOf(bytes) };
    return true;
  }

  /** The archive may also have the configurations of other platforms and of attestations. */
  #isConfig({ os, architecture, variant = '', rootfs }: Document, bytes: Buffer): boolean {
    const image = this.#image;
    if (image.config) return digestOf(bytes) === image.config;
    return (
      os === image.platform.OS &&
      architecture === image.platform.Architecture &&
      (variant === image.variant || variant === '' || image.variant === '') &&
      JSON.stringify(rootfs?.diff_ids ?? []) === JSON.stringify(image.layers)
    );
  }

  /** Returns the uncompressed digest of the layer in entry `name`. Returns undefined while the entry is not known to be a layer. */
  layerOf(name: string): string | undefined {
    const { layers, config } = this.#image;
    const configName = this.#config?.name ?? blobName(config);
    const listed = this.#manifests
      .filter(({ Config }) => Config === configName)
      .map(({ Layers }) => Layers?.findIndex((one) => (this.#links.get(one) ?? one) === name) ?? -1)
      .find((at) => at >= 0);
    if (listed !== undefined) return layers[listed];
    return this.#oldLayers.get(name) ?? layers.find((digest) => blobName(digest) === name);
  }
}

function blobName(digest = ''): string {
  return `blobs/${digest.replace(':', '/')}`;
}

function digestOf(content: Buffer | string): string {
  return `sha256:${createHash('sha256').update(content).digest('hex')}`;
}

function parseJson(bytes: Buffer): object | undefined {
  try {
    const value = JSON.parse(bytes.toString());
    return typeof value === 'object' && value !== null ? value : undefined;
  } catch {
    return undefined;
  }
}

/** Recomputes each layer's id like `CreateID` in Docker's package image/v1. Only the top layer's file has a `config`. */
function oldLayerOf(
  { id, parent, os: _os, ...rest }: Document,
  layers: readonly string[],
): string | undefined {
  if (rest.config) return layers.at(-1);
  let chain: string | undefined;
  return layers.find((layer) => {
    chain = chain === undefined ? layer : digestOf(`${chain} ${layer}`);
    const fields = Object.entries({ ...rest, layer_id: chain, parent: parent && `sha256:${parent}` });
    const sorted = Object.fromEntries(fields.sort(([a], [b]) => (a < b ? -1 : 1)));
    return digestOf(JSON.stringify(sorted)) === `sha256:${id}`;
  });
}
