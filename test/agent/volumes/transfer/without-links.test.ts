import assert from 'node:assert/strict';
import { mkdirSync, mkdtempSync, readdirSync, rmSync, symlinkSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { withoutLinksIn } from '../../../../agent/volumes/transfer/programs.ts';
import { realClock } from '../../../../cli/runtime.ts';
import { runProgram } from '../../../../proto/runtime/run-program.ts';

describe('a program that copies a volume', () => {
  it('can read and make links in the volume, but reaches nothing through them', async function () {
    if (process.getuid?.() !== 0) this.skip();
    const root = mkdtempSync(join(tmpdir(), 'shoal-links-'));
    const [volume, outside] = [join(root, 'the volume'), join(root, 'outside')];
    try {
      for (const directory of [volume, outside]) mkdirSync(directory);
      symlinkSync(outside, join(volume, 'link'));
      const script = 'cd "$0"; readlink link; ln -s link other; touch link/file';
      const options = { clock: realClock, wrapper: withoutLinksIn(volume) };
      const { stdout, stderr } = await runProgram(['sh', '-c', script, volume], options);
      assert.match(stderr, /Too many levels of symbolic links/);
      assert.deepEqual(
        [stdout, readdirSync(volume), readdirSync(outside)],
        [`${outside}\n`, ['link', 'other'], []],
      );
    } finally {
      rmSync(root, { recursive: true });
    }
  });
});
