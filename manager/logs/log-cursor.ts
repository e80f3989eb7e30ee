/**
 * Tracks a position in logs, so that a reader can continue through another leader and a node can continue after a reconnection.
 * Pure. Lines of one stream of one task are sorted by time; lines of different tasks are not.
 */

/** The fields that identify a line. */
type LineMark = Pick<LogEntry, 'taskId' | 'stream' | 'timestamp'>;

interface Mark {
  /** Time of the last line, RFC 3339 with nanoseconds, so that it can be compared as text. */
  readonly last: string;
  /** The number of lines with exactly this time. */
  readonly count: number;
}

/** A resumed read starts this much earlier, because nodes' clocks differ and the loss of a leader is noticed late. */
const resumeMarginMs = 60_000;
/** A reader with `follow` is assumed to have all past lines after it was idle for `quietMs`, or `maximumCatchUpMs` after its start. */
const quietMs = 3_000;
const maximumCatchUpMs = 60_000;

export class LogCursor {
  readonly #marks = new Map<string, Mark>();
  /** Each stream's position when the current subscription began. An entry is removed once the stream has passed that position. */
  #resumedFrom = new Map<string, { last: string; left: number }>();
  readonly #startedMs: number;
  #idleSinceMs: number | undefined;
  #caughtUpMs: number | undefined;
  #hasPastLines = false;
  readonly #startedText: string;
  #isResumed = false;
  #lastStream = { taskId: '', stream: '', key: '' };

  constructor(nowMs: number) {
    this.#startedMs = nowMs;
    this.#startedText = new Date(nowMs).toISOString();
  }

  /** Call this when the reader has received all lines that were sent. */
  onIdle(nowMs: number): void {
    this.#caughtUpMs = nowMs;
    this.#idleSinceMs ??= nowMs;
    if (nowMs - this.#idleSinceMs >= quietMs || nowMs - this.#startedMs >= maximumCatchUpMs)
      this.#hasPastLines = true;
  }

  /**
   * Returns whether `line` is new to the reader. `skipsPast` means that the reader asked only for the last lines. In that case, a stream that has
   * delivered nothing yet skips the lines from before the reader started.
   */
  take(line: LineMark, skipsPast: boolean): boolean {
    this.#idleSinceMs = undefined;
    const key = this.#keyOf(line);
    const resumePoint = this.#resumedFrom.get(key);
    if (resumePoint) {
      if (line.timestamp < resumePoint.last) return false;
      if (line.timestamp === resumePoint.last && resumePoint.left > 0) {
        resumePoint.left--;
        return false;
      }
      if (line.timestamp > resumePoint.last) this.#resumedFrom.delete(key);
    } else if (skipsPast && this.#isResumed && !this.#marks.has(key) && line.timestamp < this.#startedText) {
      return false;
    }
    const mark = this.#marks.get(key);
    const count = mark?.last === line.timestamp ? mark.count + 1 : 1;
    this.#marks.set(key, { last: line.timestamp, count });
    return true;
  }

  /** Most lines are from the stream of the line before them, and hashing a new key would take longer than the rest of `take`. */
  #keyOf({ taskId, stream }: LineMark): string {
    if (taskId !== this.#lastStream.taskId || stream !== this.#lastStream.stream)
      this.#lastStream = { taskId, stream, key: `${taskId}/${stream}` };
    return this.#lastStream.key;
  }

  /**
   * Prepares to resubscribe after an interruption. Returns the start time (ms since the epoch) for the new subscription, or undefined when everything
   * must be requested again.
   */
  resume(): number | undefined {
    this.#isResumed = true;
    this.#idleSinceMs = undefined;
    this.#resumedFrom = new Map(
      [...this.#marks].map(([key, { last, count }]) => [key, { last, left: count }]),
    );
    if (!this.#hasPastLines || this.#caughtUpMs === undefined) return undefined;
    return this.#caughtUpMs - resumeMarginMs;
  }
}

/** One log line with its origin. */
export interface LogEntry {
  readonly kind: 'line';
  readonly stream: 'stdout' | 'stderr';
  /** RFC 3339, to the nanosecond. */
  readonly timestamp: string;
  readonly nodeId: string;
  readonly serviceId: string;
  readonly taskId: string;
  /** Attributes that the log driver adds to each line. */
  readonly attributes: Readonly<Record<string, string>>;
  readonly data: Uint8Array;
}
