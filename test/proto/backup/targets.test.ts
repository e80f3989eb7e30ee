/** Tests the restic adapter with targets that are locked, read-only or hung. */
import assert from 'node:assert/strict';
import fs from 'node:fs';
import { join } from 'node:path';
import { realClock } from '../../../cli/runtime.ts';
import { ResticProgram } from '../../../proto/backup/restic-program.ts';
import type { Clock } from '../../../proto/runtime/runtime.ts';
import { describeReleases, facts, killPrune, type TestRepository } from './test-repository.ts';

/** Returns a clock that shortens every timer of at least `fromMs` to `takesMs`. */
function hurried(fromMs: number, takesMs: number): Clock {
  return { ...realClock, after: (ms, action) => realClock.after(ms >= fromMs ? takesMs : ms, action) };
}

async function firstBackup(repository: TestRepository): Promise<string> {
  fs.writeFileSync(join(repository.data, 'file'), 'saved');
  await repository.create();
  return repository.restic().backup(repository.root, '_data', facts, true);
}

describeReleases('a backup target', (current) => {
  it('restores despite a lock left by a killed prune, and removes the lock only when the host that ran the prune is lost', async () => {
    const repository = current();
    const id = await firstBackup(repository);
    await killPrune(repository.location, repository.environment.RESTIC_PASSWORD!, 'h2');
    assert.equal(fs.readFileSync(join(await repository.restored(id), 'file'), 'utf8'), 'saved');
    const backUp = (lostHosts: string[]) =>
      repository.restic({ lostHosts }).backup(repository.root, '_data', facts, true);
    await assert.rejects(
      backUp(['h3']),
      /db is already locked by a restic process with PID \d+ on h2: try again/,
    );
    assert.notEqual(await backUp(['h3', 'h2']), id);
  });

  it('lists and restores when the target is read-only', async () => {
    const repository = current();
    await firstBackup(repository);
    await repository.mountTarget('mount --bind -o ro "$0" "$0"');
    const [{ id } = assert.fail()] = (await repository.restic().snapshots()) ?? [];
    assert.equal(fs.readFileSync(join(await repository.restored(id), 'file'), 'utf8'), 'saved');
  });

  it('blocks no thread of this process when the target hangs, and aborts calls that make no progress', async () => {
    const repository = current();
    await repository.hangTarget();
    const restic = repository.restic({ clock: hurried(45_000, 1_000) });
    // Five calls would exhaust Node's four threads for file I/O.
    const listings = Array.from({ length: 5 }, () => restic.snapshots());
    await Promise.all([
      ...listings.map((listing) => assert.rejects(listing, /did not answer within 45 s: check the share/)),
      assert.rejects(
        restic.backup(repository.root, '_data', facts, true),
        /made no progress .* for 10 minutes/,
      ),
    ]);
    await fs.promises.stat(repository.root);
  });
});

describe('a call of restic', () => {
  const access = { target: '/mnt/backups', environment: {} };
  const program = new ResticProgram({ access, repository: 'db', clock: hurried(600_000, 1_000) });

  it('does not time out while it transfers data', async () => {
    const script =
      'const end = Date.now() + 3500; const zero = fs.openSync("/dev/zero"); setInterval(() => Date.now() > end ? process.exit() : fs.readSync(zero, Buffer.alloc(1e6)), 50)';
    assert.equal((await program.run([], { wrapper: [process.execPath, '-e', script] })).status, 0);
  });

  it('fails with the cause instead of restic 0.14’s stack trace', () => {
    const stderr = [
      'Save(<lock/1b3c>) returned error, retrying after 552.3ms: open /mnt/backups/db/locks/1b3c: read-only file system',
      'Save(<lock/1b3c>) returned error, retrying after 1.08s: open /mnt/backups/db/locks/1b3c: read-only file system',
      'github.com/restic/restic/internal/backend/local.(*Local).Save',
      '\tgithub.com/restic/restic/internal/backend/local/local.go:147',
      'runtime.main',
      '\truntime/proc.go:250',
      'runtime.goexit',
      '\truntime/asm_amd64.s:1594',
      'unable to create lock in backend',
    ].join('\n');
    assert.equal(
      program.failureOf({ status: 1, stderr }).message,
      'restic failed for /mnt/backups/db: open /mnt/backups/db/locks/1b3c: read-only file system; unable to create lock in backend',
    );
  });
});
