/** Measures for how long a process's event loop is blocked. */
import { closeSync, openSync, readSync } from 'node:fs';

export interface LoopMeasurement {
  readonly ms: number;
  /** The longest delay of a timer, including time in which other processes had the CPU. */
  readonly stallMs: number;
  /**
   * The most CPU time that the event loop's thread used between two readings (usually one loop turn). On an otherwise idle machine this equals the
   * stall.
   */
  readonly turnProcessorMs: number;
  /** The longest time that the thread was blocked (neither running nor runnable) between two readings, most likely on a disk. */
  readonly turnBlockedMs: number;
  /** CPU time of the whole process. */
  readonly processorMs: number;
}

const readEveryMs = 1;

interface ThreadTimes {
  readonly atMs: number;
  readonly ranMs: number;
  readonly queuedMs: number;
}

/**
 * Measures this process's event loop from construction to end(). A timer fires each millisecond. It allocates no buffers, because they would count as
 * external memory and make V8 mark a large heap repeatedly. monitorEventLoopDelay of node:perf_hooks is not used, because it misses a stall in its first
 * turn.
 */
export class StallMonitor {
  readonly #beginMs = performance.now();
  readonly #begin = process.cpuUsage();
  readonly #statistics = openSync('/proc/thread-self/schedstat', 'r');
  readonly #text = Buffer.alloc(64);
  #turnBegin = this.#thread();
  #stallMs = 0;
  #turnProcessorMs = 0;
  #turnBlockedMs = 0;
  #isOver = false;

  constructor() {
    this.#readSoon();
  }

  async end(): Promise<LoopMeasurement> {
    const ms = performance.now() - this.#beginMs;
    const processorMs = millisecondsOf(process.cpuUsage(this.#begin));
    // Waits briefly, so that a stall that has just begun is counted.
    await new Promise((resolve) => setTimeout(resolve, 10));
    this.#isOver = true;
    closeSync(this.#statistics);
    return {
      ms,
      stallMs: this.#stallMs,
      turnProcessorMs: this.#turnProcessorMs,
      turnBlockedMs: this.#turnBlockedMs,
      processorMs,
    };
  }

  #readSoon(): void {
    setTimeout(() => this.#read(), readEveryMs);
  }

  #read(): void {
    if (this.#isOver) return;
    const now = this.#thread();
    const ran = now.ranMs - this.#turnBegin.ranMs;
    const blocked = now.atMs - this.#turnBegin.atMs - ran - (now.queuedMs - this.#turnBegin.queuedMs);
    this.#turnProcessorMs = Math.max(this.#turnProcessorMs, ran);
    this.#turnBlockedMs = Math.max(this.#turnBlockedMs, blocked);
    this.#stallMs = Math.max(this.#stallMs, now.atMs - this.#turnBegin.atMs - readEveryMs);
    this.#turnBegin = now;
    this.#readSoon();
  }

  /** Returns how long the event loop's thread has run, and how long it has waited for a CPU. The file has both in nanoseconds. */
  #thread(): ThreadTimes {
    const bytes = readSync(this.#statistics, this.#text, 0, this.#text.length, 0);
    const [ran = 0, queued = 0] = this.#text.toString('latin1', 0, bytes).split(' ').map(Number);
    return { atMs: performance.now(), ranMs: ran / 1e6, queuedMs: queued / 1e6 };
  }
}

function millisecondsOf({ user, system }: NodeJS.CpuUsage): number {
  return (user + system) / 1000;
}
