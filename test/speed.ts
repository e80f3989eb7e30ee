/** Limits of speed inside tests. Only `npm test -- --speed` judges them, because in CI a time shows the machine's load as much as the code. */
import assert from 'node:assert/strict';

/** The calling test file needs `hasSpeedLimits` in `workers/test-files.ts`. */
export function speedLimit(what: string, tookMs: number, limitMs: number): void {
  if (!process.env.SHOAL_JUDGE_SPEED) return;
  assert.ok(
    tookMs <= limitMs,
    `${what} took ${Math.round(tookMs)} ms, and the limit is ${Math.round(limitMs)} ms`,
  );
}
