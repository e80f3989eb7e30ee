/** Plays many sequences, some at a time, and describes those that fail. */
import type { Comparison, Failure, Version } from './comparison.ts';
import { sequenceOf } from './generator.ts';
import { serviceText, stepText } from './sequence.ts';
import { shrink } from './shrink.ts';

export interface Trial {
  readonly seed: number;
  readonly version: Version;
}

export interface Result extends Trial {
  readonly failure: Failure | undefined;
  readonly reasons: readonly string[];
}

/** Much of a sequence's time is spent waiting, but more than this many overload a machine with two cores. */
export const defaultWorkers = 3;

export async function playAll(
  comparison: Comparison,
  trials: IterableIterator<Trial>,
  report: (result: Result) => void | Promise<void>,
  workers = defaultWorkers,
): Promise<void> {
  const work = async () => {
    for (const trial of trials) {
      const { failure, reasons } = await comparison.play(sequenceOf(trial.seed), trial.version);
      await report({ ...trial, failure, reasons });
    }
  };
  await Promise.all(Array.from({ length: workers }, work));
}

/** Returns the smallest failure that was found with a difference in the same aspect. */
export async function shrunk(comparison: Comparison, first: Failure, version: Version): Promise<Failure> {
  let best = first;
  await shrink(first.sequence, async (candidate) => {
    const { failure } = await comparison.play(candidate, version);
    if (!failure || failure.differences[0]!.aspect !== first.differences[0]!.aspect) return undefined;
    best = failure;
    return failure.sequence;
  });
  return best;
}

export function failureText({ seed, version }: Trial, { sequence, differences, output }: Failure): string {
  return [
    `Shoal differs from Compose ${version}. To repeat: npm run compare-compose -- --seed ${seed} --compose ${version}`,
    ...differences.flatMap(({ aspect, compose, shoal }) => [
      ...compose.map((entry) => `  ${aspect}, only Compose: ${entry}`),
      ...shoal.map((entry) => `  ${aspect}, only Shoal:   ${entry}`),
    ]),
    ...sequence.services.map((service) => `  ${serviceText(service)}`),
    ...sequence.steps.map((step) => `    ${stepText(step)}`),
    output,
  ].join('\n');
}
