import assert from 'node:assert/strict';
import fs from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { localPath } from '../../../cli/commands/compose/mounts/local-paths.ts';

describe('compose: inspecting a mounted path on the client', () => {
  let root: string;
  beforeEach(() => {
    root = fs.mkdtempSync(join(tmpdir(), 'shoal-paths-'));
  });
  afterEach(() => fs.rmSync(root, { recursive: true }));

  function write(name: string, content: string): void {
    fs.mkdirSync(dirname(join(root, name)), { recursive: true });
    fs.writeFileSync(join(root, name), content);
  }
  const at = (name: string) => localPath(join(root, name), true);

  it('treats a directory with only a placeholder file as empty', async () => {
    write('data/.gitkeep', '');
    write('data/.DS_Store', '');
    assert.deepEqual([(await at('data')).Kind, (await at('data/.gitkeep/x')).Kind], ['empty', 'missing']);
  });

  it('does not treat an empty or binary file as text', async () => {
    for (const [content, isText] of Object.entries({ 'größe: 1': true, '': false, 'a\0b': false })) {
      write('file', content);
      assert.equal((await at('file')).isText, isText, content);
    }
  });

  it('lists no files when a directory is large, contains a database, or has links that point outside it', async () => {
    write('large/file', 'x'.repeat(1000 * 1024 + 1));
    for (let count = 0; count <= 100; count += 1) write(`many/${count}`, 'x');
    write('database/app.db', 'SQLite format 3\0');
    for (const name of ['inside', 'outside']) write(`${name}/file`, 'x');
    fs.symlinkSync('file', join(root, 'inside/link'));
    fs.symlinkSync('../inside/file', join(root, 'outside/link'));
    for (const name of ['large', 'many', 'database', 'outside'])
      assert.equal((await at(name)).files, undefined, name);
    assert.equal((await at('inside')).files?.length, 3);
  });

  it('does not list a private file that is too large for a secret, because a config would be readable by every user', async () => {
    write('keys/file', 'x'.repeat(500 * 1024 + 1));
    fs.chmodSync(join(root, 'keys/file'), 0o644);
    assert.equal((await at('keys')).files?.length, 2);
    fs.chmodSync(join(root, 'keys/file'), 0o600);
    for (const name of ['keys', 'keys/file']) assert.equal((await at(name)).files, undefined, name);
  });
});
