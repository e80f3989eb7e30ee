/** Tests restarts of a daemon, with and without surviving containers. */
import assert from 'node:assert/strict';
import { containerLabels } from '../../agent/engine/container-spec.ts';
import { engineUnavailableLabel } from '../../proto/objects/node-labels.ts';
import { delay } from '../../proto/runtime/runtime.ts';
import { nodeId, startNode, type TestNode, wireTask } from './node.ts';

const only = async (node: TestNode) => {
  const containers = await node.engine.list({});
  assert.equal(containers.length, 1);
  return containers[0]!;
};

describe('a restarted agent', () => {
  it('finds running containers and leaves them unchanged', async () => {
    const node = await startNode();
    for (const id of ['t1', 't2', 't3']) node.managers.assign(wireTask(id));
    await node.until(() => ['t1', 't2', 't3'].every((id) => node.managers.last(id)?.state === 'RUNNING'));
    const before = await node.engine.list({});
    const { create, start, stop, remove, pull } = node.engine.calls;
    node.managers.reports.length = 0;
    await node.restart();
    await node.until(() => ['t1', 't2', 't3'].every((id) => node.managers.last(id)?.state === 'RUNNING'));
    await node.clock.run(60_000);
    const { calls } = node.engine;
    assert.deepEqual(
      { create, start, stop, remove, pull },
      { create: calls.create, start: calls.start, stop: calls.stop, remove: calls.remove, pull: calls.pull },
    );
    assert.deepEqual(await node.engine.list({}), before);
    assert.deepEqual(new Set(node.managers.reports.map(({ status }) => status.state)), new Set(['RUNNING']));
  });

  it('removes a container that the engine creates after its task was removed', async () => {
    const node = await startNode();
    const task = wireTask('t1', 'web:1', { desired_state: 'READY' });
    node.managers.assign(task);
    await node.untilState('t1', 'READY');
    await node.restart();
    node.managers.unassign('t1');
    await node.until(() => node.engine.states().length === 0);
    const labels = containerLabels(task, { id: nodeId, hostname: 'host-1', architecture: '', os: '' });
    await node.clock.runFor(node.engine.create({ name: 'late', labels, image: 'web:1', config: {} }), 1_000);
    await node.until(() => node.engine.states().length === 0);
  });

  it('removes a container that the previous daemon requested and the engine creates only after the restart', async () => {
    const node = await startNode();
    const task = wireTask('t1', 'web:1', { status: { state: 'PREPARING' }, desired_state: 'SHUTDOWN' });
    node.managers.assign(task);
    await node.untilState('t1', 'SHUTDOWN');
    const labels = containerLabels(task, { id: nodeId, hostname: 'host-1', architecture: '', os: '' });
    await node.clock.runFor(node.engine.create({ name: 'late', labels, image: 'web:1', config: {} }), 1_000);
    node.managers.unassign('t1');
    await node.until(() => node.engine.states().length === 0);
  });

  it('reports containers that exited while the daemon was down', async () => {
    const node = await startNode();
    node.managers.assign(wireTask('t1'));
    await node.untilState('t1', 'RUNNING');
    await node.agent.stop();
    node.engine.exit((await only(node)).id, 3);
    await node.restart();
    await node.untilState('t1', 'FAILED');
    assert.equal(node.managers.last('t1')!.err, 'task: non-zero exit (3)');
    assert.equal(node.engine.calls.start, 1);
  });

  for (const [took, listMs] of [
    ['a moment', 2_000],
    ['too long', 20_000],
  ] as const) {
    it(`does not report itself as available before the engine has listed the containers, when the listing took ${took}`, async () => {
      const node = await startNode();
      node.managers.assign(wireTask('t1'));
      await node.untilState('t1', 'RUNNING');
      await node.agent.stop();
      node.engine.exit((await only(node)).id, 3);
      const list = node.engine.list.bind(node.engine);
      node.engine.list = async (labels) => {
        await delay(node.clock, listMs);
        return list(labels);
      };
      node.managers.reports.length = 0;
      node.managers.descriptions.length = 0;
      await node.restart();
      await node.untilState('t1', 'FAILED');
      const toldOfEngine = () =>
        node.managers.descriptions.map(({ engine }) => engine?.labels?.[engineUnavailableLabel]);
      if (took === 'a moment') {
        assert.deepEqual(
          node.managers.reports.map(({ status }) => status.state),
          ['FAILED'],
        );
      } else {
        assert.match(toldOfEngine()[0] ?? '', /has not reported the state of its containers yet/);
      }
      await node.until(() => toldOfEngine().at(-1) === undefined);
    });
  }

  it('finds containers by label when the stored state is lost, and starts no task twice', async () => {
    const node = await startNode();
    node.managers.assign(wireTask('t1'));
    await node.untilState('t1', 'RUNNING');
    await node.agent.stop();
    await node.taskStore.clear();
    node.managers.reports.length = 0;
    await node.restart();
    await node.untilState('t1', 'RUNNING');
    assert.equal(node.engine.calls.create, 1);
    assert.equal((await only(node)).phase, 'running');
  });

  it('reports a container that exited before its task was assigned again', async () => {
    const node = await startNode();
    node.managers.assign(wireTask('t1'));
    await node.untilState('t1', 'RUNNING');
    await node.agent.stop();
    await node.taskStore.clear();
    node.managers.manager('m1:2377').isSilent = true;
    await node.restart();
    await node.clock.run(5_000);
    node.engine.exit((await only(node)).id, 3);
    await node.clock.run(5_000);
    node.managers.manager('m1:2377').isSilent = false;
    await node.untilState('t1', 'FAILED');
    assert.equal(node.engine.calls.create, 1);
  });

  it('reports again that a task is prepared if no manager has received that report', async () => {
    const node = await startNode();
    node.managers.refusesReports = true;
    node.managers.assign(wireTask('t1', 'web:1', { desired_state: 'READY' }));
    await node.until(() => node.engine.calls.create === 1);
    await node.clock.run(1_000);
    await node.restart();
    node.managers.refusesReports = false;
    await node.untilState('t1', 'READY');
    assert.equal(node.engine.calls.create, 1);
  });

  it('waits for the secrets of a task whose preparation was interrupted', async () => {
    const node = await startNode({ pullMs: [5_000, 5_000] });
    const secrets = [{ secret_id: 's1', secret_name: 'key', file: { name: 'key' } }];
    node.managers.assign(wireTask('t1', 'web:1', { spec: { container: { image: 'web:1', secrets } } }), {
      action: 'UPDATE',
      assignment: { secret: { id: 's1', spec: { data: Buffer.from('hush') } } },
    });
    await node.untilState('t1', 'PREPARING');
    node.managers.manager('m1:2377').isSilent = true;
    await node.restart();
    await node.clock.run(20_000);
    assert.equal(node.engine.calls.create, 0);
    node.managers.manager('m1:2377').isSilent = false;
    await node.untilState('t1', 'RUNNING');
  });

  it('recreates a possibly incomplete container exactly once', async () => {
    const node = await startNode();
    const task = wireTask('t1');
    const host = { id: nodeId, hostname: 'host-1', architecture: 'x86_64', os: 'linux' };
    await node.clock.runFor(
      node.engine.create({
        name: 'web.1.t1',
        labels: containerLabels(task, host),
        image: 'web:1',
        config: {},
      }),
      1_000,
    );
    node.managers.assign(task);
    await node.untilState('t1', 'RUNNING');
    assert.equal((await only(node)).phase, 'running');
  });

  it('removes containers of unknown tasks, and of tasks that were removed in the meantime', async () => {
    const node = await startNode();
    node.managers.assign(wireTask('t1'));
    node.managers.assign(wireTask('t2'));
    await node.untilState('t2', 'RUNNING');
    await node.untilState('t1', 'RUNNING');
    await node.agent.stop();
    node.managers.unassignSilently('t1');
    node.managers.unassignSilently('t2');
    node.taskStore.drop('t2');
    await node.restart();
    await node.clock.run(5_000);
    assert.deepEqual(await node.engine.list({}), []);
  });

  it('keeps running without managers, and reports all changes when a manager is back', async () => {
    const node = await startNode();
    node.managers.assign(wireTask('t1'));
    await node.untilState('t1', 'RUNNING');
    node.managers.kill('m1:2377');
    await node.clock.run(20_000);
    node.engine.exit((await only(node)).id, 1);
    await node.clock.run(20_000);
    assert.equal(node.managers.last('t1')!.state, 'RUNNING');
    node.managers.manager('m1:2377').isAlive = true;
    await node.untilState('t1', 'FAILED');
    assert.equal(node.engine.calls.stop, 0);
  });
});
