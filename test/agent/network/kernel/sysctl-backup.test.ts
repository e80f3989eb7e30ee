import assert from 'node:assert/strict';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { SysctlBackup } from '../../../../agent/network/kernel/sysctl-backup.ts';
import { silentLog } from '../../../../proto/runtime/runtime.ts';

describe('the saved settings of the host', () => {
  it('are saved again when their file is empty, and the log names the file', async () => {
    const folder = mkdtempSync(join(tmpdir(), 'shoal-sysctl-'));
    const warnings: string[] = [];
    const log = { ...silentLog, warn: (_fields: unknown, message: string) => void warnings.push(message) };
    try {
      writeFileSync(join(folder, 'settings-before.json'), '');
      const backup = new SysctlBackup(folder, log);
      await backup.load();
      await backup.save(['net/ipv4/ip_forward'], async ([path]) => new Map([[path!, '0']]));
      const restarted = new SysctlBackup(folder, log);
      await restarted.load();
      assert.deepEqual([...restarted.values], [['net/ipv4/ip_forward', '0']]);
      assert.equal(warnings.length, 1);
      assert.match(warnings[0]!, /settings-before\.json is damaged/);
    } finally {
      rmSync(folder, { recursive: true });
    }
  });
});
