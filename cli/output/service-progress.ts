/** Shows a service's progress as the docker CLI does. A terminal gets a bar for each task, and other outputs get a count. */

import colors from 'picocolors';
import type { ReplicaProgress, ServiceProgress } from '../../proto/api/progress.ts';
import {
  compareTaskStates,
  startupStates,
  type TaskState,
  taskStateRank,
} from '../../proto/objects/task-state.ts';
import { oneLine } from './output.ts';
import { cut } from './value-text.ts';

const longestBarList = 20;
/** The length limit for a problem's text. It leaves space for a node's problem together with its remedy. */
const longestProblem = 600;

export class Screen {
  readonly #output: NodeJS.WriteStream;
  #drawnLines = 0;
  #lastLine = '';

  constructor(output: NodeJS.WriteStream) {
    this.#output = output;
  }

  #say(line: string): void {
    this.#output.write(`${line}\n`);
  }

  draw(progress: ServiceProgress): void {
    if (this.#output.isTTY) this.#redraw(formatProgress(progress));
    else this.#drawLine(countLine(progress));
  }

  drawEnd(progress: ServiceProgress): void {
    this.draw(progress);
    this.#say(progress.IsJob ? 'job complete' : `verify: Service ${progress.ID} converged`);
  }

  #redraw(lines: readonly string[]): void {
    const width = this.#output.columns || 80;
    if (this.#drawnLines > 0) this.#output.write(`\x1b[${this.#drawnLines}A`);
    // Reset the colour, because truncating a line can cut off the escape code that ends it.
    const drawn = lines.map((line) => `\x1b[2K${cut(line, width)}${colors.reset('')}`);
    this.#output.write(`${drawn.join('\n')}\n\x1b[J`);
    this.#drawnLines = lines.length;
  }

  #drawLine(line: string): void {
    if (line !== this.#lastLine) this.#say(line);
    this.#lastLine = line;
  }
}

function headOf({ IsRollingBack, Done, Total }: ServiceProgress): string {
  return `${IsRollingBack ? 'rolling back' : 'overall progress'}: ${Done} out of ${Total} tasks`;
}

function countLine(progress: ServiceProgress): string {
  // A fault is reported as the command's error.
  const reason = progress.Fault ? progress.Replicas.find(({ Reason }) => Reason)?.Reason : progress.Reason;
  const problem = progress.Done < progress.Total && reason;
  return problem ? `${headOf(progress)} (${cut(oneLine(problem), longestProblem)})` : headOf(progress);
}

/** Returns the lines for a terminal: the task count and a bar for each replica. With many replicas, shows only the count and a problem. */
export function formatProgress(progress: ServiceProgress): string[] {
  if (progress.Total > longestBarList) return [countLine(progress)];
  const width = Math.max(0, ...progress.Replicas.map(({ Name }) => Name.length));
  return [headOf(progress), ...progress.Replicas.map((replica) => barOf(replica, width))];
}

const stages: readonly TaskState[] = [...startupStates, 'running'];
const barWidth = 50;

function barOf({ Name, State: state, Reason, IsDone }: ReplicaProgress, width: number): string {
  const head = `${oneLine(Name).padEnd(width)}: ${(state ?? 'new').padEnd(9)}`;
  if (Reason) return `${head} ${colors.yellow(oneLine(Reason))}`;
  const reached = state ? stages.filter((stage) => compareTaskStates(stage, state) <= 0).length : 0;
  const hasEnded = state !== undefined && taskStateRank[state] > taskStateRank.running;
  const share = IsDone ? 1 : hasEnded ? 0 : reached / stages.length;
  const filled = Math.round(share * barWidth);
  const drawn = filled > 0 ? `${'='.repeat(filled - 1)}>` : '';
  return `${head} [${drawn.padEnd(barWidth)}]`;
}
