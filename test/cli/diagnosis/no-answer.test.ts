/** Tests `doctor` while no leader or no manager answers. Each test builds on the previous test. */
import assert from 'node:assert/strict';
import type { Finding } from '../../../cli/diagnosis/finding.ts';
import { TestDaemon, waitFor } from '../clusters/daemon.ts';

describe('doctor without an answer from the cluster', function () {
  this.timeout(120_000);
  let first: TestDaemon;
  let second: TestDaemon;

  before(async () => {
    [first, second] = await Promise.all([TestDaemon.start('m1'), TestDaemon.start('m2')]);
    await first.out('swarm', 'init');
    const token = await first.out('swarm', 'join-token', '-q', 'manager');
    await second.out('swarm', 'join', '--token', token, first.address);
    await waitFor('two voters', 60_000, async () => /Reachable/.test(await first.out('node', 'ls')));
  });
  after(() => Promise.all([first?.destroy(), second?.destroy()]));

  async function assertUnchecked(reason: RegExp, ...flags: string[]): Promise<void> {
    const { status, stdout, stderr } = await first.shoal('doctor', '--format', 'json', ...flags);
    assert.equal(status, 1);
    assert.match(stderr, reason);
    const [{ where, kind, what, note }, ...others] = JSON.parse(stdout) as [Finding, ...Finding[]];
    assert.deepEqual([where, kind, note, others], ['cluster', 'unchecked', undefined, []]);
    assert.match(what, reason);
  }

  it('prints the reason as JSON if there is no leader', async () => {
    await second.end('SIGKILL');
    await assertUnchecked(/leader/);
  });

  it('prints the reason as JSON if no manager answers', async () => {
    await first.end();
    await assertUnchecked(/shoal\.sock/);
    await assertUnchecked(/shoal\.sock/, '--fix');
  });

  it('prints only the error without --format, or after wrong usage', async () => {
    const [text, wrong] = [await first.shoal('doctor'), await first.shoal('doctor', '--format', 'xml')];
    assert.deepEqual([text.status, text.stdout, wrong.status, wrong.stdout], [1, '', 2, '']);
    assert.match(text.stderr, /^Error: /);
  });
});
