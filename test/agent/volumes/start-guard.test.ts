import assert from 'node:assert/strict';
import type { WireTask } from '../../../agent/message-conversion.ts';
import { asId, type VolumeId } from '../../../proto/objects/ids.ts';
import type { VolumeMarker } from '../../../proto/objects/volume.ts';
import { delay } from '../../../proto/runtime/runtime.ts';
import { type TaskVolume, taskVolumesLabel } from '../../../proto/volumes/task-volumes.ts';
import { plain } from '../../plain.ts';
import { startNode, type TestNode, wireTask } from '../node.ts';

const id = asId<VolumeId>('volume1');
const marker = (Generation: number, ID = 'volume1'): VolumeMarker => ({ ID: asId(ID), Generation });

interface TaskOptions extends Partial<WireTask> {
  readonly record?: Partial<TaskVolume>;
  readonly image?: string;
  readonly readonly?: boolean;
  readonly options?: Record<string, string>;
}

/** A task that mounts the volume `data`, and takes 20 s to stop. */
function task(
  taskId: string,
  { record, image = 'db:1', readonly = false, options = { size: '1g' }, ...over }: TaskOptions = {},
): WireTask {
  const mount = {
    type: 'VOLUME',
    source: 'data',
    target: '/data',
    readonly,
    volume_options: { labels: { a: 'b' }, driver_config: { options } },
  } as const;
  const labels = { 'shoal.simulated.stop-ms': '20000' };
  const records = JSON.stringify([{ name: 'data', id, generation: 2, ...record }]);
  return wireTask(taskId, image, {
    spec: { container: { image, labels, mounts: [mount], stop_grace_period: { seconds: '60' } } },
    ...(record && { annotations: { labels: { [taskVolumesLabel]: records } } }),
    ...over,
  });
}

async function run(node: TestNode, wire: WireTask, state = 'RUNNING'): Promise<string> {
  node.managers.assign(wire);
  await node.untilState(wire.id!, state);
  return node.managers.last(wire.id!)?.container?.container_id ?? '';
}

async function nodeWith(found: VolumeMarker | 'unmarked' | 'missing'): Promise<TestNode> {
  const node = await startNode();
  if (found !== 'missing') await node.engine.volumes.create('data', {});
  if (typeof found === 'object') await node.engine.volumes.writeMarker('data', found);
  return node;
}

const markerOn = (node: TestNode) => node.engine.volumes.stored.get('data')?.marker;
const running = (node: TestNode) =>
  node.engine.states().flatMap(({ phase, name }) => (phase === 'running' ? name : []));

/** Starts a container that belongs to no task of this node. */
async function foreign(node: TestNode, name: string, labels: Record<string, string>, ReadOnly = false) {
  const config = { HostConfig: { Mounts: [{ Type: 'volume', Source: 'data', ReadOnly }] } };
  const made = await node.clock.runFor(node.engine.create({ name, labels, image: 'db:1', config }), 1_000);
  await node.clock.runFor(node.engine.start(made.id), 1_000);
  return made.id;
}

