import assert from 'node:assert/strict';
import { WakeQueue } from '../../../manager/leader/wake-queue.ts';

describe('manager/leader/wake-queue', () => {
  it('returns keys in the order of their most recently set wake-up times', () => {
    const times = new WakeQueue();
    for (let at = 0; at < 100; at += 1) times.set(0, `k${at}`, (at * 37) % 101);
    times.set(0, 'k5', 500);
    times.set(0, 'k6', undefined);
    const all = Array.from({ length: 100 }, (_, at) => ({ key: `k${at}`, at: (at * 37) % 101 }));
    const expected = all
      .filter(({ key }) => key !== 'k5' && key !== 'k6')
      .sort((left, right) => left.at - right.at)
      .map(({ key }) => key);
    assert.deepEqual(
      times.takeDue(200).map(({ key }) => key),
      expected,
    );
    assert.equal(times.earliest(), 500);
    assert.deepEqual(times.takeDue(499), []);
    assert.deepEqual(
      times.takeDue(500).map(({ key }) => key),
      ['k5'],
    );
    assert.equal(times.earliest(), undefined);
  });
});
