import assert from 'node:assert/strict';
import fs from 'node:fs';
import { join } from 'node:path';
import { measureDirectory } from '../../../agent/engine/docker/volume-directory.ts';
import { type BackupContext, Journal } from '../../../agent/volumes/backup/journal.ts';
import { completeWithPause, copyWhileRunning } from '../../../agent/volumes/backup/paused-copy.ts';
import { realClock } from '../../../cli/runtime.ts';
import { TestRepository } from '../../proto/backup/test-repository.ts';

describe('the local copy of a volume, with 16 MiB free for 20 MB of data', () => {
  let place: TestRepository;
  before(function () {
    if (process.getuid?.() !== 0) this.skip();
  });
  beforeEach(() => {
    place = new TestRepository();
    return place.mountTarget('mount -t tmpfs -o size=16m small "$0"');
  });
  afterEach(() => place.remove());

  function copyOf(files: number): Promise<number> {
    for (let index = 0; index < files; index += 1)
      fs.writeFileSync(join(place.data, String(index)), Buffer.alloc(20e6 / files, 1));
    const volumes = { measure: () => measureDirectory(place.data) };
    const context = {
      volumes,
      clock: realClock,
      signal: new AbortController().signal,
    };
    const copy = { name: 'db', directory: place.data, staging: place.target };
    return copyWhileRunning(context as unknown as Parameters<typeof copyWhileRunning>[0], copy);
  }

  it('needs 20 % extra space when the data is in ten files', () =>
    assert.rejects(copyOf(10), /volume db needs 25 MB/));

  it('needs twice the space when the data is a single file, because the second pass writes a second copy of the file', () =>
    assert.rejects(copyOf(1), /volume db needs 41 MB/));
});

describe('the last pass of a backup’s copy', () => {
  /** A volume's only writer has exited, and its inspections report `exits` in turn. */
  function contextWith(exits: string[]): BackupContext {
    const writer = { id: 'c1', name: 'db', phase: 'ended', isWriter: true };
    return {
      clock: realClock,
      signal: new AbortController().signal,
      journal: new Journal({ dataDir: '/none', engine: {} } as BackupContext),
      volumes: { containersUsing: async () => [writer] },
      engine: { pauses: {}, inspect: async () => ({ finishedAt: exits.shift() }) },
    } as unknown as BackupContext;
  }

  it('fails if a container in a crash loop has run meanwhile', async () => {
    assert.equal(await completeWithPause(contextWith(['10:00', '10:00']), [], ['data'], 1_000), 0);
    await assert.rejects(
      completeWithPause(contextWith(['10:00', '10:01']), [], ['data'], 1_000),
      /container db started or stopped during the copy/,
    );
  });
});
