/** Assertions against lost or wrong data, two writers and a breach of rights. Neither `waitFor` nor the runner tries again after one of them has failed. */
import assert from 'node:assert/strict';

export class SafetyViolation extends Error {
  override readonly name = 'SafetyViolation';
}

/** Also finds a violation that a test has wrapped in another error to add evidence. */
export function isSafetyViolation(error: unknown): boolean {
  return error instanceof SafetyViolation || (error instanceof Error && isSafetyViolation(error.cause));
}

function marked<Args extends unknown[]>(assertion: (...args: Args) => void): (...args: Args) => void {
  return function check(...args) {
    try {
      assertion(...args);
    } catch (cause) {
      const violation = new SafetyViolation((cause as Error).message, { cause });
      Error.captureStackTrace(violation, check);
      throw violation;
    }
  };
}

type Comparison = [actual: unknown, expected: unknown, message?: string];
type Search = [text: string, pattern: RegExp, message?: string];

export const safety = {
  ok: marked((value: unknown, message?: string) => assert.equal(Boolean(value), true, message)),
  equal: marked<Comparison>(assert.equal),
  deepEqual: marked<Comparison>(assert.deepEqual),
  match: marked<Search>(assert.match),
  doesNotMatch: marked<Search>(assert.doesNotMatch),
  /** Only success is a violation. An attempt that fails with another error, such as a timeout, has gained nothing. */
  async rejects(attempt: Promise<unknown>, expected: RegExp | object, message?: string): Promise<void> {
    const [{ status }] = await Promise.allSettled([attempt]);
    if (status === 'fulfilled') throw new SafetyViolation(message ?? 'a forbidden action has succeeded');
    await assert.rejects(attempt, expected, message);
  },
};
