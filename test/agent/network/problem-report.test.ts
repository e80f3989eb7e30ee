import assert from 'node:assert/strict';
import type { Problem } from '../../../agent/network/network-readiness.ts';
import { withDurations } from '../../../agent/network/problem-report.ts';

describe('a failure on a node', () => {
  const failed = (message: string): Problem[] => [{ message, preventsUse: true }];
  const cases: [string, [number, Problem[]][], boolean][] = [
    [
      'does not block tasks at first',
      [
        [0, failed('a')],
        [1_000, failed('a')],
      ],
      false,
    ],
    [
      'blocks tasks when it lasts, also in other words',
      [
        [0, failed('a')],
        [3_000, failed('b')],
      ],
      true,
    ],
    [
      'counts from the start after a success',
      [
        [0, failed('a')],
        [1_000, []],
        [3_000, failed('a')],
      ],
      false,
    ],
    [
      'never blocks tasks when the networks work',
      [
        [0, [{ message: 'a' }]],
        [60_000, [{ message: 'a' }]],
      ],
      false,
    ],
  ];
  for (const [title, runs, blocksTasks] of cases) {
    it(title, () => {
      const [last] = runs.reduce<Problem[]>(
        (before, [atMs, problems]) => withDurations(problems, before, atMs),
        [],
      );
      assert.equal(last?.blocksTasks ?? false, blocksTasks);
    });
  }
});
