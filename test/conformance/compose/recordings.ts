/** Caches a program's output in a folder, so that a repeated run does not start the program again for the same input. */
import { hash, randomUUID } from 'node:crypto';
import { existsSync, mkdirSync, readFileSync, renameSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';

export class Recordings {
  readonly #folder: string;

  constructor(folder: string, program: string) {
    // Identifies the program by its content, because builds with the same version number have different libraries.
    this.#folder = join(folder, hash('sha256', readFileSync(program)));
    mkdirSync(this.#folder, { recursive: true });
  }

  /** Returns the recorded output for `input`, or calls `run` and records its result. The output may depend only on `input`. */
  async output(input: unknown, run: () => Promise<string>): Promise<string> {
    const path = join(this.#folder, hash('sha256', JSON.stringify(input)));
    if (existsSync(path)) return readFileSync(path, 'utf8');
    const output = await run();
    // An interrupted run must not leave half a recording.
    const temporary = `${path}.${randomUUID()}`;
    writeFileSync(temporary, output);
    renameSync(temporary, path);
    return output;
  }
}
