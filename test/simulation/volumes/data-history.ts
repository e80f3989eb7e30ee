/**
 * Checks the invariant `current-data`: a container never starts on an empty or outdated copy. Containers write numbers into their volumes, and a
 * volume's history records which numbers a copy must contain.
 */

/** A volume on one engine. */
export interface Copy {
  readonly machine: string;
  /** The writes that the copy contains. A volume that doesn't exist has no writes. */
  readonly writes: readonly number[];
}

/** The period during which one copy of a volume is the current copy. The cluster chooses the first copy, and users choose all later copies. */
export class Period {
  readonly #writes: number[];
  /** The machine that holds the chosen copy. It is needed only until the first write, because the copy may be empty until then. */
  #machine: string | undefined;

  constructor({ machine, writes }: Copy) {
    this.#machine = machine;
    this.#writes = [...writes];
  }

  add(write: number): void {
    this.#writes.push(write);
    this.#machine = undefined;
  }

  /** Returns what is wrong with the copy, as text that completes "the copy …". Returns undefined when the copy has all writes. */
  faultOf({ machine, writes }: Copy): string | undefined {
    if (this.#machine !== undefined && this.#machine !== machine)
      return `is not the chosen one on ${this.#machine}`;
    const lacking = this.#writes.filter((one) => !writes.includes(one)).length;
    return lacking === 0 ? undefined : `lacks ${lacking} of ${this.#writes.length} earlier writes`;
  }
}

export class DataHistory {
  /** The first period is undefined until a task has tied the data to a node. */
  readonly #periods: (Period | undefined)[] = [undefined];
  /** Writes by containers that were scheduled without considering which node has the volume. */
  readonly #unownedWrites = new Set<number>();
  /** The machines on which a user deleted the copy before it had a marker, so that the deletion can't be detected. */
  readonly #emptied = new Set<string>();
  /** The last entry on which the history depends. */
  lastIndex = 0;
  /** Whether the entry at `lastIndex` was lost. The cluster then can't know where the data is. */
  isForgotten = false;

  get isOwned(): boolean {
    return this.#periods.at(-1) !== undefined;
  }

  /** The number of the present period. */
  get period(): number {
    return this.#periods.length - 1;
  }

  /** Records that the user has chosen `copy`, and has given up all writes that the copy lacks. */
  choose(copy: Copy): void {
    this.#periods.push(new Period(copy));
  }

  /** Makes the copy of a running task the volume's current data. */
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
   * Returns the period that applies to a container that starts on `copy`, or describes what is wrong with the copy. A task that was assigned in an
   * earlier period may still use that period's copy, because its node may not know about the user's choice yet.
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

  /** Returns why `copy` can't be the volume's current data, or undefined when it can. */
  faultOf(copy: Copy): string | undefined {
    return this.isForgotten ? undefined : this.#periods.at(-1)?.faultOf(copy);
  }
}
