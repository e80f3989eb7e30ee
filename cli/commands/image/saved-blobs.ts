/**
 * Extracts blobs from the output of `docker save`. In: the archive and the wanted digests. Out: each wanted blob once. A layer is
 * streamed as it arrives if its digest and size are known by then. Reading stops after the last wanted blob.
 */
import { Readable } from 'node:stream';
import { buffer } from 'node:stream/consumers';
import { createTarDecoder } from 'modern-tar';
import { countDeadBytes } from '../../../proto/runtime/dead-buffers.ts';
import { isShoalError, messageOf, ShoalError } from '../../../proto/runtime/errors.ts';
import type { LocalImage } from '../../client/local-docker.ts';
import { ArchiveIndex, type Config } from './archive-index.ts';
import { detectCompression, type Layer, spooledLayer } from './compression.ts';
import { type Bytes, headBytes, Spool, type Spooled } from './spool.ts';

export interface Extraction {
  readonly image: LocalImage;
  readonly save: () => Bytes;
  readonly layers: ReadonlySet<string>;
  readonly needsConfig: boolean;
  readonly onLayer: (layer: Layer) => Promise<void>;
}

/** Entries above this size are not parsed as JSON, and may be skipped while they are still unidentified. */
const smallBytes = 8 * 2 ** 20;

/** Returns the configuration if it is needed. Throws when the archive lacks something that is wanted. */
export async function extractBlobs(extraction: Extraction): Promise<Config | undefined> {
  const reader = new BlobReader(extraction);
  // Unless all layers are wanted, skip large unidentified entries, which are probably not needed. If one was needed, the archive is read again.
  const skipped = await reader.read(extraction.image.layers.some((one) => !extraction.layers.has(one)));
  if (skipped.some((name) => reader.wantedIn(name))) await reader.read(false);
  if (reader.isComplete) return reader.index.config;
  const [layer] = reader.wanted;
  throw new ShoalError(
    'failed-precondition',
    `the output of docker save lacks ${layer ? `the layer ${layer}` : 'the configuration'} of the image. Docker's containerd store can run an image without having all of its files: pull the image or its base image again, or build it with --no-cache`,
  );
}

class BlobReader {
  readonly index: ArchiveIndex;
  readonly wanted: Set<string>;
  readonly #extraction: Extraction;

  constructor(extraction: Extraction) {
    this.#extraction = extraction;
    this.index = new ArchiveIndex(extraction.image);
    this.wanted = new Set(extraction.layers);
  }

  get isComplete(): boolean {
    return this.wanted.size === 0 && (!this.#extraction.needsConfig || this.index.config !== undefined);
  }

  wantedIn(name: string): string | undefined {
    const digest = this.index.layerOf(name);
    return digest !== undefined && this.wanted.has(digest) ? digest : undefined;
  }

  /** Reads the archive once. Returns the names of the large entries that were skipped without knowing what they are. */
  async read(skipsLarge: boolean): Promise<string[]> {
    const spool = new Spool();
    const held = new Map<string, Spooled>();
    const skipped: string[] = [];
    try {
      for await (const entry of entriesOf(this.#extraction.save())) {
        const { name, size, head, link } = entry;
        const isKnown = this.index.layerOf(name) !== undefined;
        const digest = this.wantedIn(name);
        const hold = async (bytes: Bytes) => void held.set(name, await spool.add(bytes));
        if (link !== undefined) this.index.addLink(name, link);
        else if (digest && !detectCompression(head)) await this.#pass({ digest, size, bytes: entry.bytes });
        else if (digest) await hold(entry.bytes);
        else if (isKnown) continue;
        else if (size <= smallBytes && /^\s*[[{]/.test(Buffer.from(head).toString())) {
          const bytes = await buffer(entry.bytes);
          if (!this.index.addDocument(name, bytes)) await hold(Readable.from([bytes]));
        } else if (skipsLarge && size > smallBytes) skipped.push(name);
        else if (this.wanted.size > 0 && size >= smallestLayerBytes) await hold(entry.bytes);
        await this.#passHeld(held);
        if (this.isComplete) break;
      }
      return skipped;
    } finally {
      await spool.close();
    }
  }

  async #passHeld(held: ReadonlyMap<string, Spooled>): Promise<void> {
    for (const [name, spooled] of held) {
      const digest = this.wantedIn(name);
      if (digest) await this.#pass(await spooledLayer(spooled, digest));
    }
  }

  async #pass(layer: Layer): Promise<void> {
    await this.#extraction.onLayer(layer);
    this.wanted.delete(layer.digest);
  }
}

/** The old archive format has a three-byte file named VERSION beside each layer, which must not be taken for a layer. */
const smallestLayerBytes = 4;

interface Entry {
  readonly name: string;
  readonly size: number;
  /** The target of a symbolic link. */
  readonly link: string | undefined;
  /** The first bytes of the content. */
  readonly head: Uint8Array;
  /** The entry's content. Any unread bytes are skipped when the next entry is requested. */
  readonly bytes: Bytes;
}

async function* entriesOf(archive: Bytes): AsyncGenerator<Entry> {
  const source = Readable.from(archive, { objectMode: false });
  const entries = Readable.toWeb(source, { strategy: { highWaterMark: 1 } })
    .pipeThrough(createTarDecoder({ strict: true }))
    .getReader();
  try {
    for (;;) {
      const next = await entries.read().catch(unreadable);
      if (next.done) return;
      const { header, body } = next.value;
      const reader = body.getReader();
      const readChunk = async (): Promise<Uint8Array | undefined> => {
        const { value } = await reader.read().catch(unreadable);
        countDeadBytes(value?.length ?? 0);
        return value;
      };
      let first = Buffer.alloc(0);
      while (first.length < Math.min(headBytes, header.size))
        first = Buffer.concat([first, (await readChunk())!]);
      async function* bytes(): Bytes {
        for (let chunk: Uint8Array | undefined = first; chunk; chunk = await readChunk()) yield chunk;
      }
      const link = header.type === 'symlink' ? header.linkname : undefined;
      const head = Uint8Array.from(first.subarray(0, headBytes));
      if (header.type !== 'directory')
        yield { name: header.name, size: header.size, link, head, bytes: bytes() };
      while (await readChunk());
    }
  } finally {
    source.destroy();
  }
}

function unreadable(cause: unknown): never {
  if (isShoalError(cause)) throw cause;
  throw new ShoalError(
    'failed-precondition',
    `the output of docker save can't be read (${messageOf(cause)}): check that "docker save" works for this image`,
    { cause },
  );
}
