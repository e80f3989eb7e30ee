import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { mkdirSync, readFileSync, statfsSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { computeDigest } from '../../../../agent/volumes/transfer/kept-hashes.ts';
import { bytesHashed, digestPrograms } from '../../../agent/volumes/transfer/digest-programs.ts';
import { waitFor } from '../../../agent/wait.ts';
import { isOldestRsyncMissing, oldestRsyncFolder } from '../../../lab/volumes/rsync-versions.ts';
import { TransferCluster } from './transfer-cluster.ts';

const ext4 = 0xef53;

describe('verifying a moved volume', () => {
  const { PATH } = process.env;
  let cluster: TransferCluster;

  beforeEach(async () => {
    cluster = await TransferCluster.start();
  });

  afterEach(() => {
    process.env.PATH = PATH;
    return cluster.close();
  });

  const onSource = (file: string) => cluster.source.engine.path('data', file);
  const onTarget = (file: string) => cluster.target.engine.path('data', file);
  const shell = (cwd: string, script: string) => execFileSync('sh', ['-ec', script], { cwd });

  for (const [version, folder] of [
    ['rsync 3.2.7', oldestRsyncFolder],
    ['the installed rsync', undefined],
  ]) {
    it(`with ${version}, the copy needs no repair after bytes were overwritten with zeros, and sparse files stay sparse`, async function () {
      if (folder && isOldestRsyncMissing()) return this.skip();
      process.env.PATH = [folder, PATH].filter(Boolean).join(':');
      if (folder) assert.match(String(execFileSync('rsync', ['--version'])), /version 3\.2\.7/);
      const table = randomBytes(2 ** 20);
      writeFileSync(onSource('table'), table);
      shell(onSource('.'), 'truncate -s 20M sparse');
      const repairs: unknown[] = [];
      cluster.onRequest = (_node, kind, { isFinal, repair }) => {
        if (kind !== 'receive-copy' || !isFinal) return;
        repairs.push(repair);
        writeFileSync(onSource('table'), table.fill(0, table.length - 8192).fill(0, 8192, 40_000));
        shell(onSource('.'), 'echo row | dd of=sparse bs=1M seek=5 conv=notrunc status=none');
      };
      await cluster.move();
      assert.equal(await cluster.ended(), undefined);
      assert.ok(readFileSync(onTarget('table')).equals(table));
      assert.deepEqual(repairs, [undefined]);
      assert.ok(statSync(onTarget('sparse')).blocks < 2_000);
    });
  }

  /** Puts a script in front of a program. The script ends by running that program with "$@". */
  function wrap(program: string, script: string): void {
    const path = process.env.PATH!.replace(`${cluster.folder}:`, '');
    const text = `#!/bin/sh\n${script}\nPATH='${path}' exec ${program} "$@"\n`;
    writeFileSync(join(cluster.folder, program), text, { mode: 0o755 });
    process.env.PATH = `${cluster.folder}:${path}`;
  }

  it('finds and repairs the old bytes that rsync 3.2.7 leaves with --inplace and --sparse', async function () {
    if (isOldestRsyncMissing()) return this.skip();
    process.env.PATH = `${oldestRsyncFolder}:${PATH}`;
    wrap('rsync', 'case "$*" in *--inplace*) set -- --sparse "$@";; esac');
    const table = randomBytes(2 ** 20);
    writeFileSync(onSource('table'), table);
    const repairs: unknown[] = [];
    const formats: unknown[] = [];
    cluster.onRequest = (_node, kind, { isFinal, repair, isPerFile }) => {
      if (kind === 'digest-staging') formats.push(isPerFile);
      if (kind === 'receive-copy' && isFinal && repairs.push(repair) === 1)
        writeFileSync(onSource('table'), table.fill(0, table.length - 8192));
    };
    await cluster.move();
    assert.equal(await cluster.ended(), undefined);
    assert.deepEqual(repairs, [undefined, 'content']);
    assert.deepEqual(formats, [true, false]);
    assert.ok(readFileSync(onTarget('table')).equals(table));
  });

  it('reads no unchanged file after the tasks have stopped, and leaves no process behind', async function () {
    if (statfsSync(cluster.folder).type !== ext4) return this.skip();
    const readings: number[][] = [];
    cluster.onRequest = (_node, kind) => kind === 'flush-staging' && readings.push(bytesHashed());
    await cluster.move();
    assert.equal(await cluster.ended(), undefined);
    const [before, after] = readings as [number[], number[]];
    assert.deepEqual(
      after.map((bytes, at) => bytes - before[at]! < statSync(onTarget('payload')).size),
      [true, true],
    );
    await waitFor(() => digestPrograms().length === 0, 20_000);
  });

  it('fails when a flush during the copy fails, because Linux reports a write error only once', async () => {
    const failed = join(cluster.folder, 'failed');
    wrap('rsync', `case "$*" in *--archive*) until [ -e ${failed} ]; do sleep 0.05; done;; esac`);
    wrap(
      'sync',
      `case "$*" in *shoal-staging*) mkdir ${failed} && echo 'Input/output error' >&2 && exit 1;; esac`,
    );
    await cluster.move();
    assert.match((await cluster.ended()) ?? '', /node n2: sync failed: Input\/output error/);
    await cluster.isCompleteOn(cluster.source);
  });

  it('needs no repair when one node has lost its hashes', async () => {
    const repairs: unknown[] = [];
    cluster.onRequest = (_node, kind, { isFinal, repair }) => {
      if (kind === 'receive-copy' && isFinal && repairs.push(repair) === 1)
        process.kill(digestPrograms()[0]!, 'SIGKILL');
    };
    await cluster.move();
    assert.equal(await cluster.ended(), undefined);
    assert.deepEqual(repairs, [undefined]);
  });

  /** Changes a byte of the copy before each of the first `times` comparisons, as a faulty rsync or disk would. */
  function damageCopy(times: number): void {
    let done = 0;
    cluster.onRequest = (node, kind, { staging }) => {
      if (kind !== 'digest-staging' || done++ >= times) return;
      const path = node.engine.path(String(staging), 'payload');
      const data = readFileSync(path);
      writeFileSync(path, data.fill(data[100]! ^ 1, 100, 101));
    };
  }

  it('repairs a copy that differs in the first comparison', async () => {
    damageCopy(1);
    await cluster.move();
    assert.equal(await cluster.ended(), undefined);
    await cluster.isCompleteOn(cluster.target);
  });

  it('fails and leaves the volume on the source when the copy still differs after the repair', async () => {
    damageCopy(2);
    await cluster.move();
    assert.match(
      (await cluster.ended()) ?? '',
      /copy of volume data on node n2 differs from the data on node n1/,
    );
    await cluster.isCompleteOn(cluster.source);
  });

  for (const isPerFile of [false, true]) {
    it(`gives equal directories the same digest${isPerFile ? ' per file' : ''}, and a different digest for each kind of difference`, async () => {
      const files = `mkdir d; echo a > d/a; echo a > d/b; ln -s a link; truncate -s 1M holes; echo x > "$(printf '\\377')"`;
      const digestAfter = async (change: string) => {
        const directory = join(cluster.folder, randomBytes(8).toString('hex'));
        mkdirSync(directory);
        shell(directory, `${files}; ${change}`);
        return JSON.stringify(await computeDigest(directory, new AbortController().signal, isPerFile));
      };
      const changes = [
        'true',
        'echo b > d/a',
        'mv d/b d/c',
        'mkdir empty',
        'chmod 604 d/a',
        'chmod 701 .',
        'ln -sf b link',
        'ln -f d/a d/b',
        'truncate -s 2M holes',
        'printf x | dd of=holes bs=1 seek=1048575 status=none',
        `mv "$(printf '\\377')" "$(printf '\\376')"`,
      ];
      const digests = await Promise.all(changes.map(digestAfter));
      assert.equal(new Set(digests).size, changes.length);
      assert.equal(await digestAfter('touch -d yesterday d/a; head -c 1M /dev/zero > holes'), digests[0]);
    });
  }
});
