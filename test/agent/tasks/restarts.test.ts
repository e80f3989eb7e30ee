/** Tests the containers that an agent starts again, after an exit or when the managers resume their task. */
import assert from 'node:assert/strict';
import type { WireTask } from '../../../agent/message-conversion.ts';
import { projectServiceLabel } from '../../../proto/syntax/host-directory.ts';
import { startNode, type TestNode, wireTask } from '../node.ts';

type Restart = NonNullable<NonNullable<WireTask['spec']>['restart']>;

function kept(restart: Restart, container = {}): WireTask {
  return wireTask('t1', 'web:1', {
    restarts_in_place: true,
    service_annotations: { name: 'web', labels: { [projectServiceLabel]: 'web' } },
    spec: { container: { image: 'web:1', ...container }, restart },
  });
}

async function running(task: WireTask): Promise<{ node: TestNode; id: string }> {
  const node = await startNode();
  node.managers.assign(task);
  await node.untilState('t1', 'RUNNING');
  return { node, id: node.engine.states()[0]!.id };
}

/** Returns the state and the number of restarts that the managers know after a while. */
async function outcome(node: TestNode, afterMs = 5_000): Promise<string> {
  await node.clock.run(afterMs);
  const { state, restart_count: count = 0 } = node.managers.last('t1')!;
  return `${state} ${count}`;
}

const seconds = (count: number) => ({ seconds: String(count) });
const checked = { healthcheck: { test: ['CMD', 'true'] } };

