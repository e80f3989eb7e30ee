/**
 * Keeps one interactive `nft` running, because starting one takes 20 times as long as a change of a rule (20
 * ms against 1 ms, measured on 2026-12-19), and every node has to apply a change before it is complete. In:
 * commands. Out: a promise that they were applied as one transaction, or nft's error message.
 */
import { randomBytes } from 'node:crypto';
import type { Socket } from 'node:net';
import pLimit from 'p-limit';
import { Coprocess } from './coprocess.ts';
import type { ShellPool } from './shell-pool.ts';

/** nft keeps its input history in memory, so it is replaced after this many lines. */
const maxLines = 1_000;
/** For longer commands the time to start another `nft` does not matter. */
const longestLine = 64_000;
/**
 * nft buffers its standard output but not its error messages. So each request is followed by a word that it
 * does not support: the error message that quotes it marks the end of the response.
 */
const mark = `end${randomBytes(12).toString('hex')}`;
const ownError = new RegExp(`(?:^|\\n)Error: [^\\n]*\\n(?:expected [^\\n]*\\n)?${mark}\\n`);
const pointers = /^[\s^~]*(?:\n|$)/;
const separator = '; ';

export class NftSession {
  readonly #shells: ShellPool;
  readonly #command: readonly string[];
  #program: Coprocess | undefined;
  #isSupported: boolean | undefined;
  #lines = 0;
  readonly #inTurn = pLimit(1);

  constructor(shells: ShellPool, prefix: readonly string[]) {
    this.#shells = shells;
    // Otherwise it writes a history file to the home directory.
    this.#command = [...prefix, 'env', 'HOME=/dev/null', 'nft', '-i'];
  }

  /**
   * Applies `commands` as one transaction. Resolves with nft's error message, '' when there is none, and
   * undefined when the session can't take these commands and did nothing. Rejects when nft ended before it
   * answered: then it is not known whether the commands were applied.
   */
  run(commands: readonly string[]): Promise<string | undefined> {
    const line = commands.join(separator);
    const isSuitable = line.length <= longestLine && !line.includes('\n');
    const turn = this.#inTurn(async () => {
      const program = await this.#running();
      return isSuitable ? program && (await request(program, line)) : undefined;
    });
    turn.catch(() => {});
    // The session is started all the same: long commands are usually followed by short ones.
    return isSuitable ? turn : Promise.resolve(undefined);
  }

  /** The running `nft`, or a new one; undefined where it can't be used. */
  async #running(): Promise<Coprocess | undefined> {
    this.#isSupported ??= await this.#test();
    if (!this.#isSupported) return undefined;
    this.#lines += 1;
    if (this.#lines > maxLines) {
      this.#program?.end();
      this.#program = undefined;
    }
    if (this.#program !== undefined) return this.#program;
    this.#lines = 1;
    const program: Coprocess = new Coprocess(this.#command, () => {
      if (this.#program === program) this.#program = undefined;
    });
    this.#program = program;
    return program;
  }

  /** Whether this version of nft has an interactive mode that answers the mark as expected. */
  async #test(): Promise<boolean> {
    const { errors } = await this.#shells.run(this.#command, `${mark}\n`);
    return ownError.test(errors);
  }
}

/**
 * The first error of a session's response to `commands`, with the command that caused it. nft itself quotes the whole
 * transaction and marks the place in the line below.
 */
export function withFailedCommand(errors: string, commands: readonly string[]): string {
  const [reason = '', ...rest] = errors.split('\n');
  const column = rest.find((line) => /^[ ~]*\^/.test(line))?.indexOf('^') ?? -1;
  let end = 0;
  const failed = commands.find((command) => {
    end += command.length + separator.length;
    return column < end;
  });
  return column < 0 || failed === undefined ? reason : `${reason}, in: ${failed}`;
}

/** nft's error message for `line`; '' when there is none. */
function request(program: Coprocess, line: string): Promise<string> {
  return program.ask(`${line}\n${mark}\n`, ({ output, errors }) => {
    output.resume();
    return untilOwnError(errors);
  });
}

function untilOwnError(errors: Socket): Promise<string> {
  return new Promise((resolve) => {
    let text = '';
    const onData = (chunk: Buffer): void => {
      text += chunk.toString('latin1');
      const found = ownError.exec(text);
      if (found === null) return;
      errors.off('data', onData);
      // Removes the marks that nft prints below the word, which belong to the request before.
      resolve(text.slice(0, found.index).replace(pointers, '').trim());
    };
    errors.on('data', onData);
  });
}
