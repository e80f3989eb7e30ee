/** What every bench has: a name, a check whether it can run on this machine, and a function that measures. */
import type { Metric } from './report.ts';

export interface BenchOptions {
  /** The number of runs of ours; undefined for the bench's default. */
  readonly runs: number | undefined;
  /** For `agents`: the sizes of its clusters, and the managers of each. */
  readonly nodes: readonly number[] | undefined;
  readonly managers: number | undefined;
  readonly withPeer: boolean;
  readonly progress: (words: string) => void;
}

export interface Bench {
  readonly name: string;
  readonly description: string;
  /** Returns why the bench can't run on this machine; undefined when it can. */
  readonly missing: () => string | undefined;
  readonly run: (options: BenchOptions) => Promise<Metric[]>;
}

/** SHOAL_BENCH_TINY=1 only tests that a bench works: it runs once, as small and short as possible, and judges no limit. */
export const isTiny = process.env.SHOAL_BENCH_TINY === '1';

export function sized<T>(full: T, tiny: T): T {
  return isTiny ? tiny : full;
}
