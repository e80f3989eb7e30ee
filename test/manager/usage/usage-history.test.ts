import assert from 'node:assert/strict';
import { UsageHistory } from '../../../manager/usage/usage-history.ts';

const minute = 60_000;
const total = (id: string, amount: number) => ({ id, nano_cpus: amount, memory_bytes: 10 * amount });

describe('usage: the history', () => {
  it('sums usage by service and by node, and keeps an hour of samples', () => {
    const history = new UsageHistory();
    for (let at = 0; at <= 90; at++) {
      history.report('n1', [total('web', at), total('db', 100)], at * minute, minute);
      history.report('n2', [total('web', 1), total('db', Number.NaN)], at * minute, minute);
      for (const offsetMs of [0, 1_000]) history.record(at * minute + offsetMs, minute);
    }
    const { points, latest } = history.read(['web', 'db'], 90 * minute);
    assert.equal(points?.length, 61);
    assert.deepEqual(points[0], { age_ms: 60 * minute, nano_cpus: 131, memory_bytes: 1310 });
    assert.deepEqual(latest, [total('n1', 190), total('web', 91), total('db', 100), total('n2', 1)]);
  });

  it('forgets a node that no longer reports', () => {
    const history = new UsageHistory();
    history.report('n1', [total('web', 1)], 0, minute);
    const readAt = (minutes: number) => {
      history.record(minutes * minute, minute);
      const { points, latest } = history.read(['web'], minutes * minute);
      return [points?.length, latest?.length];
    };
    assert.deepEqual([1, 3, 62].map(readAt), [
      [1, 2],
      [1, 0],
      [0, 0],
    ]);
  });
});
