/** Every bench runs to its end at a tiny size and reports numbers. No time is judged. */
import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { benches } from '../../bench/benches.ts';
import type { Line } from '../../bench/report.ts';
import { repositoryRoot } from '../lab.ts';

const program = join(repositoryRoot, 'dist/test/bench/bench.js');
const timeoutMs = 280_000;
/** Docker Swarm needs minutes for a failover. The benches startup and dataplane run the same code for this peer. */
const withoutPeer = ['failover'];

describe('lab: benches at a tiny size', function () {
  this.timeout(timeoutMs + 20_000);

  for (const { name, missing } of benches) {
    it(`${name} reports a number for each of its metrics`, async function () {
      if (missing() !== undefined) return this.skip();
      const flags = ['--json', ...(withoutPeer.includes(name) ? ['--no-peer'] : [])];
      const { stdout } = await promisify(execFile)(process.execPath, [program, name, ...flags], {
        env: { ...process.env, SHOAL_BENCH_TINY: '1' },
        timeout: timeoutMs,
      });
      for (const text of stdout.trim().split('\n')) {
        const line = JSON.parse(text) as Line;
        assert.equal(line.bench, name);
        assert.equal(typeof line.ours?.median, 'number', text);
      }
    });
  }
});
