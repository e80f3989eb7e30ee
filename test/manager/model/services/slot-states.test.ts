import assert from 'node:assert/strict';
import { lackingSince, type SlotState } from '../../../../manager/model/services/slot-states.ts';
import { makeTask } from '../../orchestrator/world/objects.ts';

/** Returns a slot that was empty from `fromMs` until `untilMs`, or that is still empty without `untilMs`. */
function gap(fromMs: number, untilMs?: number): SlotState {
  const isFilled = untilMs !== undefined;
  const task = makeTask('t1', 'web', { Private: isFilled ? { RunningSince: untilMs } : {} });
  return { isFilled, task, tasks: [], isFinished: false, failures: undefined, emptySinceMs: fromMs };
}

describe('manager/model/services/slot-states: the time at which a service began to lack replicas', () => {
  for (const [what, slots, expected] of [
    ['no time without slots', [], undefined],
    ['no time when all slots are filled', [gap(10, 20), gap(15, 30)], undefined],
    ['the start of the oldest gap when several slots are empty', [gap(30), gap(10)], 10],
    ['the start of a closed gap that overlaps an open gap', [gap(30), gap(10, 40)], 10],
    ['the start of a gap that closed when the next gap began', [gap(30), gap(10, 30)], 10],
    ['the start of a chain of overlapping gaps', [gap(10, 25), gap(40), gap(20, 45)], 10],
    ['the start of the open gap when all slots were filled before it', [gap(30), gap(10, 29)], 30],
    ['the start of the open gap when a later gap has closed', [gap(30), gap(35, 40)], 30],
  ] as const) {
    it(`gives ${what}, in any order of the slots`, () => {
      assert.equal(lackingSince(slots), expected);
      assert.equal(lackingSince(slots.toReversed()), expected);
    });
  }
});
