import assert from 'node:assert/strict';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { findShutdownReason, parseShutdownReason } from '../../../cli/daemon/service/systemd.ts';

describe('the detected reason for a shutdown', () => {
  it('is a host shutdown when the service manager is stopping the host', () => {
    assert.equal(parseShutdownReason('stopping\n', undefined), 'host');
    assert.equal(parseShutdownReason(undefined, '2 0\n'), 'host');
    assert.equal(parseShutdownReason(undefined, 'N 6\n'), 'host');
  });

  it('is a host shutdown even when the service manager answers slowly', async () => {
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

  it('is a stop of the daemon alone when the host is not shutting down', () => {
    assert.equal(parseShutdownReason('running\n', undefined), 'daemon');
    assert.equal(parseShutdownReason('degraded\n', undefined), 'daemon');
    assert.equal(parseShutdownReason(undefined, 'N 5\n'), 'daemon');
    assert.equal(parseShutdownReason(undefined, 'unknown\n'), 'daemon');
    assert.equal(parseShutdownReason(undefined, undefined), 'daemon');
  });
});