describe('agent: a container that restarts in place', () => {
  const table: [string, Restart, exits: number[], expected: string][] = [
    ['always restarts', { condition: 'ANY' }, [0, 1, 137], 'RUNNING 3'],
    ['restarts after a failure', { condition: 'ON_FAILURE' }, [1, 0], 'COMPLETE 1'],
    ['is not restarted without a condition', {}, [1], 'FAILED 0'],
    ['gives up after its attempts', { condition: 'ON_FAILURE', max_attempts: '2' }, [1, 1, 1], 'FAILED 2'],
    [
      'forgets attempts before its window',
      { condition: 'ANY', max_attempts: '1', window: seconds(3) },
      [1, 1],
      'RUNNING 2',
    ],
    ['waits for a stated delay', { condition: 'ANY', delay: seconds(60) }, [1], 'STARTING 1'],
  ];
  for (const [title, restart, exits, expected] of table) {
    it(title, async () => {
      const { node, id } = await running(kept(restart));
      for (const code of exits) {
        node.engine.exit(id, code);
        await node.clock.run(5_000);
      }
      assert.equal(await outcome(node, 0), expected);
      assert.equal(node.engine.calls.create, 1);
    });
  }

  it('reports that the node’s lack of memory has caused the last exit', async () => {
    const { node, id } = await running(kept({ condition: 'ANY', delay: seconds(60) }));
    node.engine.killProcessForNode(id);
    node.engine.exit(id, 137);
    assert.equal(await outcome(node), 'STARTING 1');
    assert.match(node.managers.last('t1')!.message!, /^restarting after .*OOM: the node ran out of memory/);
  });

  it('blames the node for a kill that it has caused, also if the container survives it at first', async () => {
    const { node, id } = await running(kept({}));
    node.engine.killProcessForNode(id);
    await node.until(() => /^OOM: the node ran out of memory/.test(node.managers.last('t1')!.err ?? ''));
    assert.equal(node.managers.last('t1')!.state, 'RUNNING');
    node.engine.exit(id, 1);
    await node.untilState('t1', 'FAILED');
    assert.match(
      node.managers.last('t1')!.err!,
      /^task: non-zero exit \(1\): OOM: the node ran out of memory/,
    );
  });

  it('reports a kill for memory as an exit if the container ends, and apart from later exits if it survives', async () => {
    const { node, id } = await running(kept({ condition: 'ANY' }));
    const reported = async () => {
      await node.clock.run(5_000);
      const { last_exit: exit, process_killed_at: killedAt } = node.managers.last('t1')!;
      return [exit?.exit_code, exit?.is_out_of_memory, killedAt !== undefined];
    };
    node.engine.killProcessAtLimit(id);
    await node.clock.run(500);
    node.engine.exit(id, 137);
    assert.deepEqual(await reported(), [137, true, false]);
    node.engine.killProcessAtLimit(id);
    assert.deepEqual(await reported(), [137, true, true]);
    node.engine.exit(id, 1);
    assert.deepEqual(await reported(), [1, undefined, false]);
  });

  it('reports the kills that a container survives at most once a minute', async () => {
    const { node, id } = await running(kept({}));
    const reported = new Set<unknown>();
    for (let kill = 0; kill < 20; kill += 1) {
      node.engine.killProcessAtLimit(id);
      await node.clock.run(5_000);
      reported.add(node.managers.last('t1')!.process_killed_at!.seconds);
    }
    assert.equal(reported.size, 2);
  });

  it('runs again within 5 s of each crash without managers, and then reports the count and the first and last exit', async () => {
    const { node, id } = await running(kept({ condition: 'ANY' }));
    node.managers.kill('m1:2377');
    for (let crash = 1; crash <= 10; crash += 1) {
      node.engine.exit(id, crash);
      await node.clock.run(5_000);
      assert.equal(node.engine.states()[0]!.phase, 'running');
    }
    const [stored] = (await node.taskStore.load()).tasks;
    assert.deepEqual(
      [stored!.status.restartCount, stored!.status.firstExit?.exitCode, stored!.status.lastExit?.err],
      [10, 1, 'task: non-zero exit (10)'],
    );
  });

  for (const [title, change] of [
    ['is to stop', { desired_state: 'SHUTDOWN' }],
    ['was killed by a user', { restarts_in_place: false }],
  ] as const) {
    it(`stays down if it ${title} while it waits`, async () => {
      const task = kept({ condition: 'ANY', delay: seconds(10) });
      const { node, id } = await running(task);
      node.engine.exit(id, 137);
      await node.untilState('t1', 'STARTING');
      node.managers.assign({ ...task, ...change });
      assert.match(await outcome(node, 60_000), /^(SHUTDOWN|FAILED)/);
      assert.equal(node.engine.calls.start, 1);
    });
  }

  it('leaves an exit that came with the engine’s to the managers', async () => {
    const { node } = await running(kept({ condition: 'ANY' }));
    node.engine.crash();
    node.engine.recover({ containersSurvive: false });
    assert.equal(await outcome(node), 'FAILED 0');
    assert.equal(node.managers.last('t1')!.is_interrupted, true);
  });

  it('leaves a restart that was due before the daemon’s own to the managers', async () => {
    const { node, id } = await running(kept({ condition: 'ANY', delay: seconds(10) }));
    node.engine.exit(id, 1);
    await node.untilState('t1', 'STARTING');
    await node.restart();
    assert.equal(await outcome(node, 60_000), 'FAILED 1');
    assert.equal(node.managers.last('t1')!.is_interrupted, true);
  });

  it('is restarted when it becomes unhealthy', async () => {
    const { node, id } = await running(kept({ condition: 'ANY' }, checked));
    node.engine.setHealth(id, 'unhealthy');
    assert.equal(await outcome(node), 'RUNNING 1');
  });

  it('only leaves the traffic while it is unhealthy, if it would not be restarted', async () => {
    const { node, id } = await running(kept({}, checked));
    node.engine.setHealth(id, 'unhealthy');
    assert.equal(await outcome(node, 60_000), 'STARTING 0');
    assert.equal(node.managers.last('t1')!.is_unhealthy, true);
    node.engine.setHealth(id, 'healthy');
    assert.equal(await outcome(node), 'RUNNING 0');
    assert.deepEqual([node.engine.calls.stop, node.managers.last('t1')!.is_unhealthy], [0, undefined]);
  });

  it('has each line of each run followed once', async () => {
    const { node, id } = await running(kept({ condition: 'ANY' }));
    node.managers.subscribe({ id: 'sub', selector: { task_ids: ['t1'] }, options: { follow: true } });
    for (const line of ['one', 'two', 'three']) {
      node.engine.write(id, line);
      node.engine.exit(id, 1);
      await node.clock.run(5_000);
    }
    assert.equal(
      node.managers.logLines.map(({ data }) => Buffer.from(data as Uint8Array)).join(''),
      'one\ntwo\nthree\n',
    );
  });

  for (const isGone of [false, true]) {
    it(`is ${isGone ? 'created anew if it is gone' : 'the same'} when its task is resumed`, async () => {
      const task = kept({}, { mounts: [{ type: 'VOLUME', source: 'data', target: '/data' }] });
      const { node, id } = await running(task);
      node.managers.assign({ ...task, desired_state: 'SHUTDOWN' });
      assert.equal(await outcome(node), 'SHUTDOWN 0');
      if (isGone) node.engine.vanish(id);
      const status = { state: 'ASSIGNED', round: 1, container: { container_id: id } } as const;
      node.managers.assign({ ...task, status, desired_state: 'READY' });
      assert.equal(await outcome(node), 'READY 0');
      node.managers.assign({ ...task, status });
      assert.equal(await outcome(node), 'RUNNING 0');
      assert.equal(node.managers.last('t1')!.round, 1);
      assert.equal(node.engine.calls.create, isGone ? 2 : 1);
    });
  }
});
