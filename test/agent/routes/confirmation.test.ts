import assert from 'node:assert/strict';
import { emptyDataPlane } from '../../../agent/network/desired-state.ts';
import { Kernel } from '../../../agent/network/kernel/kernel.ts';
import type { RuleSync } from '../../../agent/network/nftables/rule-sync.ts';
import { RuleUpdates } from '../../../agent/network/rule-updates.ts';
import { realClock } from '../../../cli/runtime.ts';
import { silentLog } from '../../../proto/runtime/runtime.ts';

describe('a node’s confirmation of a revision with routes', () => {
  it('waits for HAProxy without delaying the reconciliation, and never returns to an older revision', async () => {
    const confirmed: string[] = [];
    let drained: Promise<void> | undefined;
    const options = { kernel: new Kernel(), clock: realClock, log: silentLog };
    const updates = new RuleUpdates(options, { settled: async () => {} } as RuleSync, {
      desired: () => emptyDataPlane,
      dnsUpdated: async () => {},
      routesDrained: () => drained,
      onProgrammed: (revision) => confirmed.push(revision),
      onFailure: () => {},
    });
    const finishers: (() => Promise<void> | undefined)[] = [];
    for (const revision of ['1', '2', '3']) {
      const promise: Promise<void> = new Promise((resolve) => {
        finishers.push(() => {
          resolve();
          return promise;
        });
      });
      drained = promise;
      await updates.confirm({ ...emptyDataPlane, revision });
    }
    assert.deepEqual([confirmed.length, updates.revision], [0, '']);
    for (const index of [0, 2, 1]) await finishers[index]!();
    assert.deepEqual([confirmed, updates.revision], [['1', '3'], '3']);
  });
});
