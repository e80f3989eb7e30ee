import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { mkdirSync, readFileSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { computeDigest } from '../../../../agent/volumes/transfer/transfer.ts';
import { capabilitiesLabel } from '../../../../proto/options/agent-capabilities.ts';
import { isOldestRsyncMissing, oldestRsyncFolder } from '../../../lab/volumes/rsync-versions.ts';
import { TransferCluster } from './transfer-cluster.ts';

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

  for (const node of ['n1', 'n2']) {
    it(`refuses the move and asks for an upgrade when ${node} runs 0.3.0`, async () => {
      cluster.world.setNode(node, {
        Description: { Engine: { Labels: { [capabilitiesLabel]: 'volumes' } } },
      });
      await assert.rejects(
        cluster.move(true),
        new RegExp(`node ${node} can't verify the copy: upgrade it to Shoal 0.4.0`),
      );
    });
  }

  for (const refusing of ['send-copy', 'receive-copy']) {
    it(`an agent refuses ${refusing} from a leader that runs 0.3.0`, async () => {
      cluster.onRequest = (_node, kind, request) => kind === refusing && delete request.isCompared;
      await cluster.move();
      assert.match((await cluster.ended()) ?? '', /the leader runs Shoal 0.3.0.*upgrade the managers/);
      await cluster.isCompleteOn(cluster.source);
    });
  }

  it('gives equal directories the same digest, and a different digest for each kind of difference', async () => {
    const files = `mkdir d; echo a > d/a; echo a > d/b; ln -s a link; truncate -s 1M holes; echo x > "$(printf '\\377')"`;
    const digestAfter = async (change: string) => {
      const directory = join(cluster.folder, randomBytes(8).toString('hex'));
      mkdirSync(directory);
      shell(directory, `${files}; ${change}`);
      return JSON.stringify(await computeDigest(directory, new AbortController().signal));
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
});
