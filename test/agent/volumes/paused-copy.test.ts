import assert from 'node:assert/strict';
import type { BackupContext } from '../../../agent/volumes/backup/journal.ts';
import { completeWithPause } from '../../../agent/volumes/backup/paused-copy.ts';

/** A volume's only writer has exited, and its inspections report `exits` in turn. */
function contextWith(exits: string[]): BackupContext {
  const writer = { id: 'c1', name: 'db', phase: 'ended', isWriter: true };
  return {
    clock: { monotonicMs: () => 0 },
    volumes: { containersUsing: async () => [writer] },
    engine: { pauses: {}, inspect: async () => ({ finishedAt: exits.shift() }) },
  } as unknown as BackupContext;
}

describe('the last pass of a backup’s copy', () => {
  it('fails if a container in a crash loop has run meanwhile', async () => {
    assert.equal(await completeWithPause(contextWith(['10:00', '10:00']), [], ['data'], 1_000), 0);
    await assert.rejects(
      completeWithPause(contextWith(['10:00', '10:01']), [], ['data'], 1_000),
      /container db started or stopped during the copy/,
    );
  });
});
