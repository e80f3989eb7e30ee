/** Holds layers on disk until they can be sent. The file is unlinked, so it disappears however this process exits. */
import { existsSync } from 'node:fs';
import { type FileHandle, mkdtemp, open, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { countDeadBytes } from '../../../proto/runtime/dead-buffers.ts';
import { messageOf, ShoalError } from '../../../proto/runtime/errors.ts';

export type Bytes = AsyncIterable<Uint8Array>;

export interface Spooled {
  readonly size: number;
  /** The first bytes, which identify the compression format. */
  readonly head: Uint8Array;
  read(): Bytes;
}

export const headBytes = 4;
const readBytes = 2 ** 20;

export class Spool {
  /** Prefer /var/tmp, because /tmp is in memory on many systems. */
  readonly #directory = process.env.TMPDIR || (existsSync('/var/tmp') ? '/var/tmp' : tmpdir());
  #file: FileHandle | undefined;
  #size = 0;

  async add(bytes: Bytes): Promise<Spooled> {
    this.#file ??= await this.#create().catch(this.#fail);
    const [file, start] = [this.#file, this.#size];
    for await (const chunk of bytes) {
      await file.appendFile(chunk).catch(this.#fail);
      this.#size += chunk.length;
    }
    const end = this.#size;
    const head = Buffer.alloc(Math.min(headBytes, end - start));
    await file.read({ buffer: head, position: start });
    return { size: end - start, head, read: () => readRange(file, start, end) };
  }

  async close(): Promise<void> {
    await this.#file?.close();
  }

  async #create(): Promise<FileHandle> {
    const folder = await mkdtemp(join(this.#directory, 'shoal-push-'));
    try {
      return await open(join(folder, 'layers'), 'a+', 0o600);
    } finally {
      await rm(folder, { recursive: true });
    }
  }

  readonly #fail = (cause: unknown): never => {
    throw new ShoalError(
      'failed-precondition',
      `can't store a layer temporarily in ${this.#directory} (${messageOf(cause)}): set TMPDIR to a directory with enough space`,
      { cause },
    );
  };
}

async function* readRange(file: FileHandle, start: number, end: number): Bytes {
  for (let position = start; position < end; position += readBytes) {
    const buffer = Buffer.allocUnsafe(Math.min(readBytes, end - position));
    const { bytesRead } = await file.read({ buffer, position });
    countDeadBytes(bytesRead);
    yield buffer.subarray(0, bytesRead);
  }
}
