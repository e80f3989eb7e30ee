import assert from 'node:assert/strict';
import { ShoalError } from '../../proto/runtime/errors.ts';
import { startNode } from './node.ts';

describe('the announcement that a daemon stops', () => {
  for (const end of ['daemon', 'host'] as const) {
    it(`is sent to the leader when the ${end} stops`, async () => {
      const node = await startNode();
      await node.clock.runFor(node.agent.stop(end), 1_000);
      assert.deepEqual(node.managers.announcedEnds, [{ manager: 'm1:2377', hostStops: end === 'host' }]);
      assert.equal(node.agent.session.kind, 'stopped');
    });
  }

  it('is sent to the next leader when the current leader stops first', async () => {
    const node = await startNode({}, ['m1:2377', 'm2:2377']);
    node.managers.manager('m1:2377').isAlive = false;
    const announced = node.agent.stop('daemon');
    node.managers.leader = 'm2:2377';
    node.managers.kill('m1:2377');
    await node.clock.runFor(announced, 4_000);
    assert.deepEqual(node.managers.announcedEnds, [{ manager: 'm2:2377', hostStops: false }]);
  });

  it('is abandoned immediately when the managers don’t support such announcements', async () => {
    const node = await startNode();
    node.managers.refusesEnds = new ShoalError('not-supported', 'unknown service shoal.v1.Restart');
    await node.clock.runFor(node.agent.stop('daemon'), 10);
    assert.equal(node.agent.session.kind, 'stopped');
  });

  it('is abandoned after a few seconds when no manager answers', async () => {
    const node = await startNode();
    node.managers.kill('m1:2377');
    await node.clock.runFor(node.agent.stop('daemon'), 4_500);
    assert.equal(node.agent.session.kind, 'stopped');
  });

  it('is not sent for a restart while the engine does not answer', async () => {
    const node = await startNode();
    node.engine.crash();
    await node.clock.runFor(node.agent.stop('daemon'), 10);
    assert.deepEqual(node.managers.announcedEnds, []);
  });
});
