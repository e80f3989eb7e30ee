import assert from 'node:assert/strict';
import { once } from 'node:events';
import { connect, createServer } from 'node:net';
import { pipeline } from 'node:stream';
import { freePort, TestDaemon, waitFor } from '../../clusters/daemon.ts';

describe('a manager that the leader can’t reach', () => {
  let m1: TestDaemon;
  let m2: TestDaemon;

  beforeEach(async () => {
    [m1, m2] = await Promise.all([TestDaemon.start('m1'), TestDaemon.start('m2')]);
    await m1.out('swarm', 'init');
  });

  afterEach(() => Promise.all([m1?.destroy(), m2?.destroy()]));

  async function join(role: string, advertised: string) {
    const token = await m1.out('swarm', 'join-token', '-q', role);
    return m2.shoal('swarm', 'join', '--token', token, '--advertise-addr', advertised, m1.address);
  }

  it('is refused if another node answers at its address, also on promotion', async () => {
    const otherNode = /can't become a manager: .* \(another host or program answers/;
    assert.match((await join('manager', m1.address)).stderr, otherNode);
    assert.equal(await m1.out('node', 'ls', '--format', '{{.Hostname}}'), 'm1');
    assert.equal((await join('worker', m1.address)).status, 0);
    for (const flags of [[], ['--demote', 'm1']])
      assert.match((await m1.shoal('node', 'promote', 'm2', ...flags)).stderr, otherNode);
    assert.equal(await m1.out('node', 'inspect', '-f', '{{.Spec.Role}}', 'm2'), 'worker');
  });

  it('doesn’t count as a manager, and gets its vote after a restart with the right address', async () => {
    // Only the check before the join gets through, so the node is added but never receives the log.
    const port = await freePort();
    const forwarder = createServer((socket) => {
      forwarder.close();
      pipeline(socket, connect(m2.port, '127.0.0.1'), socket, () => {});
    });
    await once(forwarder.listen(port, '127.0.0.1'), 'listening');
    assert.equal((await join('manager', `127.0.0.1:${port}`)).status, 0);
    const { stdout } = await m1.shoal('doctor');
    assert.match(stdout, /m2: it is meant to be a manager, but has no vote yet/);
    assert.doesNotMatch(stdout, /2 managers/);

    await m2.end();
    await m2.run(['--advertise-addr', `localhost:${m2.port}`]);
    await waitFor('m2 to vote', 30_000, async () => {
      const status = await m1.out('node', 'inspect', '-f', '{{.ManagerStatus.Reachability}}', 'm2');
      return status === 'reachable';
    });
  });
});
