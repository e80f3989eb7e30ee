/** Tests the commands' output when a manager leaves and when its node dies, with two daemons and simulated containers. */
import assert from 'node:assert/strict';
import { TestApi } from '../../manager/api/host.ts';
import { push, testImage } from '../../manager/images/test-image.ts';
import { TestDaemon, waitFor } from '../clusters/daemon.ts';
import { needsCompose } from './plugin.ts';
import { ProjectFolder, shoalCompose } from './project-folder.ts';

describe('shoal compose: the first manager is replaced, and then dies', function () {
  this.timeout(120_000);
  needsCompose();
  const daemons: TestDaemon[] = [];
  let project: ProjectFolder | undefined;
  after(async () => {
    project?.remove();
    for (const daemon of daemons) await daemon.destroy();
  });

  it('the cluster keeps the pushed image, and the dead node’s replica is not shown as running', async () => {
    for (const name of ['old', 'new']) daemons.push(await TestDaemon.start(name));
    const [old, next] = daemons as [TestDaemon, TestDaemon];
    await old.out('swarm', 'init');
    await next.out(
      'swarm',
      'join',
      '--token',
      await old.out('swarm', 'join-token', '-q', 'worker'),
      old.address,
    );
    const api = { socketPath: old.socket, send: TestApi.prototype.send, post: TestApi.prototype.post };
    await push(api, 'db', testImage('layer'));
    const deploy = { placement: { constraints: ['node.hostname==old'] } };
    project = new ProjectFolder('shop', { 'compose.yaml': { services: { db: { image: 'db', deploy } } } });
    const compose = (line: string) => shoalCompose(next.socket, project!.path, line.split(' '));
    await old.out('node', 'promote', 'new', '--demote', 'old');
    await waitFor('the demotion', 60_000, async () => {
      const { stdout } = await next.shoal('node', 'ls', '--format', '{{.Hostname}}:{{.ManagerStatus}}');
      return stdout.trim().split('\n').sort().join() === 'new:Leader,old:';
    });
    assert.match(await next.out('image', 'ls', '--format', '{{.Copies}}'), /^1\D+1$/);
    assert.equal((await compose('up --wait')).status, 0);
    await old.end('SIGKILL');
    await waitFor('the status unknown', 60_000, async () =>
      /Unknown: node old is down/.test((await compose('ps')).stdout),
    );
    const { status, stderr } = await compose('up --wait --wait-timeout 1');
    assert.equal(status, 1);
    assert.match(stderr, /service db: 0 of 1 started \(node old is down\)/);
  });
});
