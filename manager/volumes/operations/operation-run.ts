/**
 * Runs one operation on volumes while this manager is the leader. In: the store, and the connections to the nodes. Out: methods that a runner calls to
 * store its steps, wait for conditions and make requests. These methods reject once `signal` has aborted.
 */
import pLimit from 'p-limit';
import type { NodeId } from '../../../proto/objects/ids.ts';
import type { Volume } from '../../../proto/objects/objects.ts';
import type { OperationProgress, VolumeOperation } from '../../../proto/objects/volume.ts';
import { isShoalError, messageOf, ShoalError } from '../../../proto/runtime/errors.ts';
import type { Random, Timer } from '../../../proto/runtime/runtime.ts';
import type {
  VolumeRequestKind,
  VolumeRequestOf,
  VolumeResponseOf,
} from '../../../proto/volumes/requests.ts';
import type { Change } from '../../model/change.ts';
import type { ComponentOptions } from '../../model/component-options.ts';
import { nodeNameById, type View } from '../../model/view.ts';
import { volumesOfOperation, withOutcome } from '../../model/volumes/operations.ts';
import type { VolumeHosts, VolumeRequestOptions } from '../volume-hosts.ts';

/** How long a node may be unreachable: enough for a daemon or engine restart. The volume's tasks may be stopped meanwhile. */
const defaultUnreachableMs = 20_000;
const retryMs = 500;
/** Interruptions are limited too, because a node that keeps reconnecting and failing would never reach the time limit. */
const maxInterruptions = 10;
/** Progress reports are rate-limited, because each report is a log entry. */
const progressIntervalMs = 1_000;

export interface OperationContext extends ComponentOptions {
  readonly hosts: Pick<VolumeHosts, 'request'>;
  readonly selfNodeId: string;
  /** Returns the managers and their addresses (host:port). */
  readonly members: () => readonly { readonly nodeId: string; readonly address: string }[];
  readonly random: Random;
  /** How long a node may be unreachable before an operation fails. */
  readonly unreachableMs?: number | undefined;
}

export interface Ending {
  /** The error message; absent when the operation succeeded. */
  readonly error?: string | undefined;
  /** Transforms each record after its outcome is set. Returning undefined removes the record. */
  readonly change?: (volume: Volume) => Volume | undefined;
}

export class OperationRun<Operation extends VolumeOperation = VolumeOperation> {
  readonly id: string;
  readonly context: OperationContext;
  readonly view: View;
  readonly #abort = new AbortController();
  readonly #writes = pLimit(1);
  readonly #waiting = new Set<() => void>();
  #isStopped = false;
  #progress: OperationProgress | undefined;
  #progressTimer: Timer | undefined;

  constructor(id: string, context: OperationContext) {
    this.id = id;
    this.context = context;
    this.view = context.store;
  }

  /** Aborts when a user cancels the operation, when it has ended, and when this manager no longer leads. */
  get signal(): AbortSignal {
    return this.#abort.signal;
  }

  get unreachableMs(): number {
    return this.context.unreachableMs ?? defaultUnreachableMs;
  }

  /** The operation as it is currently stored. */
  get operation(): Operation {
    const operation = this.volumes()[0]?.Operation;
    if (!operation) throw new ShoalError('conflict', 'the operation has ended');
    return operation as Operation;
  }

  /** Returns the current records of the operation's volumes. */
  volumes(): Volume[] {
    return volumesOfOperation(this.view, this.id);
  }

  nodeName(id: NodeId): string {
    return nodeNameById(this.view, id);
  }

