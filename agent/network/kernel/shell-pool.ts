/**
 * A pool of shells that start programs for the daemon, which is much cheaper than starting them directly (see coprocess.ts). In:
 * a program, its parameters and its input. Out: its output and its exit code.
 */
import { randomBytes } from 'node:crypto';
import type { Socket } from 'node:net';
import { Coprocess, type OpenRequest } from './coprocess.ts';

export interface CommandResult {
  readonly code: number;
  readonly output: string;
  readonly errors: string;
}

/** Enough idle shells are kept to read the kernel's whole state in parallel. Additional shells exit after use. */
const maxIdle = 8;
/** The shell script, which evaluates each input line until EOF. */
const loop = `newline='\n'; while IFS= read -r line; do eval "$line"; done`;
/** The marker for the end of a program's output. It is random, so that no program prints it by accident. */
const mark = randomBytes(12).toString('hex');
const lastLine = new RegExp(`\\n${mark} (\\d+)\\n$`);
const printMark = `printf '\\n${mark} %s\\n' $?`;

export class ShellPool {
  readonly openRequests = new Set<OpenRequest>();
  readonly #idle = new Set<Coprocess>();

  /** Runs `command` with `input` as its standard input. Rejects when the shell can't be started or exits before the command does. */
  async run(command: readonly string[], input: string): Promise<CommandResult> {
    const shell = this.#idle.values().next().value ?? this.#start();
    this.#idle.delete(shell);
    const program = command.map(quoted).join(' ');
    const size = Buffer.byteLength(input);
    // dd consumes the whole input even if the program doesn't, so that the shell's next command starts after it.
    const pipeline = `dd bs=${size} count=1 iflag=fullblock 2>/dev/null | ${program}`;
    const line = `${size > 0 ? pipeline : `${program} </dev/null`}; ${printMark}; ${printMark} >&2\n`;
    const [output, errors] = await shell.ask(line + input, (printed) =>
      Promise.all([untilMark(printed.output), untilMark(printed.errors)]),
    );
    if (this.#idle.size < maxIdle) this.#idle.add(shell);
    else shell.end();
    return { code: output.code, output: output.text, errors: errors.text };
  }

  #start(): Coprocess {
    const shell: Coprocess = new Coprocess(['sh', '-c', loop], this.openRequests, () =>
      this.#idle.delete(shell),
    );
    return shell;
  }
}

/** Reads the output before the end mark, and the exit code after it. */
function untilMark(stream: Socket): Promise<{ text: string; code: number }> {
  const longest = mark.length + 8;
  return new Promise((resolve) => {
    const chunks: Buffer[] = [];
    let tail = '';
    const onData = (chunk: Buffer): void => {
      chunks.push(chunk);
      tail = (tail + chunk.subarray(-longest).toString('latin1')).slice(-longest);
      const found = lastLine.exec(tail);
      if (found === null) return;
      stream.off('data', onData);
      const all = Buffer.concat(chunks);
      resolve({ text: all.subarray(0, all.length - found[0].length).toString(), code: Number(found[1]) });
    };
    stream.on('data', onData);
  });
}

function quoted(word: string): string {
  return `'${word.replaceAll("'", `'\\''`).replaceAll('\n', `'"$newline"'`)}'`;
}