describe('agent: the check of a task’s volumes', () => {
  it('replaces an unused volume that lacks the task’s options, but no volume with data', async () => {
    for (const generation of [0, 2]) {
      const node = await nodeWith(marker(generation));
      await run(node, task('first', { options: { type: 'tmpfs', device: 'tmpfs' } }));
      assert.equal(node.engine.volumes.stored.get('data')?.isExternal, generation === 0);
    }
  });

  for (const [expected, found, refusal] of [
    [undefined, 'missing'],
    [undefined, 'unmarked'],
    [undefined, marker(1)],
    [undefined, marker(0, 'released')],
    [undefined, marker(7, 'other')],
    [undefined, marker(3), /is newer than the managers expected/],
    ['volume', 'unmarked'],
    ['volume', 'missing', /is missing on node host-1/],
    ['volume', marker(0), /is missing/],
    ['volume', marker(3), /is newer/],
    ['marker', marker(2)],
    ['marker', 'missing', /is missing/],
    ['marker', 'unmarked', /is not the one that had the data/],
    ['marker', marker(2, 'other'), /is not the one that had the data/],
    ['marker', marker(1), /is an outdated copy/],
  ] as const) {
    it(`${refusal ? 'rejects' : 'starts'} a task that expects ${expected ?? 'nothing'} and finds ${JSON.stringify(found)}`, async () => {
      const node = await nodeWith(found);
      const before = new Map(node.engine.volumes.stored);
      await run(node, task('t1', { record: expected ? { expected } : {} }), refusal ? 'REJECTED' : 'RUNNING');
      if (!refusal) return assert.deepEqual(markerOn(node), marker(2));
      const { err = '' } = node.managers.last('t1')!;
      assert.match(err, refusal);
      assert.match(
        plain(err),
        /"shoal volume inspect --pretty data".*"shoal volume assign data NODE \[--empty\]"/,
      );
      assert.deepEqual([node.engine.states(), node.engine.volumes.stored], [[], before]);
    });
  }

  it('gives a new volume the mount’s labels and quota, and does not put the volume records on the container', async () => {
    const node = await startNode();
    await run(node, task('t1', { record: {} }));
    assert.deepEqual(node.engine.volumes.stored.get('data')?.labels, { a: 'b' });
    assert.deepEqual(node.engine.volumes.stored.get('data')?.options, { size: '1g' });
    assert.equal(node.engine.states()[0]?.labels[taskVolumesLabel], undefined);
  });

  it('rejects a task whose volume was replaced after an earlier task started on it, even before the managers learn of that start', async () => {
    const node = await startNode();
    await run(node, task('t1', { record: {} }));
    await run(node, task('t1', { record: {}, desired_state: 'SHUTDOWN' }), 'SHUTDOWN');
    await node.engine.volumes.writeMarker('data', undefined);
    await run(node, task('t2', { record: {} }), 'REJECTED');
    await run(node, task('t3', { record: { generation: 3 } }));
  });

  it('checks again just before the start, using the managers’ latest records', async () => {
    const node = await nodeWith(marker(2));
    await run(node, task('t1', { record: {}, desired_state: 'READY' }), 'READY');
    await run(node, task('t1', { record: { refusal: 'volume data is on node h2 now' } }), 'REJECTED');
    assert.equal(node.managers.last('t1')?.err, 'volume data is on node h2 now');
    await run(node, task('t2', { record: { expected: 'marker' }, desired_state: 'READY' }), 'READY');
    await node.engine.volumes.writeMarker('data', undefined);
    await run(node, task('t2', { record: { expected: 'marker' } }), 'REJECTED');
    assert.equal(node.engine.calls.start, 0);
  });

  it('keeps a new volume marked as unused until a task has started, and creates no volume when the image is missing', async () => {
    const node = await startNode();
    await run(node, task('t1', { record: {}, image: 'missing:1' }), 'REJECTED');
    assert.equal(node.engine.volumes.stored.size, 0);
    await run(node, task('t2', { record: {}, image: 'broken:1' }), 'FAILED');
    assert.deepEqual(markerOn(node), marker(0));
    node.managers.assign(task('t3', { record: {}, image: 'broken:1' }));
    await run(node, task('t4', { record: {}, slot: '2' }));
    await run(node, task('t5', { record: {}, image: 'broken:1', slot: '3' }), 'FAILED');
    assert.deepEqual(markerOn(node), marker(2));
  });

  it('removes a volume’s "unused" marker once another container, or a task with no volume record, can write to the volume', async () => {
    const node = await nodeWith(marker(0));
    await run(node, task('t1', { readonly: true }));
    await foreign(node, 'reader', {}, true);
    await node.clock.run(1_000);
    assert.deepEqual(markerOn(node), marker(0));
    await foreign(node, 'writer', {});
    await node.until(() => markerOn(node) === undefined);
    await node.engine.volumes.writeMarker('data', marker(0));
    await run(node, task('t2', { slot: '2' }));
    assert.equal(markerOn(node), undefined);
  });

  it('reports what a task is waiting for when the first start on its volume is slow', async () => {
    const node = await startNode({ startMs: [7_000, 7_000] });
    for (const slot of ['1', '2']) node.managers.assign(task(`t${slot}`, { record: {}, slot }));
    await node.untilState('t2', 'STARTING');
    await node.clock.runFor(delay(node.clock, 1_500), 2_000);
    for (const taskId of ['t1', 't2'])
      assert.equal(node.managers.last(taskId)?.message, 'waiting for the engine to start its container');
  });

  it('checks only that the volume exists when the agent can’t see the engine’s directories', async () => {
    const node = await startNode();
    node.engine.volumes.areVisible = false;
    await run(node, task('t1', { record: { expected: 'volume' } }), 'REJECTED');
    await run(node, task('t2', { record: {} }));
    await run(node, task('t3', { record: { expected: 'volume' }, slot: '2' }));
    assert.equal(markerOn(node), undefined);
  });
});

