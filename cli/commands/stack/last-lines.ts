/** Reads the last lines of failing tasks while a command waits, because a rollback may remove their service before the command hears of it. */
import type { Progress } from '../../../proto/api/progress.ts';
import type { DeploymentFailure } from '../../../proto/objects/stack.ts';
import { withOutput } from '../../../proto/syntax/program-output.ts';
import type { Context } from '../../client/command-context.ts';
import { printNote } from '../../output/output.ts';
import { lastLogLines } from '../service/logs.ts';

const shownLines = 20;

export class LastLines {
  readonly #context: Context;
  readonly #byService = new Map<string, { taskId: string; lines: Promise<string[]> }>();
  readonly #checkOutputs = new Map<string, string>();

  constructor(context: Context) {
    this.#context = context;
  }

  readonly observe = ({ Services }: Progress): void => {
    for (const { Name, TaskID: taskId, Output } of Services) {
      if (Output) this.#checkOutputs.set(Name, Output);
      if (taskId && this.#byService.get(Name)?.taskId !== taskId)
        this.#byService.set(Name, { taskId, lines: this.#read(Name, taskId) });
    }
  };

  /** Adds what the service's health check has printed, which a stored outcome doesn't have. */
  explained<Failure extends DeploymentFailure>(failure: Failure): Failure {
    return { ...failure, Reason: withOutput(failure.Reason, this.#checkOutputs.get(failure.Service)) };
  }

  async print({ Service, TaskID }: DeploymentFailure): Promise<void> {
    const lines = TaskID ? await this.#read(Service, TaskID) : [];
    if (lines.length > 0) printNote([`The last lines of ${Service}:`, ...lines].join('\n  '));
  }

  /** The task may never have had a container, or may be gone. What was read earlier is then the best that is left. */
  async #read(service: string, taskId: string): Promise<string[]> {
    const earlier = this.#byService.get(service)?.lines ?? [];
    const lines = await lastLogLines(this.#context, taskId, shownLines).catch(() => []);
    return lines.length > 0 ? lines : earlier;
  }
}
