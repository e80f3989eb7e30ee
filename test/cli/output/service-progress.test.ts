import assert from 'node:assert/strict';
import { formatProgress } from '../../../cli/output/service-progress.ts';
import type { ServiceProgress } from '../../../proto/api/progress.ts';

describe('cli: the progress of a service', () => {
  it('each replica shows a progress bar or its problem, and only a count is shown when there are many', () => {
    const Reason = 'no suitable node';
    const Replicas = [
      { Name: '1/2', State: 'running', IsDone: true },
      { Name: '2/2', State: 'pending', IsDone: false, Reason },
    ];
    const progress = { Done: 1, Total: 2, Reason, Replicas } as unknown as ServiceProgress;
    const lines = formatProgress(progress);
    assert.equal(lines[0], 'overall progress: 1 out of 2 tasks');
    assert.equal(lines[1], `1/2: running   [${'='.repeat(49)}>]`);
    assert.match(lines[2]!, /^2\/2: pending .*no suitable node/);
    assert.deepEqual(formatProgress({ ...progress, Total: 50, Replicas: [] }), [
      'overall progress: 1 out of 50 tasks (no suitable node)',
    ]);
  });
});
