/** Tests that only Shoal's own advice gets the flags of the connection, and not the user's values. */
import assert from 'node:assert/strict';
import { mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { runShoal, TestDaemon } from '../clusters/daemon.ts';

describe('values that look like commands', function () {
  this.timeout(120_000);
  let daemon: TestDaemon;

  before(async () => {
    daemon = await TestDaemon.start('node-1');
    await daemon.out('swarm', 'init');
    mkdirSync(join(daemon.folder, '.shoal'));
    writeFileSync(join(daemon.folder, '.shoal/host'), 'unix:///nowhere/other.sock\n');
  });
  after(() => daemon?.destroy());

  async function shoal(...words: string[]): Promise<string> {
    const env = { HOME: daemon.folder };
    const { stdout, stderr } = await runShoal(['-H', `unix://${daemon.socket}`, ...words], { env });
    return stdout + stderr;
  }

  it('are shown as they are stored, in a plan and in the audit log', async () => {
    await shoal('service', 'create', '-d', '--name', 'job', 'tools:1');
    const update = ['service', 'update', '--workdir', '/for shoal volume backup db', 'job'];
    assert.match(await shoal(...update, '--dry-run'), /shoal volume backup db/);
    await shoal(...update, '--detach');
    assert.match(await shoal('audit'), /shoal volume backup db/);
  });
});
