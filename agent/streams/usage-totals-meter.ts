/** Measures CPU and memory usage of all tasks of this node, and reports the sum for each service. */

import type { UsageTotal } from '../../proto/generated/shoal/v1/UsageTotal.ts';
import { delay, type Timer } from '../../proto/runtime/runtime.ts';
import type { EngineStats } from '../engine/engine.ts';
import type { TaskSource } from './task-source.ts';

const firstIntervalMs = 1_000;

type Options = Omit<TaskSource, 'log'> & { readonly meter: EngineStats };

interface Reading {
  readonly serviceId: string;
  readonly atMs: number;
  readonly cpuNanos: number;
  readonly memoryBytes: number;
}

export class UsageTotalsMeter {
  readonly #options: Options;
  readonly #report: (services: UsageTotal[]) => void;
  #periodMs = 0;
  #timer: Timer | undefined;
  #isMeasuring = false;
  /** The previous readings by container. */
  #previous = new Map<string, Reading>();

  constructor(options: Options, report: (services: UsageTotal[]) => void) {
    this.#options = options;
    this.#report = report;
  }

  /** A period of 0 stops the measurements. */
  setPeriod(periodMs: number): void {
    if (periodMs === this.#periodMs) return;
    this.#periodMs = periodMs;
    this.#schedule();
  }

  #schedule(): void {
    this.#timer?.cancel();
    if (this.#periodMs === 0 || this.#isMeasuring) return;
    this.#timer = this.#options.clock.after(this.#periodMs, () => void this.#measure());
  }

  async #measure(): Promise<void> {
    this.#isMeasuring = true;
    // CPU usage is the difference of two readings, so new containers are read twice.
    const first = await this.#read((containerId) => !this.#previous.has(containerId));
    if (first.size > 0) await delay(this.#options.clock, firstIntervalMs);
    const before = new Map([...this.#previous, ...first]);
    this.#previous = await this.#read((containerId) => before.has(containerId));
    if (before.size > 0) this.#report(totalsOf(before, this.#previous));
    this.#isMeasuring = false;
    this.#schedule();
  }

  /** Reads one container at a time, to leave the engine free for starting tasks. */
  async #read(isWanted: (containerId: string) => boolean): Promise<Map<string, Reading>> {
    const { meter, clock, tasks } = this.#options;
    const readings = new Map<string, Reading>();
    for (const { task, containerId } of tasks()) {
      if (containerId === undefined || task.desired_state === 'SHUTDOWN' || !isWanted(containerId)) continue;
      // The container may have been removed in the meantime.
      const used = await meter.measure(containerId).catch(() => undefined);
      if (used)
        readings.set(containerId, { ...used, serviceId: task.service_id ?? '', atMs: clock.monotonicMs() });
    }
    return readings;
  }
}

function totalsOf(before: ReadonlyMap<string, Reading>, after: ReadonlyMap<string, Reading>): UsageTotal[] {
  const totals = new Map<string, { id: string; nano_cpus: number; memory_bytes: number }>();
  for (const [containerId, { serviceId: id, atMs, cpuNanos, memoryBytes }] of after) {
    const earlier = before.get(containerId)!;
    const total = totals.get(id) ?? { id, nano_cpus: 0, memory_bytes: 0 };
    total.nano_cpus += Math.round((Math.max(0, cpuNanos - earlier.cpuNanos) * 1000) / (atMs - earlier.atMs));
    total.memory_bytes += Math.round(memoryBytes);
    totals.set(id, total);
  }
  return [...totals.values()];
}
