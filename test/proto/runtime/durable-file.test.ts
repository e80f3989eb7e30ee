/** The tests observe flushes, and make them fail, by patching the prototype of Node's file handles. */
import assert from 'node:assert/strict';
import {
  fstatSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  statSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs';
import { type FileHandle, open } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { replaceFile } from '../../../proto/runtime/durable-file.ts';

describe('a durable file write', () => {
  let folder: string;
  let path: string;
  let handles: FileHandle;
  let realSync: FileHandle['sync'];
  /** What was flushed, and the file's content at that moment. */
  let flushes: string[];
  let failing: { readonly what: string; readonly code: string } | undefined;

  beforeEach(async () => {
    folder = mkdtempSync(join(tmpdir(), 'shoal-durable-'));
    path = join(folder, 'file');
    writeFileSync(path, 'old');
    const handle = await open(path);
    await handle.close();
    handles = Object.getPrototypeOf(handle);
    realSync = handles.sync;
    flushes = [];
    failing = undefined;
    handles.sync = async function (this: FileHandle) {
      const what = fstatSync(this.fd).isDirectory() ? 'directory' : 'file';
      flushes.push(`${what}: ${readFileSync(path, 'utf8')}`);
      if (failing?.what === what) throw Object.assign(new Error(failing.code), failing);
      await realSync.call(this);
    };
  });

  afterEach(() => {
    handles.sync = realSync;
    rmSync(folder, { recursive: true });
  });

  it('flushes the file before the rename and the directory after it', async () => {
    await replaceFile(path, [Buffer.from('ne'), Buffer.from('w')]);
    assert.deepEqual(flushes, ['file: old', 'directory: new']);
    assert.deepEqual([readdirSync(folder), statSync(path).mode & 0o777], [['file'], 0o600]);
  });

  it('keeps the old content and leaves no temporary file when the write fails', async () => {
    failing = { what: 'file', code: 'EIO' };
    await assert.rejects(replaceFile(path, 'new', { onReplaced: assert.fail }), { code: 'EIO' });
    assert.deepEqual([readdirSync(folder), readFileSync(path, 'utf8')], [['file'], 'old']);
  });

  it('succeeds on systems that can’t flush directories, but reports real disk errors', async () => {
    failing = { what: 'directory', code: 'EPERM' };
    await replaceFile(path, 'new');
    failing = { what: 'directory', code: 'EIO' };
    await assert.rejects(replaceFile(path, 'newer'), { code: 'EIO' });
  });

  it('does not follow a symlink that has the temporary file’s name', async () => {
    writeFileSync(join(folder, 'other'), 'other');
    symlinkSync(join(folder, 'other'), `${path}.shoal.tmp`);
    await replaceFile(path, 'new', { flush: false });
    assert.deepEqual([readFileSync(path, 'utf8'), flushes], ['new', []]);
    assert.equal(readFileSync(join(folder, 'other'), 'utf8'), 'other');
  });
});
