/** Tests backups of a directory that a task changes during the backup. */
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import fs from 'node:fs';
import { join } from 'node:path';
import { waitClosely } from '../../lab/lab.ts';
import { describeReleases, facts } from './test-repository.ts';

function writeFiles(directory: string, text: string, count: number): void {
  fs.mkdirSync(directory, { recursive: true });
  for (let index = 0; index < count; index += 1) fs.writeFileSync(join(directory, `file${index}`), text);
}

describeReleases('a live backup', (current) => {
  it('keeps its snapshot when temporary files vanish, and saves links as links', async () => {
    const repository = current();
    const { root, data } = repository;
    writeFiles(data, 'photo', 300);
    fs.symlinkSync('file0', join(data, 'link'));
    await repository.create();
    repository.keepRunning('while :; do i=$((i+1)); echo >upload$i.part; rm -f upload$((i-3)).part; done');
    const restored = await repository.restored(await repository.restic().backup(root, '_data', facts, false));
    assert.equal(fs.readdirSync(restored).filter((name) => name.startsWith('file')).length, 300);
    assert.equal(fs.readlinkSync(join(restored, 'link')), 'file0');
  });

  it('includes no file from outside the volume when a directory is replaced with a link while restic reads it', async () => {
    const repository = current();
    const { root, data } = repository;
    const [inside, outside] = [join(data, 'uploads'), join(root, 'outside')];
    writeFiles(inside, 'public', 20);
    writeFiles(outside, 'private', 20);
    // These files sort first. They keep both of restic's readers busy after restic has listed the directory, until they are truncated.
    const large = ['a1', 'a2', 'a3', 'a4'].map((name) => join(inside, name));
    execFileSync('truncate', ['--size', '100G', ...large]);
    await repository.create();
    const saved = repository.restic().backup(root, '_data', facts, false);
    const descriptors = large.map((path) => fs.openSync(path, 'r+'));
    try {
      await waitClosely('restic to read the directory', 60_000, () => isOpen(large[0]!));
      fs.renameSync(inside, join(root, 'moved'));
      fs.symlinkSync(outside, inside);
    } finally {
      for (const descriptor of descriptors) {
        fs.ftruncateSync(descriptor);
        fs.closeSync(descriptor);
      }
    }
    const listed = execFileSync('restic', ['--no-cache', 'ls', await saved], { env: repository.environment });
    // restic reads a file's attributes by its path after it has opened the file, so each of the large files may be missing.
    assert.match(String(listed), /of \[\/proc\/self\/cwd\/_data\].*\n\/_data\/uploads\n/s);
    assert.doesNotMatch(String(listed), /uploads\/file/);
  });
});

function isOpen(path: string): boolean {
  const script = 'for pid in $(pgrep -x restic); do readlink /proc/$pid/fd/*; done; true';
  return String(execFileSync('sh', ['-c', script], { stdio: 'pipe' })).includes(path);
}
