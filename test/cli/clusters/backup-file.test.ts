/** Tests `shoal backup create --force` on a machine where flushing to disk fails, and with a weak key. */
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { mkdirSync, readdirSync, readFileSync, statSync, writeFileSync } from 'node:fs';
import { request } from 'node:http';
import { dirname, join } from 'node:path';
import { buffer } from 'node:stream/consumers';
import { openBackup } from '../../../proto/backup/backup-file.ts';
import { runProgram, TestDaemon } from './daemon.ts';

/** A module for the client's process that makes the flushes of files or directories fail with `code`. */
const failingFlush = (kind: 'File' | 'Directory', code: string) => `
  import { open } from 'node:fs/promises';
  const handle = await open('/');
  await handle.close();
  Object.getPrototypeOf(handle).sync = async function () {
    if ((await this.stat()).is${kind}()) throw Object.assign(new Error('${code}'), { code: '${code}' });
  };`;

describe('cli: a backup that replaces a file', function () {
  this.timeout(120_000);
  let daemon: TestDaemon;
  let file: string;

  before(async () => {
    daemon = await TestDaemon.start('n1');
    await daemon.out('swarm', 'init');
    mkdirSync(join(daemon.folder, 'backups'));
    file = join(daemon.folder, 'backups', 'cluster');
  });
  after(() => daemon?.destroy());

  async function replace(kind: 'File' | 'Directory', code: string) {
    writeFileSync(file, 'old');
    const preload = join(daemon.folder, 'preload.mjs');
    writeFileSync(preload, failingFlush(kind, code));
    const args = ['-H', `unix://${daemon.socket}`, 'backup', 'create', '--force', file];
    const result = await runProgram('shoal', args, { env: { NODE_OPTIONS: `--import ${preload}` } });
    assert.deepEqual(readdirSync(dirname(file)), ['cluster']);
    return { ...result, key: /^ {4}(\S+)$/m.exec(result.stdout)?.[1] };
  }

  it('succeeds and prints its key where directories cannot be flushed, as on Windows', async () => {
    const { status, key, stderr } = await replace('Directory', 'EPERM');
    assert.equal(status, 0, stderr);
    await openBackup(readFileSync(file), key!);
    assert.equal(statSync(file).mode & 0o777, 0o600);
  });

  it('prints its key when the disk fails after the file was replaced', async () => {
    const { status, key, stderr } = await replace('Directory', 'EIO');
    assert.equal(status, 1);
    assert.match(stderr, /was written, but may not survive a power failure: EIO/);
    await openBackup(readFileSync(file), key!);
  });

  it('warns of a short key, and has the new format only for a client that reads it', async () => {
    const [keyFile, weak] = [join(daemon.folder, 'key'), join(daemon.folder, 'weak')];
    writeFileSync(keyFile, 'x\n');
    const { status, stderr } = await daemon.shoal('backup', 'create', '--key-file', keyFile, weak);
    assert.match(stderr, /^Warning: the key has fewer than 16 characters/);
    assert.deepEqual([status, (await openBackup(readFileSync(weak), 'x')).head.format], [0, 2]);

    const headers = { 'X-Shoal-Backup-Key': btoa('x') };
    const asked = request({
      socketPath: daemon.socket,
      method: 'POST',
      path: '/swarm/backup',
      headers,
    }).end();
    const [response] = await once(asked, 'response');
    assert.equal((await openBackup(await buffer(response), 'x')).head.format, 1);
  });

  it('keeps the old file when the disk fails before the file is replaced', async () => {
    const { status, key, stderr } = await replace('File', 'EIO');
    assert.deepEqual([status, key, readFileSync(file, 'utf8')], [1, undefined, 'old']);
    assert.match(stderr, /cluster was not changed: EIO/);
  });
});
