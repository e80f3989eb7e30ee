import assert from 'node:assert/strict';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { endOf, findShutdownReason } from '../../../cli/daemon/shutdown-reason.ts';

describe('the reason of a shutdown', () => {
  it('is the host when its service manager stops it', () => {
    assert.equal(endOf('stopping\n', undefined), 'host');
    assert.equal(endOf(undefined, '2 0\n'), 'host');
    assert.equal(endOf(undefined, 'N 6\n'), 'host');
  });

  it('is the host also when its service manager is slow to say so', async () => {
    const folder = mkdtempSync(join(tmpdir(), 'shoal-shutdown-'));
    const { PATH } = process.env;
    for (const [program, output] of Object.entries({ systemctl: 'stopping', runlevel: '5 6' })) {
      writeFileSync(join(folder, program), `#!/bin/sh\nsleep 1.5\necho ${output}\n`, { mode: 0o755 });
    }
    process.env.PATH = `${folder}:${PATH}`;
    try {
      assert.equal(await findShutdownReason(), 'host');
    } finally {
      process.env.PATH = PATH;
      rmSync(folder, { recursive: true });
    }
  });

  it('is the daemon otherwise', () => {
    assert.equal(endOf('running\n', undefined), 'daemon');
    assert.equal(endOf('degraded\n', undefined), 'daemon');
    assert.equal(endOf(undefined, 'N 5\n'), 'daemon');
    assert.equal(endOf(undefined, 'unknown\n'), 'daemon');
    assert.equal(endOf(undefined, undefined), 'daemon');
  });
});
