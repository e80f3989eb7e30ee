/** Random numbers from a seed: the same seed gives the same numbers on every machine. */
import { randomInt } from 'node:crypto';
import type { Random } from '../../../proto/runtime/runtime.ts';

export interface SeededRandom extends Random {
  /** An integer in [0, bound). */
  integer(bound: number): number;
}

/** A Random whose numbers depend only on `seed` (sfc32). Never use it for keys outside of tests. */
export function seededRandom(seed: number): SeededRandom {
  let a = seed | 0;
  let b = Math.imul(seed, 0x9e3779b9) | 0;
  let c = 0x243f6a88;
  let counter = 1;
  const next = (): number => {
    const sum = (((a + b) | 0) + counter) | 0;
    counter = (counter + 1) | 0;
    a = b ^ (b >>> 9);
    b = (c + (c << 3)) | 0;
    c = ((c << 21) | (c >>> 11)) + sum;
    c |= 0;
    return sum >>> 0;
  };
  for (let round = 0; round < 12; round += 1) next();
  return {
    bytes: (count) => Uint8Array.from({ length: count }, () => next() & 0xff),
    float: () => next() / 2 ** 32,
    integer: (bound) => Math.floor((next() / 2 ** 32) * bound),
  };
}

/** Returns a random seed, for runs that should cover new cases. */
export function randomSeed(): number {
  return randomInt(1, 2 ** 30);
}
