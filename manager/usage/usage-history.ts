/**
 * Keeps the CPU and memory usage of each service and node for the last hour, from the totals that nodes report. Pure; times are
 * monotonic. Each report adjusts running sums, so no step gets slower with more tasks.
 */
import type { UsageHistoryResponse } from '../../proto/generated/shoal/v1/UsageHistoryResponse.ts';
import type { UsageTotal } from '../../proto/generated/shoal/v1/UsageTotal.ts';

const keptMs = 3_600_000;
/** A report stays valid for two periods plus this time, because the period may grow after the report. */
const lateReportMs = 60_000;

interface Series {
  /** The current sums, and the number of reported totals that they include. */
  nanoCpus: number;
  memoryBytes: number;
  parts: number;
  /** Time, CPU and memory of all points, interleaved in one flat array to avoid an object per point. */
  readonly points: number[];
}

export class UsageHistory {
  readonly #reports = new Map<
    string,
    { readonly services: readonly UsageTotal[]; readonly untilMs: number }
  >();
  /** The series, keyed by the id of a service or node. */
  readonly #series = new Map<string, Series>();
  #recordedAtMs = Number.NEGATIVE_INFINITY;

  /** Replaces the node's previous report. */
  report(nodeId: string, services: readonly UsageTotal[], nowMs: number, periodMs: number): void {
    this.#count(nodeId, -1);
    this.#reports.set(nodeId, { services, untilMs: nowMs + 2 * periodMs + lateReportMs });
    this.#count(nodeId, 1);
    // Delay the first point until all nodes have had time to report.
    if (this.#recordedAtMs === Number.NEGATIVE_INFINITY) this.#recordedAtMs = nowMs;
  }

  /** Adds a point to each series and drops old points, at most once per period. */
  record(nowMs: number, periodMs: number): void {
    if (this.#series.size === 0 || nowMs - this.#recordedAtMs < periodMs) return;
    this.#recordedAtMs = nowMs;
    for (const [nodeId, { untilMs }] of this.#reports) {
      if (untilMs > nowMs) continue;
      this.#count(nodeId, -1);
      this.#reports.delete(nodeId);
    }
    for (const [id, { nanoCpus, memoryBytes, parts, points }] of this.#series) {
      if (parts > 0) points.push(nowMs, nanoCpus, memoryBytes);
      while (points.length > 0 && points[0]! < nowMs - keptMs) points.splice(0, 3);
      if (points.length === 0) this.#series.delete(id);
    }
  }

  /** Returns the sum of the series of `ids`, and the current values of all series. */
  read(ids: readonly string[], nowMs: number): UsageHistoryResponse {
    const sums = new Map<number, { age_ms: number; nano_cpus: number; memory_bytes: number }>();
    for (const id of ids) {
      const points = this.#series.get(id)?.points ?? [];
      for (let at = 0; at < points.length; at += 3) {
        const age_ms = Math.round(nowMs - points[at]!);
        const sum = sums.get(age_ms) ?? { age_ms, nano_cpus: 0, memory_bytes: 0 };
        sum.nano_cpus += points[at + 1]!;
        sum.memory_bytes += points[at + 2]!;
        sums.set(age_ms, sum);
      }
    }
    return {
      points: [...sums.values()].sort((a, b) => b.age_ms - a.age_ms),
      latest: [...this.#series]
        .filter(([, { parts }]) => parts > 0)
        .map(([id, { nanoCpus, memoryBytes }]) => ({ id, nano_cpus: nanoCpus, memory_bytes: memoryBytes })),
    };
  }

  /** Adds the node's report to the sums, or subtracts it. */
  #count(nodeId: string, sign: 1 | -1): void {
    for (const total of this.#reports.get(nodeId)?.services ?? []) {
      for (const id of [nodeId, total.id ?? '']) {
        const series = this.#series.get(id) ?? { nanoCpus: 0, memoryBytes: 0, parts: 0, points: [] };
        series.nanoCpus += sign * amountOf(total.nano_cpus);
        series.memoryBytes += sign * amountOf(total.memory_bytes);
        series.parts += sign;
        this.#series.set(id, series);
      }
    }
  }
}

/** Amounts are whole numbers, because only those can be subtracted from a sum without rounding errors. */
function amountOf(value: unknown): number {
  return Number.isSafeInteger(value) ? Math.max(0, value as number) : 0;
}
