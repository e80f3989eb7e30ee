/**
 * Keeps one interactive `nft` process running. Starting nft takes 20 ms, but changing a rule takes only 1 ms (measured on 2026-12-19). The delay
 * matters, because a change is complete only when every node has applied it. In: commands, which are applied as one transaction. Out: success, or nft's
 * error message.
 */
import { randomBytes } from 'node:crypto';
import type { Socket } from 'node:net';
import pLimit from 'p-limit';
import { Coprocess } from './coprocess.ts';
import type { ShellPool } from './shell-pool.ts';

/** The nft process is restarted after this many lines, because it keeps its input history in memory. */
const maxLines = 1_000;
/** Longer commands get their own `nft` process, because the start-up time doesn't matter for them. */
const longestLine = 64_000;
/**
 * An invalid word that is sent after each request. The error message that quotes this word marks the end of the response. An error is used because nft
 * buffers its standard output but not its error messages.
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
    // HOME=/dev/null keeps nft from writing a history file to the home directory.
    this.#command = [...prefix, 'env', 'HOME=/dev/null', 'nft', '-i'];
  }

  /**
   * Applies `commands` as one transaction. Resolves with nft's error message, with '' on success, or with undefined when the
   * session can't handle these commands and did nothing. Rejects when nft exits before it answers, in which case the commands may
   * or may not have been applied.
   */
  run(commands: readonly string[]): Promise<string | undefined> {
    const line = commands.join(separator);
    const isSuitable = line.length <= longestLine && !line.includes('\n');
    const turn = this.#inTurn(async () => {
      const program = await this.#running();
      return isSuitable ? program && (await request(program, line)) : undefined;
    });
    turn.catch(() => {});
    // Start the session even if it can't run these commands, because long commands are usually followed by short commands.
    return isSuitable ? turn : Promise.resolve(undefined);
  }

  /** Returns the running `nft`, starting it if necessary. Returns undefined when interactive mode is not supported. */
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
    const program: Coprocess = new Coprocess(this.#command, this.#shells.openRequests, () => {
      if (this.#program === program) this.#program = undefined;
    });
    this.#program = program;
    return program;
  }

  /** Whether this version of nft has an interactive mode that responds to the end marker as expected. */
  async #test(): Promise<boolean> {
    const { errors } = await this.#shells.run(this.#command, `${mark}\n`);
    return ownError.test(errors);
  }
}

/**
 * Returns the first error in the session's response, together with the command that caused it. nft itself quotes the whole
 * transaction and marks the position in the line below.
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

/** Sends `line`, and resolves with nft's error message, or with '' on success. */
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
      // Strip the position markers that nft prints below the end mark. They belong to the previous request.
      resolve(text.slice(0, found.index).replace(pointers, '').trim());
    };
    errors.on('data', onData);
  });
}
