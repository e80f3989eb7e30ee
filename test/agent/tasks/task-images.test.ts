/** Tests what the agent reports about the image of a task. */
import assert from 'node:assert/strict';
import type { Engine, PullOccasion } from '../../../agent/engine/engine.ts';
import { startNode, type TestNode, wireTask } from '../node.ts';

/** Makes the engine report the image of each container. */
function withImages({ engine }: TestNode): void {
  const [inspect, list] = [engine.inspect.bind(engine), engine.list.bind(engine)];
  const images: Partial<Engine> = {
    inspect: async (id) => ({ ...(await inspect(id)), imageId: 'image1' }),
    list: async (labels) => (await list(labels)).map((state) => ({ ...state, imageId: 'image1' })),
    imageDigests: async (imageId) => [`digest of ${imageId}`],
  };
  Object.assign(engine, images);
}

describe('agent: the image of a task', () => {
  it('has its digests reported with the first "running" status, unless the task already specifies a digest', async () => {
    const node = await startNode();
    withImages(node);
    node.managers.assign(wireTask('t1'));
    node.managers.assign(wireTask('t2', 'web:1@sha256:1'));
    for (const id of ['t1', 't2']) await node.untilState(id, 'RUNNING');
    const running = node.managers.reports.filter(({ status }) => status.state === 'RUNNING');
    assert.equal(running.length, 2);
    assert.deepEqual(node.managers.last('t1')?.image_digests, ['digest of image1']);
    assert.equal(node.managers.last('t2')?.image_digests, undefined);
  });

  it('has its digests reported after a daemon upgrade, even for an exited task, and the status timestamp stays the same', async () => {
    const node = await startNode();
    for (const id of ['t1', 't2']) node.managers.assign(wireTask(id));
    for (const id of ['t1', 't2']) await node.untilState(id, 'RUNNING');
    node.engine.exit(node.managers.last('t2')!.container!.container_id!, 0);
    await node.untilState('t2', 'COMPLETE');
    const { timestamp } = node.managers.last('t1')!;
    await node.clock.run(60_000);
    withImages(node);
    await node.restart();
    await node.until(() => ['t1', 't2'].every((id) => node.managers.last(id)?.image_digests?.length === 1));
    assert.deepEqual(node.managers.last('t1')?.timestamp, timestamp);
  });

  it('is pulled for the task’s revision, and the pull’s warning survives a restart', async () => {
    const node = await startNode();
    const engine: Engine = node.engine;
    const occasions: (PullOccasion | undefined)[] = [];
    engine.pull = async (_image, _auth, _signal, occasion) => {
      occasions.push(occasion);
      return { warning: 'the pull failed' };
    };
    node.managers.assign(wireTask('t1', 'web:1', { spec_version: { index: '7' }, is_update: true }));
    await node.untilState('t1', 'RUNNING');
    node.managers.reports.length = 0;
    await node.restart();
    await node.untilState('t1', 'RUNNING');
    const { err, pull_warning } = node.managers.last('t1')!;
    assert.deepEqual([err, pull_warning], ['', 'the pull failed']);
    assert.deepEqual(occasions, [{ revision: '7', isUpdate: true }]);
  });
});
