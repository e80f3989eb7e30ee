import assert from 'node:assert/strict';
import { parseCounters } from '../../../agent/network/nftables/kernel-counters.ts';
import { ProgrammingLatency } from '../../../agent/network/programming-latency.ts';
import { VirtualClock } from '../../simulation/effects/clock.ts';

describe('a data plane’s latency', () => {
  function begin() {
    const clock = new VirtualClock();
    const took: number[] = [];
    return { clock, took, pace: new ProgrammingLatency(clock, (ms) => took.push(ms)) };
  }

  it('is measured from the arrival of each update, and for the oldest pending update', async () => {
    const { clock, took, pace } = begin();
    assert.equal(pace.lagMs(), 0);
    pace.received('9', true);
    await clock.run(10);
    pace.received('10', false);
    await clock.run(5);
    assert.equal(pace.lagMs(), 15);
    pace.programmed('9');
    assert.deepEqual([took, pace.lagMs()], [[15], 5]);
    pace.received('11', false);
    await clock.run(1);
    pace.programmed('11');
    assert.deepEqual([took, pace.lagMs()], [[15, 6, 1], 0]);
    pace.programmed('11');
    assert.equal(took.length, 3);
  });

  it('is reset by a complete update, even if the managers’ revisions are lower', async () => {
    const { clock, took, pace } = begin();
    pace.received('500', false);
    await clock.run(10);
    pace.received('20', true);
    await clock.run(1);
    pace.programmed('20');
    assert.deepEqual([took, pace.lagMs()], [[1], 0]);
  });
});

describe('the kernel’s counters', () => {
  it('are read by name from a listing that also has other objects', () => {
    const listing = `{"nftables": [{"metainfo": {"version": "1.0.6"}}, {"counter": {"family": "inet", "name": "strangers",
      "table": "shoal", "handle": 1, "packets": 7, "bytes": 900}}, {"counter": {"name": "refused", "packets": 2}}]}`;
    assert.deepEqual(
      [...parseCounters(listing)],
      [
        ['strangers', 7],
        ['refused', 2],
      ],
    );
    assert.deepEqual([...parseCounters('')], []);
  });
});
