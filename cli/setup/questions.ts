/** Asks the user for secrets and for consent. Without a terminal, each secret is the next line of standard input. */
import { createInterface } from 'node:readline/promises';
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

  async confirm(question: string): Promise<boolean> {
    const terminal = createInterface({ input: process.stdin, output: process.stderr });
    const answer = await terminal.question(`${question} [y/N] `).catch(() => '');
    terminal.close();
    return /^y(es)?$/i.test(answer.trim());
  }
}
