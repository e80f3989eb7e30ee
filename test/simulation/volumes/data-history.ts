/**
 * The invariant `current-data`: a container never starts on an empty or outdated copy. Containers write numbers into
 * the volumes of their engines, and the history of a volume says which numbers a copy must contain.
 */

/** A volume on one engine. */
export interface Copy {
  readonly machine: string;
  /** Its contents; a volume that doesn't exist has none. */
  readonly writes: readonly number[];
}

/** The time from one choice of a copy to the next. Only the first choice is the cluster's. */
export class Period {
  readonly #writes: number[];
  /** Identifies the copy until something is written to it, because it may be empty. */
  #machine: string | undefined;

  constructor({ machine, writes }: Copy) {
    this.#machine = machine;
    this.#writes = [...writes];
  }

  add(write: number): void {
    this.#writes.push(write);
    this.#machine = undefined;
  }

  /** Completes "the copy …"; undefined when the copy has all writes. */
  faultOf({ machine, writes }: Copy): string | undefined {
    if (this.#machine !== undefined && this.#machine !== machine)
      return `is not the chosen one on ${this.#machine}`;
    const lacking = this.#writes.filter((one) => !writes.includes(one)).length;
    return lacking === 0 ? undefined : `lacks ${lacking} of ${this.#writes.length} earlier writes`;
  }
}

export class DataHistory {
  /** The first is undefined until a task has tied the data to a node. */
  readonly #periods: (Period | undefined)[] = [undefined];
  /** What containers wrote that were placed without regard to the volume. */
  readonly #unownedWrites = new Set<number>();
  /** The machines whose copy a user has deleted while no marker could show that. */
  readonly #emptied = new Set<string>();
  /** The last entry on which the history depends. */
  lastIndex = 0;
  /** Set when that entry was lost. The cluster can't know where the data is then. */
  isForgotten = false;

  get isOwned(): boolean {
    return this.#periods.at(-1) !== undefined;
  }

  /** The number of the present period. */
  get period(): number {
    return this.#periods.length - 1;
  }

  /** The user has chosen a copy, and has given up all writes that it lacks. */
  choose(copy: Copy): void {
    this.#periods.push(new Period(copy));
  }

  /** The copy of a running task becomes the data. */
  adopt(copy: Copy): void {
    this.#periods[0] = new Period(copy);
  }

  deleteUnowned(machine: string): void {
    if (!this.isOwned) this.#emptied.add(machine);
  }

  addUnowned(write: number): void {
    this.#unownedWrites.add(write);
  }

  /**
   * The period that a container continues when it starts on `copy`, or what is wrong with the copy. A task that got
   * its node in an earlier period may still use that period's copy: its node may not have heard of the user's choice.
   */
  start(copy: Copy, since: number, all: readonly Copy[]): Period | string {
    const fitting = this.#periods.slice(since).findLast((one) => one && !one.faultOf(copy));
    if (fitting) return fitting;
    if (this.#periods[since]) return this.faultOf(copy)!;
    const hasData = ({ writes }: Copy): boolean => writes.some((one) => this.#unownedWrites.has(one));
    const other = hasData(copy) || this.#emptied.has(copy.machine) ? undefined : all.find(hasData);
    if (other) return `is empty, while ${other.machine} has data`;
    this.adopt(copy);
    return this.#periods[0]!;
  }

  /** What is wrong with `copy` as the present data; undefined when nothing is. */
  faultOf(copy: Copy): string | undefined {
    return this.isForgotten ? undefined : this.#periods.at(-1)?.faultOf(copy);
  }
}
