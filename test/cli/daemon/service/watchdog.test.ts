/** Runs the watchdog's program against real processes, with a limit of 2 s. */
import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';

const program = fileURLToPath(new URL('../../../../cli/daemon/service/watchdog.pl', import.meta.url));

describe('the watchdog', function () {
  this.timeout(60_000);

  it('kills a silent process that does nothing, but neither a busy one nor one that forbids it', async function () {
    if (process.platform !== 'linux') return this.skip();
    const folder = mkdtempSync(join(tmpdir(), 'shoal-watchdog-'));
    const watch = (name: string, script: string, heartbeat: string, seconds: number) => {
      const watched = spawn('sh', ['-c', script]);
      const marker = join(folder, name);
      const watchdog = spawn('perl', [program, String(watched.pid), String(seconds), marker]);
      watchdog.stdin.write(heartbeat);
      return { watched, watchdog, marker };
    };
    // The hung process has the longest limit, so the others have outlived theirs when it is killed.
    const hung = watch('hung', 'exec sleep 1000', '1', 4);
    const spared = [
      watch('busy', 'while :; do :; done', '1', 2),
      watch('locking', 'exec sleep 1000', '10', 2),
    ];
    try {
      assert.deepEqual(await once(hung.watched, 'exit'), [null, 'SIGKILL']);
      assert.ok(existsSync(hung.marker));
      for (const { watched, watchdog, marker } of spared) {
        assert.deepEqual([watched.signalCode, existsSync(marker)], [null, false]);
        watchdog.stdin.end();
        assert.deepEqual(await once(watchdog, 'exit'), [0, null]);
      }
    } finally {
      for (const { watched } of [hung, ...spared]) watched.kill('SIGKILL');
      rmSync(folder, { recursive: true });
    }
  });
});
