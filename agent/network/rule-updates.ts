/** Programs rule changes as they arrive, and confirms each revision once the endpoints that it removes get no new connections. */
import pLimit from 'p-limit';
import { messageOf } from '../../proto/runtime/errors.ts';
import type { ClockAndLog, Timer } from '../../proto/runtime/runtime.ts';
import { type DesiredDataPlane, emptyDataPlane } from './desired-state.ts';
import type { Kernel } from './kernel/kernel.ts';
import { deleteStaleUdpFlows } from './nftables/conntrack.ts';
import type { RuleSync } from './nftables/rule-sync.ts';
import { drainedAddresses } from './reconcile-plan.ts';

/** How often to retry a published port that another program uses. No event reports when the port becomes free. Each retry costs one bind call. */
const portRetryMs = 2_000;

type Options = ClockAndLog & { readonly kernel: Kernel };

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
  /** Whether a rule update is queued. That update will use the newest state. */
  #isSyncQueued = false;
  /** Resolves when the last queued change of rules has succeeded or failed. */
  synced: Promise<unknown> = Promise.resolve();
  /** Whether the last queued change of rules failed, and no change has succeeded since. */
  hasFailed = false;
  programmedState: DesiredDataPlane = emptyDataPlane;
  /** Addresses that rules no longer forward to, and whose conntrack entries must still be deleted. */
  #drained: readonly string[] = [];
  /** The revision whose rules are programmed. */
  revision = '';
  readonly #inTurn = pLimit(1);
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
    // Errors are ignored here, because the reconciliation that follows reads the kernel and reports them.
    programmed.then((desired) => this.confirm(desired)).catch(() => {});
    this.synced = programmed.catch(() => {
      this.hasFailed = true;
      this.#owner.onFailure();
    });
  }

  /**
   * To be called when the rules of `desired` are programmed, so that removed endpoints get no new connections. If more states are programmed while a
   * confirmation runs, they are confirmed together. Deleting conntrack entries is slow on a busy host, and the delays must not add up.
   */
  confirm(desired: DesiredDataPlane): Promise<void> {
    this.hasFailed = false;
    this.#drained = [...this.#drained, ...drainedAddresses(this.programmedState, desired)];
    this.programmedState = desired;
    return this.#inTurn(async () => {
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
  }

  /** Only the confirmation to the managers waits for routes to drain, so that HAProxy never delays a reconciliation. */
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

  /** Opens a closed port soon after another program releases it, or after the host gets the port's address. */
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
