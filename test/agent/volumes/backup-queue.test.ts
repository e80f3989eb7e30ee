import assert from 'node:assert/strict';
import { setImmediate } from 'node:timers/promises';
import { BackupQueue, backupHandlers } from '../../../agent/volumes/backup/backup.ts';
import { Journal } from '../../../agent/volumes/backup/journal.ts';
import type { VolumeContext } from '../../../agent/volumes/handler-types.ts';
import { realClock } from '../../../cli/runtime.ts';
import type { Clock } from '../../../proto/runtime/runtime.ts';
import type { BackupRequest } from '../../../proto/volumes/backup-requests.ts';

describe('a backup whose directory is on a hung file share', () => {
  const never = () => new Promise<never>(() => {});
  let timers: Set<() => void>;
  const clock: Clock = {
    ...realClock,
    after(_ms, action) {
      timers.add(action);
      return { cancel: () => timers.delete(action) };
    },
  };
  const passTime = () => {
    for (const action of [...timers]) action();
  };
  beforeEach(() => {
    timers = new Set();
  });

  it('fails before it is queued, and does not delay the backup of another volume', async () => {
    const volumes = { inspect: async (name: string) => (name === 'hung' ? never() : undefined) };
    const context = { volumes, clock, engine: {}, dataDir: '/none' } as unknown as VolumeContext;
    const { backup } = backupHandlers(context, new Journal(context));
    const call = { signal: new AbortController().signal, progress() {} };
    const save = (name: string) =>
      backup({ run: name, volumes: [{ name }] } as unknown as BackupRequest, call);
    const hung = save('hung');
    await assert.rejects(save('other'), /volume other is missing/);
    passTime();
    await assert.rejects(hung, /the directory of volume hung did not answer within 45 s/);
  });

  it('delays the next backup only for a limited time when the share hangs during the backup', async () => {
    const queue = new BackupQueue(clock);
    let hasStarted = false;
    void queue.run(never);
    const next = queue.run(async () => (hasStarted = true));
    await setImmediate();
    assert.equal(hasStarted, false);
    passTime();
    assert.equal(await next, true);
  });
});
