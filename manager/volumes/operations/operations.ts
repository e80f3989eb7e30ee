/**
 * Runs the operations that are stored in volume records. In: the store. Out: requests to nodes, and each operation's steps and
 * final outcome in its records. A new leader continues at the stored step. No timer runs while there is no operation.
 */
import type { VolumeOperation } from '../../../proto/objects/volume.ts';
import { isShoalError, messageOf, ShoalError } from '../../../proto/runtime/errors.ts';
import { splitOutput } from '../../../proto/syntax/program-output.ts';
import type { Commit } from '../../model/store-event.ts';
import { volumesWithOperations } from '../../model/volumes/operations.ts';
import { type OperationContext, OperationRun } from './operation-run.ts';

/**
 * A runner runs an operation, starting at the step that is stored in its records. When the runner resolves or rejects, the operation ends
 * with that outcome, unless the runner has called `end` itself or this manager no longer leads.
 */
// biome-ignore lint/suspicious/noExplicitAny: each runner knows the fields of its own kind
export type Runners = Partial<Record<VolumeOperation['Kind'], (run: OperationRun<any>) => Promise<void>>>;

export class VolumeOperations {
  readonly #context: OperationContext;
  readonly #runners: Runners;
  readonly #runs = new Map<string, OperationRun>();

  constructor(context: OperationContext, runners: Runners) {
    this.#context = context;
    this.#runners = runners;
  }

  start(): void {
    for (const { Operation } of volumesWithOperations(this.#context.store)) this.#begin(Operation!);
  }

  onCommit(commit: Commit): void {
    for (const run of this.#runs.values()) run.onCommit();
    if (commit.kind !== 'changed' || commit.events.some(({ kind }) => kind === 'volume')) this.start();
  }

  stop(): void {
    for (const run of this.#runs.values()) run.stop();
  }

  #begin(operation: VolumeOperation): void {
    if (this.#runs.has(operation.ID)) return;
    const run = new OperationRun(operation.ID, this.#context);
    this.#runs.set(run.id, run);
    void this.#execute(run, operation).finally(() => {
      run.stop();
      this.#runs.delete(run.id);
    });
  }

  async #execute(run: OperationRun, { Kind }: VolumeOperation): Promise<void> {
    const fields = { operation: Kind, volumes: run.volumes().map(({ Spec }) => Spec.Name) };
    let error: string | undefined;
    try {
      // Continues asynchronously, because the store's listeners must not propose changes.
      await undefined;
      run.onCommit();
      run.signal.throwIfAborted();
      const runner = this.#runners[Kind];
      if (!runner)
        throw new ShoalError('not-supported', `the leader's shoald does not support "${Kind}": upgrade it`);
      await runner(run);
    } catch (thrown) {
      const reason: unknown = run.signal.aborted ? run.signal.reason : thrown;
      if (run.signal.aborted && isShoalError(reason, 'not-leader')) return;
      error = messageOf(reason);
    }
    const { log } = this.#context;
    await run.end({ error }).then(
      () => {
        if (error === undefined) log.info(fields, 'an operation on volumes has ended');
        else
          log.warn({ ...fields, error: splitOutput(error).sentence }, 'an operation on volumes has failed');
      },
      // The error is ignored, because the next leader repeats the last step.
      () => {},
    );
  }
}
