/** Asks the user for secrets. Without a terminal, each secret is the next line of standard input. */
import { text } from 'node:stream/consumers';
import { askUnseen } from '../client/secret-prompt.ts';

export class Questions {
  readonly hasTerminal = process.stdin.isTTY === true;
  #lines: string[] | undefined;

  /** Returns an empty string if there is no answer. */
  async secret(prompt: string): Promise<string> {
    if (this.hasTerminal) return askUnseen(prompt);
    this.#lines ??= (await text(process.stdin)).split(/\r?\n/);
    return this.#lines.shift() ?? '';
  }
}
