/** Follows an operation on a volume and shows its progress on standard error. */
import type { OperationProgress, VolumeOutcome } from '../../../proto/objects/volume.ts';
import { isShoalError, ShoalError } from '../../../proto/runtime/errors.ts';
import { type Clock, delay } from '../../../proto/runtime/runtime.ts';
import type { Context } from '../../client/command-context.ts';
import { oneLine } from '../../output/output.ts';
import { binarySize, cut } from '../../output/value-text.ts';
import { getVolume } from './volume-requests.ts';

const pollIntervalMs = 200;
/** The operation continues while the managers elect a leader or the daemon restarts. */
const daemonWaitMs = 60_000;
const plainIntervalMs = 5_000;
const barWidth = 30;

/** One line that is redrawn on a terminal. Elsewhere, a line for each step and one every few seconds. */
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
    const intervalMs = output?.isTTY ? pollIntervalMs / 2 : plainIntervalMs;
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

export function progressLine({ clock }: Context, flags: { readonly quiet?: boolean } = {}): ProgressLine {
  return new ProgressLine(clock, flags.quiet ? undefined : process.stderr);
}

/** Resolves with the outcome of the operation `id` of a volume, whether or not it has failed. */
export async function outcomeOf(
  context: Context,
  name: string,
  id: string,
  line: ProgressLine,
): Promise<VolumeOutcome> {
  const { clock } = context;
  const client = context.client();
  try {
    for (let answeredMs = clock.monotonicMs(); ; await delay(clock, pollIntervalMs)) {
      const volume = await getVolume(client, name).catch((error: unknown) => {
        const isPassing = !isShoalError(error) || error.retriable || error.code === 'not-a-manager';
        if (!isPassing || clock.monotonicMs() - answeredMs > daemonWaitMs) throw error;
      });
      if (!volume) continue;
      answeredMs = clock.monotonicMs();
      const { Operation, Outcome } = volume;
      if (Outcome?.ID === id) return Outcome;
      if (Operation?.ID !== id)
        throw new ShoalError(
          'conflict',
          `the operation has ended, but its outcome is no longer stored: see "shoal volume inspect --pretty ${name}"`,
        );
      if (Operation.Progress) line.show(Operation.Progress);
    }
  } finally {
    line.clear();
  }
}

/** Resolves when the operation has succeeded, and throws its error otherwise. */
export async function followOperation(
  context: Context,
  name: string,
  id: string,
  line: ProgressLine,
): Promise<void> {
  const { Kind, Error: error } = await outcomeOf(context, name, id, line);
  if (error !== undefined)
    throw new ShoalError('failed-precondition', `the ${Kind} of volume ${name} failed: ${error}`);
}