describe('agent: a single writer per volume', () => {
  async function waits(node: TestNode, wire: WireTask, container: string): Promise<void> {
    node.managers.assign(wire);
    await node.clock.run(10_000);
    const { state, message = '' } = node.managers.last(wire.id!)!;
    assert.equal(state, 'STARTING');
    assert.ok(
      message.startsWith(`waiting for container ${container} to stop, because it writes to volume data`),
      message,
    );
    assert.deepEqual(running(node), [container]);
  }

  for (const [what, retire] of [
    [
      'is being stopped',
      (node: TestNode) => node.managers.assign(task('old', { desired_state: 'SHUTDOWN' })),
    ],
    ['is no longer assigned', (node: TestNode) => node.managers.unassign('old')],
  ] as const) {
    it(`waits for the container of a task that ${what}`, async () => {
      const node = await startNode();
      await run(node, task('old'));
      retire(node);
      await waits(node, task('new'), 'web.1.old');
      await node.untilState('new', 'RUNNING');
      assert.deepEqual(running(node), ['web.1.new']);
    });
  }

  it('waits for a previous service’s task that still runs in the same slot, and can stop the waiting task', async () => {
    const node = await startNode();
    await run(node, task('old'));
    await waits(node, task('new', { service_id: 'service2' }), 'web.1.old');
    await run(node, task('new', { service_id: 'service2', desired_state: 'SHUTDOWN' }), 'SHUTDOWN');
    assert.equal(node.engine.calls.start, 1);
  });

  it('starts only one of two tasks for the same slot that arrive together', async () => {
    const node = await startNode({ startMs: [500, 500] });
    node.managers.assign(task('old'));
    await waits(node, task('new', { service_id: 'service2' }), 'web.1.old');
  });

  it('waits for another cluster’s container in the same slot, and leaves that container alone', async () => {
    const node = await startNode();
    const other = await foreign(node, 'web.1.swarm', {
      'com.docker.swarm.task.name': 'web.1.swarm',
      'com.docker.swarm.node.id': 'swarm-node',
      'com.docker.swarm.service.id': 'service1',
    });
    await waits(node, task('new'), 'web.1.swarm');
    assert.match(node.managers.last('new')?.message ?? '', /another cluster or node on the same engine/);
    node.engine.exit(other, 0);
    await node.untilState('new', 'RUNNING');
    await node.clock.runFor(node.engine.start(other), 1_000);
  });

  it('waits for a leftover container that is being removed after a restart of the daemon', async () => {
    const node = await startNode();
    const old = await run(node, task('old'));
    node.engine.remove = async () => {};
    node.managers.unassignSilently('old');
    node.taskStore.tasks.clear();
    await node.restart();
    await waits(node, task('new', { slot: '2' }), 'web.1.old');
    node.engine.vanish(old);
    await node.untilState('new', 'RUNNING');
  });

  const labelled = (labels: Record<string, string>) => ({ service_annotations: { name: 'web', labels } });
  for (const [what, old, next] of [
    ['a wanted task of its service', {}, {}],
    [
      'a wanted task of another service',
      {},
      { service_id: 'service2', service_annotations: { name: 'worker' } },
    ],
    ['a task that only reads', { readonly: true, desired_state: 'SHUTDOWN' }, {}],
    ['anything when it only reads', { desired_state: 'SHUTDOWN' }, { readonly: true }],
    [
      'anything with shoal.volume.overlap',
      { desired_state: 'SHUTDOWN' },
      labelled({ 'shoal.volume.overlap': 'true' }),
    ],
  ] as const satisfies readonly [string, TaskOptions, TaskOptions][]) {
    it(`does not wait for ${what}`, async () => {
      const node = await startNode();
      await run(node, task('old', { ...old, desired_state: 'RUNNING' }));
      node.managers.assign(task('old', old));
      await run(node, task('new', next));
      assert.equal(running(node).length, 2);
    });
  }

  it('prevents the container of a finished task from starting again', async () => {
    const node = await startNode();
    const old = await run(node, task('old'));
    node.engine.exit(old, 1);
    await node.untilState('old', 'FAILED');
    await assert.rejects(node.clock.runFor(node.engine.start(old), 1_000), /has ended/);
  });

  it('prevents an old container from restarting before the next writer starts, if this was not done when the old task finished', async () => {
    const node = await startNode();
    const old = await run(node, task('old', labelled({ 'shoal.volume.overlap': 'true' })));
    node.engine.exit(old, 1);
    await node.untilState('old', 'FAILED');
    await run(node, task('new'));
    await assert.rejects(node.clock.runFor(node.engine.start(old), 1_000), /has ended/);
  });

  it('stops a finished task’s container when someone starts the container, even after a restart of the daemon', async () => {
    const node = await startNode();
    const container = await run(node, wireTask('t1'));
    node.engine.exit(container, 1);
    await node.untilState('t1', 'FAILED');
    for (const stops of [1, 2]) {
      await node.clock.runFor(node.engine.start(container), 1_000);
      await node.clock.run(1_000);
      assert.deepEqual([running(node), node.engine.calls.stop], [[], stops]);
      await node.restart();
      await node.clock.run(1_000);
    }
  });
});