  /**
   * Stores `fields` in the operation of all records, in one log entry. `change` is first called with each stored record, and may throw. It is called
   * again after a conflict or a lost response, so it may receive a record that it has already changed.
   */
  update(fields: Partial<Operation>, change = (volume: Volume): Volume => volume): Promise<void> {
    if (fields.Progress) this.#progress = undefined;
    return this.#write((volume) => {
      this.signal.throwIfAborted();
      return { ...change(volume), Operation: { ...volume.Operation!, ...fields } };
    });
  }

  /** Shows progress to clients. May be called often: at most one report a second is stored. */
  report(progress: OperationProgress): void {
    if (this.signal.aborted) return;
    this.#progress = progress;
    this.#progressTimer ??= this.context.clock.after(progressIntervalMs, () => {
      const Progress = this.#progress;
      const isNew =
        Progress && JSON.stringify(Progress) !== JSON.stringify(this.volumes()[0]?.Operation?.Progress);
      void Promise.allSettled([isNew && this.update({ Progress } as Partial<Operation>)]).then(() => {
        this.#progressTimer = undefined;
        if (isNew && this.#progress) this.report(this.#progress);
      });
    });
  }

  /** Removes the operation from its records and stores its outcome. Does nothing if the operation has already ended. */
  end({ error, change = (volume) => volume }: Ending = {}): Promise<void> {
    return this.#write((volume) => change(withOutcome(volume, this.context.clock.now(), error)));
  }

  /** Resolves with true as soon as `condition` holds after a commit, or with false after `timeoutMs`. */
  until(condition: () => boolean, timeoutMs?: number): Promise<boolean> {
    return new Promise((resolve, reject) => {
      const finish = (settle: () => void): void => {
        this.#waiting.delete(check);
        timer?.cancel();
        settle();
      };
      const check = (): void => {
        try {
          this.signal.throwIfAborted();
          if (condition()) finish(() => resolve(true));
        } catch (error) {
          finish(() => reject(error));
        }
      };
      const { clock } = this.context;
      const timer =
        timeoutMs === undefined ? undefined : clock.after(timeoutMs, () => finish(() => resolve(false)));
      this.#waiting.add(check);
      check();
    });
  }

  /** Sends a request to a node, and retries while the node is unreachable; see `retrying`. */
  request<Kind extends VolumeRequestKind>(
    nodeId: NodeId,
    kind: Kind,
    request: VolumeRequestOf<Kind>,
    options: Omit<VolumeRequestOptions<Kind>, 'signal'> = {},
  ): Promise<VolumeResponseOf<Kind>> {
    return this.retrying(() => this.requestOnce(nodeId, kind, request, options));
  }

  /** Sends a request without retries, and makes sure that an error's message names the node. */
  async requestOnce<Kind extends VolumeRequestKind>(
    nodeId: NodeId,
    kind: Kind,
    request: VolumeRequestOf<Kind>,
    options: VolumeRequestOptions<Kind> = {},
  ): Promise<VolumeResponseOf<Kind>> {
    const signal = options.signal ? AbortSignal.any([this.signal, options.signal]) : this.signal;
    try {
      return await this.context.hosts.request(nodeId, kind, request, { ...options, signal });
    } catch (error) {
      if (signal.aborted || !isShoalError(error) || error.details.node === nodeId) throw error;
      throw new ShoalError(error.code, `on node ${this.nodeName(nodeId)}: ${error.message}`, {
        cause: error,
      });
    }
  }

  /** Repeats `work` while it fails with 'unavailable' or 'timeout', until that has lasted for `unreachableMs`. */
  async retrying<T>(work: () => Promise<T>): Promise<T> {
    const { clock } = this.context;
    let failingSinceMs: number | undefined;
    for (let interruptions = 0; ;) {
      const startedMs = clock.monotonicMs();
      try {
        return await work();
      } catch (error) {
        this.signal.throwIfAborted();
        if (!isShoalError(error, 'unavailable') && !isShoalError(error, 'timeout')) throw error;
        const nowMs = clock.monotonicMs();
        const hadRecovered = nowMs - startedMs > this.unreachableMs && ++interruptions < maxInterruptions;
        if (failingSinceMs === undefined || hadRecovered) failingSinceMs = nowMs;
        if (nowMs - failingSinceMs >= this.unreachableMs) throw error;
        this.report({ Text: `trying again: ${error.message}` });
      }
      await this.until(() => false, retryMs);
    }
  }

  /** Must be called after each commit. */
  onCommit(): void {
    const [volume] = this.volumes();
    if (!volume) this.stop();
    else if (volume.Operation?.IsCancelled) this.#abort.abort(new ShoalError('conflict', 'it was cancelled'));
    for (const check of [...this.#waiting]) check();
  }

  /** Stops the run, which stores no further changes. */
  stop(): void {
    this.#isStopped = true;
    this.#progressTimer?.cancel();
    this.#abort.abort(new ShoalError('not-leader', 'this manager no longer runs the operation'));
    for (const check of [...this.#waiting]) check();
  }

  /** Retries for as long as this manager leads, because an entry with an unknown result may still be applied. */
  #write(change: (volume: Volume) => Volume | undefined): Promise<void> {
    const { propose, clock, log } = this.context;
    return this.#writes(async () => {
      for (;;) {
        if (this.#isStopped && this.volumes().length === 0) return;
        if (this.#isStopped) throw this.signal.reason;
        const changes = this.volumes().map((volume): Change => {
          const object = change(volume);
          return object
            ? { op: 'update', kind: 'volume', object }
            : { op: 'remove', kind: 'volume', id: volume.ID };
        });
        try {
          if (changes.length > 0) await propose(changes);
          return;
        } catch (error) {
          if (isShoalError(error, 'out-of-sequence')) continue;
          log.debug(
            { operation: this.id, error: messageOf(error) },
            'a step of a volume operation is not stored yet',
          );
          await new Promise<void>((resolve) => clock.after(retryMs, resolve));
        }
      }
    });
  }
}
