/**
 * Shows on a terminal what a silent command waits for, as in "Waiting for the registry (3 s)". The line is removed before any other output.
 * Scripts never get it, because their input must not depend on timing.
 */
import { fstatSync } from 'node:fs';
import { isatty } from 'node:tty';
import { stripVTControlCharacters } from 'node:util';
import type { Clock, Timer } from '../../proto/runtime/runtime.ts';

/** With one tick and the program's start, the line appears within 2 s. */
const silenceMs = 1_000;
const tickMs = 250;
const eraseToRight = '\x1b[K';

type Output = Pick<NodeJS.WriteStream, 'isTTY' | 'columns' | 'write'>;

export interface Terminal {
  readonly stdout: Output;
  readonly stderr: Output;
  /** Whether this process waits for the user to type. */
  readonly isReading: () => boolean;
}

class WaitingLine {
  /** The line names the last of these. */
  readonly subjects = new Set<() => string>([() => 'the cluster']);
  readonly #clock: Clock;
  readonly #terminal: Terminal;
  readonly #write: (text: string) => void;
  readonly #restores: (() => void)[];
  readonly #startMs: number;
  #outputAtMs: number;
  #timer: Timer | undefined;
  #shown = '';
  /** Whether the cursor is behind other text, such as a question or a progress bar. */
  #isLineTaken = false;
  #borrowers = 0;

  constructor(clock: Clock, terminal: Terminal) {
    const { stdout, stderr } = terminal;
    this.#clock = clock;
    this.#terminal = terminal;
    this.#write = stderr.write.bind(stderr);
    this.#restores = [stdout, stderr].filter(({ isTTY }) => isTTY).map((output) => this.#watch(output));
    this.#startMs = clock.monotonicMs();
    this.#outputAtMs = this.#startMs;
    this.#tick();
  }

  end(): void {
    this.#timer?.cancel();
    this.#show('');
    for (const restore of this.#restores) restore();
  }

  /** Returns the function that takes the terminal back. */
  lend(mark: string): () => void {
    if (this.#isFree()) this.#show(mark);
    this.#borrowers += 1;
    return () => {
      this.#borrowers -= 1;
      if (this.#borrowers === 0) this.#show('');
    };
  }

  /** Commands, their libraries and piped streams all write through this method. Returns the function that restores it. */
  #watch(output: Output): () => void {
    const { write } = output;
    output.write = (...args: [string | Uint8Array]) => {
      this.#show('');
      this.#outputAtMs = this.#clock.monotonicMs();
      const text = stripVTControlCharacters(Buffer.from(args[0]).toString());
      if (text !== '') this.#isLineTaken = !/[\r\n]/.test(text.at(-1)!);
      return write.apply(output, args);
    };
    return () => Object.assign(output, { write });
  }

  #isFree(): boolean {
    return this.#borrowers === 0 && !this.#isLineTaken;
  }

  #tick(): void {
    this.#timer = this.#clock.after(tickMs, () => this.#tick());
    const nowMs = this.#clock.monotonicMs();
    if (nowMs - this.#outputAtMs < silenceMs || !this.#isFree()) return;
    const subject = [...this.subjects].at(-1)!().replace(/\p{Cc}/gu, '?');
    const seconds = Math.floor((nowMs - this.#startMs) / 1_000);
    // The indent leaves room for the terminal's "^C".
    this.#show(this.#terminal.isReading() ? '' : `  Waiting for ${subject} (${seconds} s)`);
  }

  /** The cursor stays at the start of the line, so that another program's prompt replaces the text and is never erased. */
  #show(text: string): void {
    if (text === this.#shown) return;
    this.#shown = text;
    const width = (this.#terminal.stderr.columns || 80) - 1;
    this.#write(text === '' ? eraseToRight : `${eraseToRight}${text.slice(0, width)}\r`);
  }
}

let line: WaitingLine | undefined;

/** Returns undefined in a pipeline too, because a pager or sudo may be using the terminal. */
export function ownTerminal(): Terminal | undefined {
  const { stdout, stderr, env, platform } = process;
  const isPipe = (descriptor: number) => fstatSync(descriptor).isFIFO() || fstatSync(descriptor).isSocket();
  const knowsEscapes = platform === 'win32' || (env.TERM ?? 'dumb') !== 'dumb';
  if (!stderr.isTTY || !knowsEscapes || isPipe(0) || isPipe(1)) return undefined;
  const isReading = () =>
    isatty(0) && (process.stdin.readableFlowing === true || process.stdin.listenerCount('readable') > 0);
  return { stdout, stderr, isReading };
}

export function startWaitingLine(clock: Clock, terminal: Terminal | undefined): void {
  line = terminal && new WaitingLine(clock, terminal);
}

/** Call this also when silence becomes normal, as in a followed log or a container's terminal. */
export function endWaitingLine(): void {
  line?.end();
  line = undefined;
}

/** Names `subject` in the line until `work` has ended. */
export function waitingFor<T>(subject: string | (() => string), work: Promise<T>): Promise<T> {
  const describe = () => (typeof subject === 'string' ? subject : subject());
  line?.subjects.add(describe);
  return work.finally(() => line?.subjects.delete(describe));
}

/** Each mark is short enough for "Password: " to cover it. */
type Mark = '' | 'Logging in' | 'Copying' | 'Working';

/** Leaves the terminal to a program that may print or ask there, until `work` has ended. Nothing can be drawn meanwhile, so `mark` is shown at once. */
export function lendingTerminal<T>(mark: Mark, work: () => T | Promise<T>): Promise<T> {
  const takeBack = line?.lend(mark);
  return Promise.try(work).finally(takeBack);
}
