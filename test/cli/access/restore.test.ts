/** Tests that a restore brings back no access that was revoked after the backup. */
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { mkdtempSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { freePort, runShoal, TestDaemon } from '../clusters/daemon.ts';

describe('access to a restored cluster', function () {
  this.timeout(180_000);
  let manager: TestDaemon;
  let worker: TestDaemon;
  let host: string;
  let oldTokens: string[];
  let revoked: string;
  let printed: string;

  /** Returns the directory with the user's new certificate. */
  async function issue(...words: string[]): Promise<string> {
    const folder = mkdtempSync(join(manager.folder, 'user-'));
    await manager.out('user', ...words, '-o', join(folder, 'context.tar'));
    execFileSync('tar', ['-xf', 'context.tar', '--strip-components=2', 'tls'], { cwd: folder });
    return folder;
  }

  const listAs = (SHOAL_CERT_PATH: string) =>
    runShoal(['-H', host, 'service', 'ls'], { env: { SHOAL_CERT_PATH } });
  const joinWith = (token: string) => worker.shoal('swarm', 'join', '--token', token, manager.address);

  before(async () => {
    host = `tcp://127.0.0.1:${await freePort()}`;
    manager = await TestDaemon.start('manager', ['--host', host]);
    worker = await TestDaemon.start('worker');
    await manager.out('swarm', 'init');
    revoked = await issue('create', 'ci', '--role', 'deploy');
    assert.equal((await listAs(revoked)).status, 0);
    oldTokens = await Promise.all(
      ['worker', 'manager'].map((role) => manager.out('swarm', 'join-token', '-q', role)),
    );
    const keyFile = join(manager.folder, 'key');
    writeFileSync(keyFile, 'a key that is long enough');
    const backup = ['--key-file', keyFile, join(manager.folder, 'cluster.backup')];
    await manager.out('backup', 'create', ...backup);
    await manager.out('user', 'rm', 'ci');
    await manager.out('swarm', 'leave', '--force');
    printed = await manager.out('backup', 'restore', ...backup);
  });

  after(async () => {
    await manager?.destroy();
    await worker?.destroy();
  });

  it('needs the join token that the restore prints', async () => {
    for (const token of oldTokens) assert.match((await joinWith(token)).stderr, /join token is not valid/);
    assert.equal((await joinWith(/--token (\S+)/.exec(printed)![1]!)).status, 0);
  });

  it('needs a renewed certificate, and keeps the user’s role', async () => {
    assert.match((await listAs(revoked)).stderr, /expired.*user renew ci/);
    assert.match(printed, /user renew/);
    assert.equal((await listAs(await issue('renew', 'ci'))).status, 0);
    assert.equal(await manager.out('user', 'ls', '--format', '{{.Role}}'), 'deploy');
    assert.equal((await listAs(revoked)).status, 1);
  });
});
