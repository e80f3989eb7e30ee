/** Checks the bench command with the cheapest benches. `npm run bench -- --tiny` checks all of them. */
import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { join } from 'node:path';
import { promisify } from 'node:util';
import type { Line } from '../../bench/report.ts';
import { repositoryRoot } from '../lab.ts';

const program = join(repositoryRoot, 'dist/test/bench/bench.js');
const timeoutMs = 120_000;

describe('lab: benches at a tiny size', function () {
  this.timeout(timeoutMs + 20_000);

  for (const name of ['lists', 'scheduler', 'recovery']) {
    it(`${name} reports a number for each of its metrics`, async () => {
      const args = [program, name, '--tiny', '--json'];
      const { stdout } = await promisify(execFile)(process.execPath, args, { timeout: timeoutMs });
      for (const text of stdout.trim().split('\n')) {
        const line = JSON.parse(text) as Line;
        assert.equal(line.bench, name);
        assert.equal(typeof line.ours?.median, 'number', text);
      }
    });
  }
});
