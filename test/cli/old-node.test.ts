import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { join } from 'node:path';

describe('a Node.js that is too old', () => {
  const pretend = "data:text/javascript,Object.defineProperty(process.versions, 'node', { value: '24.1.0' })";

  for (const program of ['shoal', 'shoald']) {
    it(`stops ${program} with one sentence`, () => {
      const path = join(import.meta.dirname, `../../cli/${program}.js`);
      const { status, stdout, stderr } = spawnSync(process.execPath, ['--import', pretend, path, '--help'], {
        encoding: 'utf8',
      });
      assert.deepEqual([status, stdout], [1, '']);
      assert.match(stderr, /^Shoal needs Node\.js 26 or newer, but .*\.\n$/);
    });
  }
});
