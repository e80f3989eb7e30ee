/** Runs the whole demo with simulated containers, and checks that every step succeeds and nothing is left behind. */
import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { existsSync, mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { cut } from '../../deploy/demo/screen.ts';

const program = join(dirname(fileURLToPath(import.meta.url)), '..', '..', 'deploy', 'demo.js');

/** A node is marked as down after 3.25 heartbeat periods of one second each. A new leader counts that time from its election. */
const silentNodeSeconds = 3;

describe('demo', function () {
  this.timeout(240_000);

  it('cuts lines to the width of the terminal, and keeps their colours', () => {
    assert.equal(cut('\x1b[32m✔\x1b[39m shoal', 4), '\x1b[32m✔\x1b[39m sh');
    assert.equal(cut('shoal', 80), 'shoal');
  });

  it('--simulate runs every step and cleans everything up', () => {
    const folder = mkdtempSync(join(tmpdir(), 'shoal-demo-'));
    rmSync(folder, { recursive: true });
    const { status, stdout, stderr } = spawnSync(process.execPath, [program, '--simulate'], {
      encoding: 'utf8',
      // When CI is set, programs print colours.
      env: { ...process.env, SHOAL_DEMO_FOLDER: folder, NO_COLOR: '1' },
    });
    assert.equal(status, 0, `${stdout}\n${stderr}`);
    for (const step of [
      /join with the tokens/,
      /tasks running/,
      /10 of 10 running/,
      /leads/,
      /elsewhere/,
      /all ten replaced/,
      /take all of it down/,
    ]) {
      assert.match(stdout, step);
    }
    const back = /^✔ start manager-\d again: (.*) ([\d.]+) s$/m.exec(stdout);
    assert.ok(back, stdout);
    // Tasks may move only if the machine is so busy that the daemon restarts after its node has been marked as down.
    if (Number(back[2]) < silentNodeSeconds) assert.equal(back[1], 'not one container was touched');
    assert.equal(existsSync(folder), false);
  });
});
