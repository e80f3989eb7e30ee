import assert from 'node:assert/strict';
import { dockerTaskStatus } from '../../../manager/dispatcher/messages/task-messages.ts';
import { mayHaveStarted } from '../../../manager/model/volumes/last-use.ts';
import { VolumeWorld } from './volume-world.ts';

describe('a failed task', () => {
  for (const [title, report, expected] of [
    ['has not started when its agent sets the flag', { err: 'other words', is_start_failure: true }, false],
    [
      'has not started when an agent without the flag says so',
      { err: 'starting container failed: x' },
      false,
    ],
    ['may have started after any other error', { err: 'task: non-zero exit (1)' }, true],
  ] as const) {
    it(title, () => {
      const [task] = new VolumeWorld().add('db', []).settle().schedule().active('db');
      const Status = dockerTaskStatus({ state: 'FAILED', ...report }, 0);
      assert.equal(mayHaveStarted({ ...task!, Status }), expected);
    });
  }
});
