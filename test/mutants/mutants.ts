/** Lists the planted bugs that the tests must find (see mutant.ts), and contains only data. */
import { elections, members, replicating } from './core-mutants.ts';
import { answers, entries, log } from './log-mutants.ts';
import type { Mutant } from './mutant.ts';
import { recoveries } from './recovery-mutants.ts';

export const mutants: readonly Mutant[] = [
  ...elections,
  ...replicating,
  ...members,
  ...log,
  ...answers,
  ...recoveries,
  ...entries,
];
