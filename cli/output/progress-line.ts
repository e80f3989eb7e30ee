/** Shows the progress of a long copy, such as a move of a volume or a push of an image, on standard error. */
import type { OperationProgress } from '../../proto/objects/volume.ts';
import type { Clock } from '../../proto/runtime/runtime.ts';
import { binarySize } from '../../proto/syntax/quantity.ts';
import { oneLine } from './output.ts';
import { cut } from './value-text.ts';

const redrawIntervalMs = 100;
const plainIntervalMs = 5_000;
const barWidth = 30;

/** On a terminal, redraws a single progress line. Otherwise, prints a line for each step and every few seconds. */
export class ProgressLine {
  readonly #clock: Clock;
  readonly #output: Pick<NodeJS.WriteStream, 'isTTY' | 'columns' | 'write'> | undefined;
  #last = { text: '', line: '', atMs: 0 };

  /** Without `output` nothing is shown. */
  constructor(clock: Clock, output: Pick<NodeJS.WriteStream, 'isTTY' | 'columns' | 'write'> | undefined) {
    this.#clock = clock;
    this.#output = output;
  }

  show(progress: OperationProgress): void {
    const output = this.#output;
    const [line, atMs] = [lineOf(progress, output?.isTTY === true), this.#clock.monotonicMs()];
    const intervalMs = output?.isTTY ? redrawIntervalMs : plainIntervalMs;
    const isTooSoon = progress.Text === this.#last.text && atMs - this.#last.atMs < intervalMs;
    if (!output || line === this.#last.line || isTooSoon) return;
    this.#last = { text: progress.Text, line, atMs };
    output.write(output.isTTY ? `\r\x1b[2K${cut(line, (output.columns || 80) - 1)}` : `${line}\n`);
  }

  /** Removes the line from a terminal. */
  clear(): void {
    if (this.#output?.isTTY && this.#last.line !== '') this.#output.write('\r\x1b[2K');
    this.#last = { text: '', line: '', atMs: 0 };
  }
}

function lineOf({ Text, Bytes, TotalBytes }: OperationProgress, hasBar: boolean): string {
  const text = oneLine(Text);
  if (Bytes === undefined) return text;
  if (!TotalBytes) return `${text}: ${binarySize(Bytes)}`;
  const done = Math.min(Bytes, TotalBytes);
  const bar = hasBar ? `[${'='.repeat(Math.floor((done / TotalBytes) * barWidth)).padEnd(barWidth)}] ` : '';
  return `${text}: ${bar}${binarySize(done)} of ${binarySize(TotalBytes)}`;
}

export function progressLine(
  { clock }: { clock: Clock },
  flags: { readonly quiet?: boolean } = {},
): ProgressLine {
  return new ProgressLine(clock, flags.quiet ? undefined : process.stderr);
}
