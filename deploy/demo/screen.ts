/** The output of the demo: steps that end with a tick and a time, and a picture that is redrawn in place. */
import colors from 'picocolors';
import { realClock } from '../../cli/runtime.ts';
import type { Timer } from '../../proto/runtime/runtime.ts';

const redrawMs = 120;
const spinner = ['⠋', '⠙', '⠹', '⠸', '⠼', '⠴', '⠦', '⠧', '⠇', '⠏'];

export class Screen {
  readonly #output: NodeJS.WriteStream;
  #drawn = 0;

  constructor(output: NodeJS.WriteStream) {
    this.#output = output;
  }

  /** Prints a headline with a sentence below it. */
  title(text: string, sentence: string): void {
    this.line(`\n${colors.bold(colors.cyan(text))}\n${colors.dim(sentence)}\n`);
  }

  line(text: string): void {
    this.#output.write(`${text}\n`);
  }

  fail(text: string): void {
    this.#erase();
    this.line(`${colors.red('✖')} ${text}`);
  }

  /** Runs `work` while showing the step's name and `picture`. Afterwards prints the elapsed time and the result of `work`. */
  async step(
    what: string,
    work: () => Promise<string | undefined> | Promise<void>,
    picture?: () => string,
  ): Promise<void> {
    const start = realClock.monotonicMs();
    let frame = 0;
    const draw = (): void => {
      const elapsed = ((realClock.monotonicMs() - start) / 1000).toFixed(1);
      const head = `${colors.cyan(spinner[frame++ % spinner.length]!)} ${what} ${colors.dim(`${elapsed} s`)}`;
      const below = picture?.() ?? '';
      this.#draw(below === '' ? head : `${head}\n${below}`);
    };
    let timer: Timer | undefined;
    const redraw = (): void => {
      draw();
      timer = realClock.after(redrawMs, redraw);
    };
    if (this.#output.isTTY) redraw();
    try {
      const result = await work();
      timer?.cancel();
      const elapsed = colors.dim(`${((realClock.monotonicMs() - start) / 1000).toFixed(1)} s`);
      this.#erase();
      this.line(`${colors.green('✔')} ${what}${result ? `: ${colors.bold(result)}` : ''} ${elapsed}`);
      const last = picture?.() ?? '';
      if (last !== '') this.line(last);
    } finally {
      timer?.cancel();
      this.#erase();
    }
  }

  #draw(frame: string): void {
    this.#erase();
    // Lines are truncated, because the wrapped part of a long line would not be erased.
    const width = this.#output.columns || Number.POSITIVE_INFINITY;
    const text = frame
      .split('\n')
      .map((line) => cut(line, width))
      .join('\n');
    this.#output.write(`${text}\n`);
    this.#drawn = text.split('\n').length;
  }

  #erase(): void {
    if (this.#drawn > 0) this.#output.write(`\x1b[${this.#drawn}A\x1b[J`);
    this.#drawn = 0;
  }
}

/** Returns the first `width` characters of a line, and keeps its colour codes. */
export function cut(line: string, width: number): string {
  let shown = 0;
  // biome-ignore lint/suspicious/noControlCharactersInRegex: colours begin with ESC
  const parts = line.match(/\x1b\[[\d;]*m|./gu) ?? [];
  return parts.filter((part) => part.startsWith('\x1b') || ++shown <= width).join('');
}
