/** Reads and follows the lines of simulated containers. */
import type { EngineLogLine, LogOptions } from '../engine.ts';

export class SimulatedLogs {
  readonly #listeners = new Set<() => void>();

  async *read(
    lines: readonly EngineLogLine[],
    options: LogOptions,
    signal: AbortSignal,
    isRunning: () => boolean,
  ): AsyncIterable<EngineLogLine> {
    const wanted = (line: EngineLogLine): boolean =>
      options[line.stream] &&
      (options.since === undefined || Date.parse(line.timestamp) >= Number(options.since) * 1000);
    const past = lines.filter(wanted);
    let next = lines.length;
    yield* options.tail === undefined ? past : past.slice(Math.max(0, past.length - options.tail));
    while (options.follow && !signal.aborted) {
      for (; next < lines.length; next += 1) if (wanted(lines[next]!)) yield lines[next]!;
      if (!isRunning()) return;
      await this.#nextLine(signal);
    }
  }

  /** To be called when a container has written a line or has ended. */
  notify(): void {
    for (const listener of [...this.#listeners]) listener();
  }

  #nextLine(signal: AbortSignal): Promise<void> {
    return new Promise((resolve) => {
      const done = (): void => {
        this.#listeners.delete(done);
        signal.removeEventListener('abort', done);
        resolve();
      };
      this.#listeners.add(done);
      signal.addEventListener('abort', done, { once: true });
    });
  }
}
