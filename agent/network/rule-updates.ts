/** Programs changes of rules as they arrive, and confirms a revision once removed endpoints get no new connections. */
import { messageOf } from '../../proto/runtime/errors.ts';
import type { Clock, Log, Timer } from '../../proto/runtime/runtime.ts';
import { type DesiredDataPlane, emptyDataPlane } from './desired-state.ts';
import type { Kernel } from './kernel/kernel.ts';
import { deleteStaleUdpFlows } from './nftables/conntrack.ts';
import type { RuleSync } from './nftables/rule-sync.ts';
import { drainedAddresses } from './reconcile-plan.ts';

/** While another program has a published port: no event says when it releases it. A try costs one bind. */
const portRetryMs = 2_000;

type Options = { readonly kernel: Kernel; readonly clock: Clock; readonly log: Log };

interface Owner {
  desired(): DesiredDataPlane;
  dnsUpdated(): Promise<void>;
  /** Resolves when routes send no more requests to draining endpoints; undefined when there is nothing to wait for. */
  routesDrained?(): Promise<unknown> | undefined;
  onProgrammed(revision: string): void;
  onFailure(): void;
}

export class RuleUpdates {
  readonly #options: Options;
  readonly #rules: RuleSync;
  readonly #owner: Owner;
  /** Whether a change of rules is queued; it will use the newest state. */
  #isSyncQueued = false;
  /** Resolves when the last queued change of rules has succeeded or failed. */
  synced: Promise<unknown> = Promise.resolve();
  /** Whether that change failed, and none has succeeded since. */
  hasFailed = false;
  /** The state whose rules were programmed last. */
  programmedState: DesiredDataPlane = emptyDataPlane;
  /** Addresses that no rule leads to any more and whose conntrack entries are still to be deleted. */
  #drained: readonly string[] = [];
  /** The revision whose rules are programmed. */
  revision = '';
  #confirmed: Promise<void> = Promise.resolve();
  readonly #turns = { last: 0, announced: 0 };
  #portTimer: Timer | undefined;
  #isStopped = false;

  constructor(options: Options, rules: RuleSync, owner: Owner) {
    this.#options = options;
    this.#rules = rules;
    this.#owner = owner;
  }

  stop(): void {
    this.#isStopped = true;
    this.#portTimer?.cancel();
  }

  /** Programs rules at once, without waiting for a reconciliation that is running. */
  change(): void {
    if (this.#isSyncQueued || this.#isStopped) return;
    this.#isSyncQueued = true;
    const programmed = this.#rules.sync(() => {
      this.#isSyncQueued = false;
      return this.#owner.desired();
    }, false);
    // The reconciliation that follows reads the kernel and reports the error.
    programmed.then((desired) => this.confirm(desired)).catch(() => {});
    this.synced = programmed.catch(() => {
      this.hasFailed = true;
      this.#owner.onFailure();
    });
  }

  /**
   * To be called when the rules of `desired` are programmed: what it leaves out gets no new connections.
   * States that are programmed while an earlier one is being confirmed are confirmed together, because
   * deleting conntrack entries takes long on a busy host and must not add up.
   */
  confirm(desired: DesiredDataPlane): Promise<void> {
    this.hasFailed = false;
    this.#drained = [...this.#drained, ...drainedAddresses(this.programmedState, desired)];
    this.programmedState = desired;
    this.#confirmed = this.#confirmed.then(async () => {
      if (desired !== this.programmedState) return;
      const drained = this.#drained;
      this.#drained = [];
      const forgotten = deleteStaleUdpFlows(this.#options.kernel, drained).catch((error: unknown) =>
        this.#options.log.debug(
          { reason: messageOf(error) },
          'conntrack entries of removed endpoints could not be deleted',
        ),
      );
      await Promise.all([forgotten, this.#owner.dnsUpdated(), this.#rules.settled()]);
      this.#announce(desired.revision);
      this.#watchPorts();
    });
    return this.#confirmed;
  }

  /** Only the confirmation waits for routes, so that HAProxy never delays a reconciliation. */
  #announce(revision: string): void {
    const turn = ++this.#turns.last;
    const announce = (): void => {
      if (turn < this.#turns.announced) return;
      this.#turns.announced = turn;
      this.revision = revision;
      this.#owner.onProgrammed(revision);
    };
    const drained = this.#owner.routesDrained?.();
    if (drained === undefined) announce();
    else void drained.then(announce);
  }

  /** Takes a port soon after another program releases it, or the host gets its address. */
  #watchPorts(): void {
    if (!this.#rules.hasClosedPorts || this.#portTimer !== undefined || this.#isStopped) return;
    this.#portTimer = this.#options.clock.after(portRetryMs, async () => {
      const isOneFree = await this.#rules.retryPorts();
      this.#portTimer = undefined;
      if (isOneFree) this.change();
      else this.#watchPorts();
    });
  }
}
