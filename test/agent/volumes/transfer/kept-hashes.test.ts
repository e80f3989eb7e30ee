/** Tests on real file systems that no write can hide behind a kept hash. */
import assert from 'node:assert/strict';
import { execFileSync, spawn, spawnSync } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { mkdirSync, mkdtempSync, rmSync, statSync, utimesSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { computeDigest, KeptHashes } from '../../../../agent/volumes/transfer/kept-hashes.ts';
import { realClock } from '../../../../cli/runtime.ts';
import { repositoryRoot } from '../../../lab/lab.ts';
import { waitFor } from '../../wait.ts';
import { bytesHashed } from './digest-programs.ts';

const fileBytes = 2 ** 20;
const onImage = (mkfs: string) => `truncate -s 320M image; ${mkfs} -q image; mount -o loop image disk`;
const mounts = {
  ext4: onImage('mkfs.ext4'),
  btrfs: onImage('mkfs.btrfs'),
  xfs: onImage('mkfs.xfs'),
  tmpfs: 'mount -t tmpfs tmpfs disk',
  'ext4 with times in seconds': onImage('mkfs.ext4 -I 128'),
};

describe('hashes that are kept while tasks run', () => {
  let folder: string;
  let directory: string;
  let file: string;
  let ended: AbortController;
  let children: Promise<unknown>[];
  let hashes: KeptHashes;
  let clockStepMs: number;

  function on(name: keyof typeof mounts, tests: () => void): void {
    describe(`on ${name}`, () => {
      before(function () {
        folder = mkdtempSync(join(tmpdir(), 'shoal-hashes-'));
        mkdirSync(join(folder, 'disk'));
        if (process.getuid?.() !== 0) return this.skip();
        execFileSync('sh', ['-ec', mounts[name]], { cwd: folder, stdio: 'pipe' });
      });

      after(() => {
        spawnSync('umount', ['-l', join(folder, 'disk')]);
        rmSync(folder, { recursive: true });
      });

      beforeEach(() => {
        directory = mkdtempSync(join(folder, 'disk', 'völume-'));
        file = join(directory, 'file');
        writeFileSync(file, randomBytes(fileBytes));
        [ended, children] = [new AbortController(), []];
      });

      afterEach(async () => {
        ended.abort();
        await Promise.allSettled(children);
      });

      tests();
    });
  }

  /** A clock that is an hour ahead makes every earlier write look old, so that only the flush protects against later writes. */
  function start(aheadMs = 0): void {
    clockStepMs = 0;
    hashes = new KeptHashes({ ...realClock, now: () => Date.now() + aheadMs + clockStepMs }, ended.signal);
    children.push(hashes.ended);
  }

  const update = () => hashes.update(directory, ended.signal);
  const readAll = () => computeDigest(directory, ended.signal, true);

  /** Asserts that `change` changes the data, and that the digest with kept hashes shows that. */
  async function assertFound(change: () => unknown): Promise<void> {
    await update();
    const before = await hashes.digest(directory);
    await change();
    const after = await readAll();
    assert.notDeepEqual(after, before);
    assert.deepEqual(await hashes.digest(directory), after);
  }

  /** Runs the first step of writer.py, and returns a function for the second, unless the kernel can't do this kind of write. */
  async function startWriter(kind: string) {
    const program = join(repositoryRoot, 'test/agent/volumes/transfer/writer.py');
    const child = spawn('python3', [program, kind, file], { stdio: ['pipe', 'pipe', 'inherit'] });
    children.push(once(child, 'close'));
    ended.signal.addEventListener('abort', () => child.stdin.end());
    const lines = createInterface({ input: child.stdout })[Symbol.asyncIterator]();
    if ((await lines.next()).value === 'unsupported') return undefined;
    return async () => {
      child.stdin.end();
      assert.equal((await lines.next()).value, 'done');
    };
  }

  function findsWritesThroughMmap(): void {
    for (const page of ['dirty page', 'clean page']) {
      it(`finds a write through mmap to a ${page}`, async () => {
        start(3_600_000);
        await assertFound((await startWriter(page))!);
      });
    }
  }

  for (const name of ['ext4', 'btrfs', 'xfs'] as const) {
    // The suite doesn't require xfsprogs.
    if (name === 'xfs' && spawnSync('mkfs.xfs', ['-V']).error) continue;
    on(name, () => {
      findsWritesThroughMmap();

      it('reads an unchanged file only once', async () => {
        start();
        await update();
        const [before] = bytesHashed();
        const digest = await hashes.digest(directory);
        assert.ok(bytesHashed()[0]! - before! < fileBytes);
        assert.deepEqual(digest, await readAll());
      });

      it('finds a write after which the time was set back', async () => {
        start();
        utimesSync(file, 1000, 1000);
        await assertFound(() => {
          writeFileSync(file, 'changed', { flag: 'r+' });
          utimesSync(file, 1000, 1000);
        });
      });

      // On XFS, a read waits for the write.
      if (name === 'xfs') return;
      it('finds a write that began before the file was hashed, and ended afterwards', async function () {
        start();
        const finish = await startWriter('long write');
        if (!finish) return this.skip();
        await assertFound(finish);
      });
    });
  }

  on('tmpfs', findsWritesThroughMmap);

  // Since Linux 6.13, a file whose times were read gets a finer time at its next change. Whole seconds are a tick on every kernel.
  on('ext4 with times in seconds', () => {
    it('finds a write in the same tick as the previous write and the hashing', async () => {
      start();
      const write = (): bigint => {
        writeFileSync(file, randomBytes(100));
        return statSync(file, { bigint: true }).ctimeNs;
      };
      for (let isSameTick = false; !isSameTick;) {
        const previous = write();
        await waitFor(() => write() !== previous, 20_000);
        const tick = write();
        await update();
        isSameTick = write() === tick;
      }
      assert.deepEqual(await hashes.digest(directory), await readAll());
    });

    it('gives up its hashes when the clock is set back', async () => {
      start();
      await update();
      clockStepMs = -1_000;
      assert.equal(await hashes.digest(directory), undefined);
      clockStepMs = 0;
      assert.equal(await hashes.digest(directory), undefined);
    });

    it('keeps working while files appear, vanish and change their type', async () => {
      start(3_600_000);
      const script = `until [ -e stop ]; do mkdir d; touch $(seq -f d/%g 200); rm -r d; ln -s / d; rm d; mkfifo d; rm d; done`;
      const churn = once(spawn('sh', ['-c', script], { cwd: directory }), 'close');
      try {
        for (let round = 0; round < 5; round += 1) await update();
      } finally {
        writeFileSync(join(directory, 'stop'), '');
        await churn;
      }
      assert.deepEqual(await hashes.digest(directory), await readAll());
    });
  });
});
