/** Defines the options and the interface of a bench: its name, a check that it can run on this machine, and its measuring function. */
import type { Metric } from './report.ts';

export interface BenchOptions {
  /** How many times Shoal is measured; undefined for the bench's default. */
  readonly runs: number | undefined;
  /** Only the `agents` bench uses these options: the sizes of its clusters, and the number of managers in each cluster. */
  readonly nodes: readonly number[] | undefined;
  readonly managers: number | undefined;
  readonly withPeer: boolean;
  readonly progress: (words: string) => void;
}

export interface Bench {
  readonly name: string;
  readonly description: string;
  /** Returns why the bench can't run on this machine; undefined when it can. */
  readonly missing: (withPeer: boolean) => string | undefined;
  /** Makes the same bench of an earlier release the peer, and returns its flags (baseline.ts). */
  readonly baseline?: (options: BenchOptions) => string[];
  readonly run: (options: BenchOptions) => Promise<Metric[]>;
}

// `--tiny` is turned into an environment variable here, because bench sizes are constants that are set before the command line is parsed. Child
// processes inherit the variable.
if (process.argv.includes('--tiny')) process.env.SHOAL_BENCH_TINY = '1';

/** `--tiny` only tests that a bench works: it runs once, as small and short as possible, and checks no limits. */
export const isTiny = process.env.SHOAL_BENCH_TINY === '1';

export function sized<T>(full: T, tiny: T): T {
  return isTiny ? tiny : full;
}
