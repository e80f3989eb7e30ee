/** Tests that only Shoal's own advice gets the flags of the connection, and not the user's values. */

import assert from 'node:assert/strict';
import { mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { ApiClient } from '../../../cli/client/api-client.ts';
import { runShoal, TestDaemon, waitFor } from '../clusters/daemon.ts';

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
    assert.match(await shoal('service', 'why', 'a shoal node ls'), /a shoal node ls/);
  });

  it('differ from the commands in errors, stored reasons and problems, which get flags only for people', async () => {
    const withFlags = (command: string) => new RegExp(`[" ]shoal -H unix://${daemon.socket} ${command}`);
    assert.match(await shoal('notify', 'rm', 'none'), withFlags('notify ls'));
    assert.match(await shoal('task', 'why', 'job'), withFlags('service ps job'));

    await shoal('service', 'create', '-d', '--name', 'db', '--mount', 'src=data,dst=/data', 'tools:1');
    const prints = (words: string[], text: RegExp) => async () => text.test(await shoal(...words));
    await waitFor('the volume', 30_000, prints(['volume', 'ls'], /data +node-1/));
    await shoal('node', 'update', '--availability', 'drain', 'node-1');
    const activate = withFlags('node update --availability active');
    await waitFor('the reason', 30_000, prints(['service', 'ps', '--no-trunc', 'db'], activate));
    assert.match(await shoal('volume', 'inspect', '--pretty', 'data'), activate);

    const tasks = await new ApiClient({ kind: 'unix', path: daemon.socket }).get('/tasks');
    for (const json of [JSON.stringify(tasks), await shoal('service', 'why', '--format', 'json', 'db')])
      assert.match(json, /"shoal node update --availability active/);
  });
});
