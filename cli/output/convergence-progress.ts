/**
 * Waits until a service has converged, and shows its progress. A terminal gets a bar for each task, and other outputs get a count. Like docker, it has
 * no time limit. It shows what prevents tasks from running, and fails when the service can no longer converge. Ctrl-C stops only the waiting.
 */

import { once } from 'node:events';
import colors from 'picocolors';
import type { ClusterNode, Service } from '../../proto/objects/objects.ts';
import {
  compareTaskStates,
  startupStates,
  type TaskState,
  taskStateRank,
} from '../../proto/objects/task-state.ts';
import { ShoalError } from '../../proto/runtime/errors.ts';
import { type Clock, delay } from '../../proto/runtime/runtime.ts';
import type { ApiClient } from '../client/api-client.ts';
import {
  problemWaitMs,
  type ServiceProgress,
  type SlotProgress,
  serviceProgress,
  whyUnreachable,
} from './convergence.ts';
import { oneLine } from './output.ts';
import { fetchTasks } from './task-table.ts';
import { cut } from './value-text.ts';

const pollIntervalMs = 150;
/** A service counts as converged once all its tasks have been in their desired state for this long. */
const stableMs = 1000;
const longestBarList = 20;
/** The length limit for a problem's text. It leaves space for a node's problem together with its remedy. */
const longestProblem = 600;

export interface ProgressOptions {
  readonly quiet: boolean;
  readonly clock: Clock;
  /** The stream for the progress. A terminal gets progress bars. */
  readonly output: NodeJS.WriteStream;
  /** Whether the user requested a rollback, which then doesn't count as a failure. */
  readonly isRollback?: boolean;
  /** Whether the service was changed with its stack, so that undoing it alone would leave mixed versions. */
  readonly isOfStack?: boolean;
  /** Called before each look at the service. Its error ends the wait. */
  readonly check?: (() => Promise<void>) | undefined;
}

/** Resolves when every task of the service runs the newest revision. Rejects with the reason when that can't happen. */
export async function waitForService(
  client: ApiClient,
  serviceId: string,
  options: ProgressOptions,
): Promise<void> {
  const screen = options.quiet ? undefined : new Screen(options.output);
  const interrupt = new AbortController();
  const interrupted = once(interrupt.signal, 'abort');
  const onInterrupt = () => interrupt.abort();
  process.once('SIGINT', onInterrupt);
  let completeSince: number | undefined;
  let rollbackCause: string | undefined;
  try {
    while (!interrupt.signal.aborted) {
      await options.check?.();
      const progress = await readServiceProgress(client, serviceId);
      if (progress.rollback && !progress.rollback.isOver) rollbackCause = progress.rollback.message;
      screen?.draw(progress);
      const undo =
        progress.undoCommand && !options.isOfStack ? `\nTo undo, run: ${progress.undoCommand}` : '';
      if (progress.failure) throw new ShoalError('failed-precondition', progress.failure + undo);
      if (progress.rollback?.isOver && !options.isRollback) {
        const message = rollbackCause ?? progress.rollback.message;
        throw new ShoalError('failed-precondition', `service rolled back: ${message}`);
      }
      const now = options.clock.monotonicMs();
      if (progress.done < progress.total || progress.isRolling) completeSince = undefined;
      else completeSince ??= now;
      if (completeSince !== undefined && now - completeSince >= stableMs) {
        const problem = await fetchNodeProblem(client, serviceId, progress);
        if (problem === undefined)
          return screen?.say(progress.isJob ? 'job complete' : `verify: Service ${serviceId} converged`);
        if (now - completeSince >= problemWaitMs) throw new ShoalError('failed-precondition', problem);
      }
      await Promise.race([delay(options.clock, pollIntervalMs), interrupted]);
    }
    options.output.write(
      `Operation continuing in background.\nUse \`shoal service ps ${serviceId}\` to check progress.\n`,
    );
  } finally {
    process.off('SIGINT', onInterrupt);
  }
}

/** Returns the reason if the tasks run on a network that does not work, or no node can publish one of the ports. */
async function fetchNodeProblem(
  client: ApiClient,
  serviceId: string,
  progress: ServiceProgress,
): Promise<string | undefined> {
  // A running task's status reports its node's problems, so fetch the nodes only when a task has an error.
  if (progress.isJob || !progress.slots.some(({ task }) => task?.Status.Err)) return undefined;
  const [service, nodes] = await Promise.all([
    client.get<Service>(`/services/${serviceId}`),
    client.get<ClusterNode[]>('/nodes'),
  ]);
  return whyUnreachable(service, progress, nodes);
}

export async function readServiceProgress(client: ApiClient, serviceId: string): Promise<ServiceProgress> {
  const service = await client.get<Service>(`/services/${serviceId}`);
  const [all, current, nodes] = await Promise.all([
    fetchTasks(client, [`service=${serviceId}`]),
    fetchTasks(client, [`service=${serviceId}`, '_up-to-date=true']),
    service.Spec.Mode.Global || service.Spec.Mode.GlobalJob ? client.get<ClusterNode[]>('/nodes') : [],
  ]);
  return serviceProgress(service, current, all, nodes);
}

// ---------------------------------------------------------------- drawing

class Screen {
  readonly #output: NodeJS.WriteStream;
  #drawnLines = 0;
  #lastLine = '';

  constructor(output: NodeJS.WriteStream) {
    this.#output = output;
  }

  say(line: string): void {
    this.#output.write(`${line}\n`);
  }

  draw(progress: ServiceProgress): void {
    if (this.#output.isTTY) this.#redraw(formatProgress(progress));
    else this.#drawLine(countLine(progress));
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
    if (line !== this.#lastLine) this.say(line);
    this.#lastLine = line;
  }
}

function headOf(progress: ServiceProgress): string {
  const verb = progress.rollback && !progress.rollback.isOver ? 'rolling back: ' : 'overall progress: ';
  return `${verb}${progress.done} out of ${progress.total} tasks`;
}

function countLine(progress: ServiceProgress): string {
  const problem =
    progress.done < progress.total && progress.slots.find((slot) => slot.problem !== undefined)?.problem;
  return problem ? `${headOf(progress)} (${cut(oneLine(problem), longestProblem)})` : headOf(progress);
}

/** Returns the lines for a terminal: the task count and a bar for each slot. With many slots, shows only the count and a problem. */
export function formatProgress(progress: ServiceProgress): string[] {
  if (progress.slots.length > longestBarList) return [countLine(progress)];
  const width = Math.max(0, ...progress.slots.map((slot) => slot.name.length));
  return [headOf(progress), ...progress.slots.map((slot) => barOf(slot, width))];
}

const stages: readonly TaskState[] = [...startupStates, 'running'];
const barWidth = 50;

function barOf(slot: SlotProgress, width: number): string {
  const state = slot.task?.Status.State;
  const head = `${oneLine(slot.name).padEnd(width)}: ${(state ?? 'new').padEnd(9)}`;
  if (slot.problem) return `${head} ${colors.yellow(oneLine(slot.problem))}`;
  const reached = state ? stages.filter((stage) => compareTaskStates(stage, state) <= 0).length : 0;
  const hasEnded = state !== undefined && taskStateRank[state] > taskStateRank.running;
  const share = slot.isDone ? 1 : hasEnded ? 0 : reached / stages.length;
  const filled = Math.round(share * barWidth);
  const drawn = filled > 0 ? `${'='.repeat(filled - 1)}>` : '';
  return `${head} [${drawn.padEnd(barWidth)}]`;
}
