/** Runs the DNS hook. In: a call. Out: a job in the store, which is removed when it has ended, and the reason if it has failed. */

import { newId, type ServiceId } from '../../proto/objects/ids.ts';
import type { Task } from '../../proto/objects/objects.ts';
import { isTerminal } from '../../proto/objects/task-state.ts';
import type { DnsHook } from '../../proto/routes/settings.ts';
import { messageOf } from '../../proto/runtime/errors.ts';
import { untilAborted, withTimeout } from '../../proto/runtime/runtime.ts';
import { takingTurns } from '../../proto/runtime/turns.ts';
import { dnsHookStack } from '../model/dns-hook.ts';
import type { HookFailure } from '../model/kinds/certificates.ts';
import { createServiceChanges, managersAsAuthor } from '../model/services/service-changes.ts';
import type { CertificateOrdersOptions } from './authority.ts';
import { type HookCall, hookJobSpec, shownOutput } from './hook-job.ts';
import { waitFor } from './waiting.ts';

/** The limit includes the pull of the image. */
const limitMinutes = 3;
/** How long a node may take to stop a task, or to send its output. */
const nodeWaitMs = 15_000;

export class HookRunner {
  readonly #options: CertificateOrdersOptions;
  /** All calls take turns, because some providers' scripts read the whole zone and write it back. */
  readonly #inTurn = takingTurns();

  constructor(options: CertificateOrdersOptions) {
    this.#options = options;
  }

  /** A job that is left by an abort or by another leader is removed by the next call. The stored TXT record ensures that call. */
  run(hook: DnsHook, call: HookCall, signal: AbortSignal): Promise<HookFailure | undefined> {
    const turn = this.#inTurn('all', async () => {
      await this.#removeJobs(signal);
      const failure = await this.#runJob(hook, call, signal);
      await this.#removeJobs(signal);
      return failure;
    });
    return untilAborted(turn, signal);
  }

  async #runJob(hook: DnsHook, call: HookCall, signal: AbortSignal): Promise<HookFailure | undefined> {
    const { store, propose, clock, random } = this.#options;
    signal.throwIfAborted();
    const [secret] = store.find('secret', 'name', hook.secret);
    if (!secret) return { Message: `its secret ${hook.secret} does not exist`, Output: '' };
    const spec = hookJobSpec(store, hook, secret, call, newId(random).slice(0, 12));
    const { service, changes } = createServiceChanges(
      spec,
      clock.now(),
      () => newId(random),
      managersAsAuthor,
    );
    await propose(changes);
    const ended = () => this.#tasksOf(service.ID).find(({ Status }) => isTerminal(Status.State));
    await waitFor(clock, signal, limitMinutes * 60_000, () => ended() !== undefined);
    const task = ended() ?? this.#tasksOf(service.ID)[0];
    if (task?.Status.State === 'complete') return undefined;
    const { State, Err = '', ContainerStatus } = task?.Status ?? {};
    const exitCode = State === 'failed' && ContainerStatus?.ExitCode;
    const output = task && ContainerStatus?.ContainerID ? await this.#output(task, signal) : '';
    const late = `it did not ${State === 'running' ? 'finish' : 'start'} within ${limitMinutes} minutes`;
    return {
      Message: exitCode ? `it exited with code ${exitCode}` : ended() ? `its task ended as ${State}` : late,
      Output: shownOutput(output || Err, Buffer.from(secret.Spec.Data ?? '', 'base64').toString()),
    };
  }

  async #output({ ID }: Task, signal: AbortSignal): Promise<string> {
    const { clock, outputOf } = this.#options;
    const pieces: Uint8Array[] = [];
    await withTimeout({ clock, signal }, nodeWaitMs, 'the node sends no output', async (limit) => {
      for await (const { data } of outputOf(ID, limit)) pieces.push(data);
    }).catch((error: unknown) => pieces.push(Buffer.from(messageOf(error))));
    return Buffer.concat(pieces).toString();
  }

  /** Waits for the jobs' tasks to stop, so that a slow `present` can't add its value after the `cleanup`. */
  async #removeJobs(signal: AbortSignal): Promise<void> {
    const { store, propose, clock } = this.#options;
    signal.throwIfAborted();
    for (const { ID } of store.find('service', 'stack', dnsHookStack)) {
      await propose([{ op: 'remove', kind: 'service', id: ID }]);
      await waitFor(clock, signal, nodeWaitMs, () =>
        this.#tasksOf(ID).every(({ Status }) => isTerminal(Status.State)),
      );
    }
  }

  #tasksOf(id: ServiceId): Task[] {
    return this.#options.store.find('task', 'service', id);
  }
}
