/** Chooses among the managers of a context. In: the managers. Out: one that belongs to the context's cluster, or an error with the fault of each. */
import { isShoalError, messageOf, ShoalError } from '../../proto/runtime/errors.ts';
import { realClock } from '../runtime.ts';
import { type Manager, requireCluster } from './cluster-checks.ts';
import { type ClusterContext, lastSwitch, rememberSwitch } from './contexts.ts';
import { ConnectionError } from './hosts.ts';

/** The wait for a manager while there are others to try. It leaves time for their election within 10 s. */
const shortWaitMs = 4_000;
/** The wait for the last manager if no other has answered, because the network or a jump host may just be slow. */
const longWaitMs = 30_000;
/** After a longer pause, the manager is checked again: it may have been reinstalled, or have regained its quorum. */
const choiceLifetimeMs = 10_000;

export interface ManagerSwitch {
  readonly from: string;
  readonly to: string;
  /** Why the other managers that were tried can't be used. */
  readonly faults: readonly string[];
}

export interface ManagerChoiceOptions {
  readonly context: ClusterContext;
  readonly managers: readonly Manager[];
  /** The line that errors end with. */
  readonly origin: string;
  /** Set for a command that acts on the node itself: the states of a ping in which that node need not show the cluster's ID. */
  readonly nodeStates: readonly string[] | undefined;
  readonly onSwitch: (change: ManagerSwitch) => void;
}

interface Choice extends Manager {
  /** False if the manager could not show the cluster's ID. */
  readonly isVerified: boolean;
  checkedAtMs: number;
}

export class ManagerChoice {
  readonly #options: ManagerChoiceOptions;
  #choice: Promise<Choice> | undefined;
  #url: string;

  constructor(options: ManagerChoiceOptions) {
    const { context, managers } = options;
    this.#options = options;
    const lastUrl = lastSwitch(context.name)?.url;
    this.#url = (managers.find(({ url }) => url === lastUrl) ?? managers[0]!).url;
  }

  /** The manager that was chosen last. */
  get url(): string {
    return this.#url;
  }

  /** Returns a manager that has just shown the cluster's ID. */
  verified(): Promise<Manager> {
    return this.read(async (manager) => {
      await requireCluster(manager, this.#options.context);
      return manager;
    });
  }

  /** Repeats a read at another manager if the chosen one no longer serves the cluster. */
  async read<T>(work: (manager: Manager) => Promise<T>): Promise<T> {
    const choice = await this.chosen();
    try {
      const result = await work(choice);
      if (choice.isVerified) choice.checkedAtMs = realClock.monotonicMs();
      return result;
    } catch (error) {
      const isUnavailable = isShoalError(error) && error.httpStatus === 503;
      if (!isUnavailable || !choice.isVerified || this.#options.managers.length === 1) throw error;
      const next = await this.chosen();
      if (next.url === choice.url) throw error;
      return work(next);
    }
  }

  /** Parallel requests share one choice. */
  async chosen(): Promise<Choice> {
    const pending = this.#choice;
    const last = pending && (await pending);
    if (last && (this.#options.nodeStates || !isStale(last))) return last;
    if (this.#choice === pending) this.#choice = undefined;
    this.#choice ??= this.#choose().catch((error) => {
      this.#choice = undefined;
      throw error;
    });
    return this.#choice;
  }

  /** Tries the managers in turn, because parallel logins would ask for a password or a hardware key several times. */
  async #choose(): Promise<Choice> {
    const { context, managers, origin, nodeStates } = this.#options;
    const order = managers.toSorted((a, b) => Number(b.url === this.#url) - Number(a.url === this.#url));
    const faults = new Map<Manager, string>();
    let unverified: Manager | undefined;
    let hasAnswer = false;
    for (const manager of order) {
      let state = '';
      try {
        state = await manager.client.ping(manager === order.at(-1) && !hasAnswer ? longWaitMs : shortWaitMs);
        hasAnswer = true;
        await requireCluster(manager, context);
        return await this.#take(manager, faults, { isVerified: true });
      } catch (error) {
        const isRefusal = error instanceof ConnectionError || isShoalError(error, 'failed-precondition');
        // A changed host key may be an attack, which the user must not overlook.
        if (error instanceof ConnectionError && error.hasChangedKey)
          throw new ShoalError('failed-precondition', `${error.message}${origin}`);
        faults.set(manager, isRefusal ? messageOf(error) : `${manager.url}: ${messageOf(error)}`);
        // If no manager has a quorum, one that answers can still say why.
        const states = nodeStates ?? ['active/manager', 'locked'];
        if (!isRefusal && states.includes(state)) unverified ??= manager;
      }
    }
    if (unverified) return this.#take(unverified, faults, { isVerified: false });
    const heading = nodeStates
      ? `this command acts on one node, so it tries only ${this.#url}, which can't show that it belongs to cluster ${context.name}`
      : `no manager of cluster ${context.name} can be used`;
    const lines = [...faults.values()].map((fault) => `\n  ${fault}`).join('');
    throw new ShoalError('unavailable', `${heading}:${lines}${origin}`);
  }

  async #take(
    manager: Manager,
    faults: ReadonlyMap<Manager, string>,
    { isVerified }: Pick<Choice, 'isVerified'>,
  ): Promise<Choice> {
    const { context, onSwitch } = this.#options;
    if (manager.url !== this.#url) {
      const ofOthers = [...faults].filter(([other]) => other !== manager).map(([, fault]) => fault);
      onSwitch({ from: this.#url, to: manager.url, faults: ofOthers });
      this.#url = manager.url;
      await rememberSwitch(context.name, manager.url, realClock.now());
    }
    return { ...manager, isVerified, checkedAtMs: realClock.monotonicMs() };
  }
}

function isStale({ client, isVerified, checkedAtMs }: Choice): boolean {
  return (isVerified && client.hasFailed) || realClock.monotonicMs() - checkedAtMs > choiceLifetimeMs;
}
