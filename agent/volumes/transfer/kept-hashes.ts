/**
 * Computes the digests by which a move compares a copy with its source, and shares no code with rsync. In: directories. Out: digests.
 * Files can be hashed while the tasks run. Such a hash is used while the file has the same ctime, which programs can't set back.
 */
import { statfs } from 'node:fs/promises';
import { createInterface } from 'node:readline';
import { fileURLToPath } from 'node:url';
import { type Clock, delay } from '../../../proto/runtime/runtime.ts';
import type { DirectoryDigest } from '../../../proto/volumes/transfer-requests.ts';
import type { DigestCommand } from './digest-program.ts';
import { flushFileSystem, programError, startProgram } from './programs.ts';

const digestProgram = fileURLToPath(new URL('./digest-program.js', import.meta.url));
/** The types of ext4, XFS and Btrfs. There, the first write through mmap after a flush sets the ctime. On tmpfs, it doesn't. */
const trustedFileSystems = new Set([0xef53, 0x58465342, 0x9123683e]);
/** The kernel's clock for files advances in ticks of up to 10 ms, which can be late. Half of this margin is for steps of the clock. */
const marginMs = 200;

export async function computeDigest(directory: string, signal: AbortSignal, isPerFile: boolean) {
  const { send, end } = startDigestProgram(signal);
  return send({ kind: 'digest', directory, isPerFile }).finally(end);
}

function startDigestProgram(signal: AbortSignal) {
  const { input, output, exited } = startProgram(process.execPath, [digestProgram], signal);
  const lines = createInterface({ input: output })[Symbol.asyncIterator]();
  const failed = exited.then((exit) => Promise.reject(programError('reading the files', exit)));
  failed.catch(() => {});
  return {
    end: () => void input.end(),
    ended: Promise.allSettled([exited]),
    /** Responses come in the order of the commands. */
    async send(command: DigestCommand): Promise<DirectoryDigest> {
      input.write(`${JSON.stringify(command)}\n`);
      const { done, value } = await Promise.race([lines.next(), failed]);
      return done ? failed : JSON.parse(value);
    },
  };
}

/** The hashes of one volume's files. They exist only in the memory of a process, which ends when `signal` aborts. */
export class KeptHashes {
  readonly #clock: Clock;
  readonly #clockOffsetMs: number;
  readonly #program: ReturnType<typeof startDigestProgram>;

  constructor(clock: Clock, signal: AbortSignal) {
    this.#clock = clock;
    this.#clockOffsetMs = clock.now() - clock.monotonicMs();
    this.#program = startDigestProgram(signal);
  }

  get ended(): Promise<unknown> {
    return this.#program.ended;
  }

  /** Hashes the files whose next change is certain to give them a new ctime. Rejects only if the file system fails. */
  async update(directory: string, signal: AbortSignal): Promise<void> {
    if (!trustedFileSystems.has((await statfs(directory)).type)) return;
    const beforeMs = this.#clock.now();
    // A write in the same tick as the previous write keeps the ctime.
    await delay(this.#clock, marginMs);
    // A write that has set the ctime may still be in progress.
    await this.#send({ kind: 'find-writers' });
    // A write through mmap keeps the ctime while its page is dirty. All pages that got dirty before `beforeMs` are clean after this flush.
    await flushFileSystem(directory, signal);
    await this.#send({ kind: 'keep', directory, beforeMs });
  }

  /** Returns the digest with `isPerFile`, or undefined if the hashes are lost. */
  digest(directory: string): Promise<DirectoryDigest | undefined> {
    return this.#send({ kind: 'digest', directory, isPerFile: true });
  }

  async #send(command: DigestCommand): Promise<DirectoryDigest | undefined> {
    const stepMs = this.#clock.now() - this.#clock.monotonicMs() - this.#clockOffsetMs;
    // After the clock was set, a ctime can occur again, or look older than it is. The program then gets no further command.
    if (Math.abs(stepMs) > marginMs / 2) this.#program.end();
    return this.#program.send(command).catch(() => undefined);
  }
}
