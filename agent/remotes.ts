/**
 * Chooses the manager to try next. In: the list of managers, their successes and failures, and hints about the leader. Out: one
 * address at a time. Managers with the fewest failures come first. Among those, a weighted random choice spreads the agents over
 * the managers.
 */
import type { Random } from '../proto/runtime/runtime.ts';
import { type KnownManager, managerAt } from './tasks/task-store.ts';

/** Once every manager in the current list has failed this often, managers from earlier lists are tried too. */
const maxFailures = 3;
const maxFormer = 8;

export class Remotes {
  readonly #random: Random;
  #managers: readonly KnownManager[];
  /** Managers from earlier lists. They help a node that was offline while all managers were replaced. */
  #former: readonly KnownManager[] = [];
  /** Address → how often it failed since it last worked. */
  readonly #failures = new Map<string, number>();
  #hint: string | undefined;
  #lastLeader: string | undefined;

  /** `addresses` are the managers' host:port addresses. If the list is empty, nothing is tried until `hint` or `replace` is called. */
  constructor(random: Random, addresses: readonly string[]) {
    this.#random = random;
    this.#managers = [...new Set(addresses)].map(managerAt);
  }

  /** Returns the last list of managers that was received. */
  list(): readonly KnownManager[] {
    return this.#managers;
  }

  /** Returns all candidate addresses in order: the current managers, the last reported leader, then former managers. */
  addresses(): readonly string[] {
    const hinted = this.#lastLeader === undefined ? [] : [this.#lastLeader];
    const ofLists = (managers: readonly KnownManager[]) => managers.map(({ address }) => address);
    return [...new Set([...ofLists(this.#managers), ...hinted, ...ofLists(this.#former)])];
  }

  /** Replaces the list of managers, unless the new list is empty. */
  replace(managers: readonly KnownManager[]): void {
    if (managers.length === 0) return;
    const current = new Set(managers.map(({ address }) => address));
    const former = [...this.#managers, ...this.#former].filter(({ address }) => !current.has(address));
    this.#former = former
      .filter(({ address }, index) => former.findIndex((other) => other.address === address) === index)
      .slice(0, maxFormer);
    this.#managers = managers;
    const known = new Set([...managers, ...this.#former].map(({ address }) => address));
    for (const address of [...this.#failures.keys()]) if (!known.has(address)) this.#failures.delete(address);
  }

  /** Records that `address` was reported as the leader, so that the next attempt uses it. */
  hint(address: string): void {
    this.#hint = address;
    this.#lastLeader = address;
    this.#failures.delete(address);
  }

  failed(address: string): void {
    this.#failures.set(address, (this.#failures.get(address) ?? 0) + 1);
  }

  /** Like `failed`, but tries `successor` next if it is still a manager. The agent then need not ask another manager who the leader is. */
  lostLeader(address: string, successor: string | undefined): void {
    this.failed(address);
    if (this.#managers.some((manager) => manager.address === successor)) this.#hint ??= successor;
  }

  worked(address: string): void {
    this.#failures.delete(address);
  }

  /** Returns the address to try next, or undefined while no address is known. */
  pick(): string | undefined {
    const hint = this.#hint;
    this.#hint = undefined;
    if (hint !== undefined) return hint;
    const failuresOf = ({ address }: KnownManager): number => this.#failures.get(address) ?? 0;
    const isHopeless = this.#managers.every((manager) => failuresOf(manager) >= maxFailures);
    const known = isHopeless ? [...this.#managers, ...this.#former] : this.#managers;
    const least = Math.min(...known.map(failuresOf));
    const candidates = known.filter((manager) => failuresOf(manager) === least);
    const weightOf = ({ weight }: KnownManager): number => Math.max(1, weight);
    let draw = this.#random.float() * candidates.reduce((sum, manager) => sum + weightOf(manager), 0);
    for (const manager of candidates) {
      draw -= weightOf(manager);
      if (draw < 0) return manager.address;
    }
    return candidates.at(-1)?.address;
  }
}
