/**
 * Keeps the latest audit records. They arrive in log entries and are part of the snapshot, so every manager has the same records.
 * They are kept as JSON, which takes less memory than objects and is fast to copy into a snapshot.
 */
import type { AuditRecord } from '../../proto/objects/access.ts';

/** Changes and refusals have separate limits, so that an unauthorized client can't displace the records of changes. */
export const keptAuditRecords = { done: 4_000, refused: 1_000 } as const;
/** Fewer records are kept when their average length exceeds this many characters. */
const charactersPerRecord = 500;

export type AuditMemory = Readonly<Record<keyof typeof keptAuditRecords, readonly string[]>>;

export class AuditLog {
  readonly #done = new BoundedLines(keptAuditRecords.done);
  readonly #refused = new BoundedLines(keptAuditRecords.refused);

  add(records: readonly AuditRecord[]): void {
    for (const record of records)
      (record.Result === 'done' ? this.#done : this.#refused).add(JSON.stringify(record));
  }

  /** Returns the records, oldest first. */
  list(): AuditRecord[] {
    return [...this.#done.lines, ...this.#refused.lines]
      .map((line) => JSON.parse(line) as AuditRecord)
      .sort((one, other) => Number(one.Time > other.Time) - Number(one.Time < other.Time));
  }

  /** Returns the data for a snapshot, or undefined while there are no records. */
  memory(): AuditMemory | undefined {
    const [done, refused] = [this.#done.lines, this.#refused.lines];
    return done.length + refused.length === 0 ? undefined : { done, refused };
  }

  restore(memory: AuditMemory | undefined): void {
    for (const line of memory?.done ?? []) this.#done.add(line);
    for (const line of memory?.refused ?? []) this.#refused.add(line);
  }
}

class BoundedLines {
  readonly lines: string[] = [];
  readonly #limit: number;
  #characters = 0;

  constructor(limit: number) {
    this.#limit = limit;
  }

  add(line: string): void {
    this.lines.push(line);
    this.#characters += line.length;
    while (this.lines.length > this.#limit || this.#characters > this.#limit * charactersPerRecord) {
      this.#characters -= this.lines.shift()!.length;
    }
  }
}
