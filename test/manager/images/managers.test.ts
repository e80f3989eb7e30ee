/** Tests how blobs are copied between real managers and served to nodes, over real TLS and disks. */

import assert from 'node:assert/strict';
import { randomBytes } from 'node:crypto';
import { existsSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { buffer } from 'node:stream/consumers';
import { ClusterImages } from '../../../agent/images/images.ts';
import { realClock, realRandom } from '../../../cli/runtime.ts';
import { newMeta } from '../../../manager/model/change.ts';
import { latestFeatureVersion } from '../../../manager/model/feature-version.ts';
import { askManager, readBlob } from '../../../proto/images/blob-requests.ts';
import { asId, newId } from '../../../proto/objects/ids.ts';
import type { Task } from '../../../proto/objects/objects.ts';
import { waitFor } from '../../agent/wait.ts';
import { serviceSpec, succeeds } from '../api/access/two-stacks.ts';
import { TestApi, TestHost } from '../api/host.ts';
import { boundMs, ManagersOnPorts, type Seat } from '../managers-on-ports.ts';
import { digestOf, push, testImage } from './test-image.ts';

describe('images: distribution to managers and nodes', function () {
  this.timeout(120_000);
  const layer = randomBytes(3 * 2 ** 20);
  const blob = { Digest: digestOf(layer), Size: layer.length };
  const image = testImage(layer, 'top');
  let managers: ManagersOnPorts;
  let api: TestApi;

  async function form(count: number): Promise<Seat[]> {
    managers = await ManagersOnPorts.form(count);
    const host = new TestHost();
    host.become({ kind: 'manager', cluster: managers.leader().cluster() });
    api = await TestApi.start(host);
    await waitFor(
      () => store().cluster()?.FeatureVersion === latestFeatureVersion,
      boundMs,
      'the feature version',
    );
    return [...managers.seats];
  }

  afterEach(async () => {
    await api.close();
    await managers.close();
    assert.deepEqual(managers.failures, []);
  });

  const store = () => managers.leader().manager.store;
  const filesOn = (seat: Seat) =>
    existsSync(managers.blobFolder(seat)) ? readdirSync(managers.blobFolder(seat)) : [];
  const layerOn = (seat: Seat) => join(managers.blobFolder(seat), blob.Digest.slice('sha256:'.length));
  const allHave = (seats: Seat[], count: number) =>
    waitFor(
      () => seats.every((seat) => filesOn(seat).length === count && !filesOn(seat).join().includes('.')),
      boundMs,
      `${count} blobs on each manager`,
    );
  const as = ({ identity }: Seat) => ({ identity, clock: realClock, signal: new AbortController().signal });

  /** Creates a worker with a task that uses `Image`. No agent runs the task. The service needs the task's slot, so the task isn't removed. */
  async function workerWith(Image: string): Promise<Seat> {
    const worker = await managers.node('worker');
    const { ID } = (
      await succeeds(
        api.post('/services/create', {
          ...serviceSpec('app', undefined, { Image }),
          Mode: { Replicated: { Replicas: 1 } },
        }),
      )
    ).json;
    const object: Task = {
      ...newMeta(newId<Task['ID']>(realRandom)),
      ServiceID: asId(ID),
      RevisionID: store().get('service', ID)!.Private.RevisionID,
      Slot: 1,
      NodeID: worker.nodeId,
      Labels: {},
      Status: { Timestamp: new Date().toISOString(), State: 'running', Message: '' },
      DesiredState: 'running',
      Private: {},
    };
    const index = await managers.leader().manager.propose([{ op: 'create', kind: 'task', object }]);
    const hasTask = ({ server }: Seat) => !server || server.manager.store.index >= index;
    await waitFor(() => managers.seats.every(hasTask), boundMs, 'the task on all managers');
    return worker;
  }

  it('an image is committed once a majority of managers has it, is later copied to the others, and is deleted from all on removal', async () => {
    const seats = await form(3);
    const [, second, third] = seats as [Seat, Seat, Seat];
    await managers.stop(third);
    await push(api, 'app', image);
    assert.equal(filesOn(second).length, 3);
    const copies = async () => (await api.get('/swarm/images?copies=true')).json[0].Copies;
    assert.deepEqual(await copies(), { Complete: 2, Incomplete: 0, Unknown: 1 });
    await managers.start(third, { kind: 'resume', unlockKey: undefined });
    await allHave(seats, 3);
    await succeeds(api.delete('/swarm/images?name=app'));
    await allHave(seats, 0);
  });

  it('a push stores nothing when too few managers can write the blobs, and the error names the failing managers', async () => {
    const [, second] = (await form(2)) as [Seat, Seat];
    writeFileSync(join(managers.blobFolder(second), '..'), 'a file in place of the directory');
    await assert.rejects(push(api, 'app', image), /2 of 2 managers must have the layers.*manager1: /);
    assert.equal(store().count('image'), 0);
  });

  it('a manager is demoted only when the other managers have its blobs', async () => {
    const [first, second] = (await form(2)) as [Seat, Seat];
    await push(api, 'app', image);
    await allHave([first, second], 3);
    // The manager does not notice the missing file, because it rescans its directory only after certain events.
    rmSync(layerOn(first));
    const node = store().get('node', second.nodeId)!;
    const object = { ...node, Spec: { ...node.Spec, Role: 'worker' as const } };
    const { manager } = managers.leader();
    await manager.propose([{ op: 'merge', kind: 'node', id: node.ID, fields: { Spec: object.Spec } }]);
    await waitFor(() => manager.raft.status().members.length === 1, boundMs, 'the demotion');
    assert.ok(readFileSync(layerOn(first)).equals(layer));
  });

  it('a worker can pull only the images of its own tasks, even while there is no leader', async () => {
    const [first, second] = (await form(2)) as [Seat, Seat];
    const { Reference } = await push(api, 'app', image);
    const other = await push(api, 'other', testImage('private'));
    const worker = await workerWith(Reference);
    await managers.stop(first);
    const addresses = () => [first.address, second.address];
    assert.ok((await buffer(readBlob(addresses(), blob, Reference, as(worker)))).equals(layer));
    const hidden = { Digest: digestOf('private'), Size: 7 };
    const read = (reference: string | undefined) =>
      buffer(readBlob([second.address], hidden, reference, as(worker)));
    await assert.rejects(read(Reference), /the image has no such blob/);
    await assert.rejects(read(other.Reference), /has no task with this image/);
    await assert.rejects(read(undefined), /has no task with this image/);
    await assert.rejects(askManager(second.address, 'list', {}, as(worker)), /is not a manager/);
  });

  it('a removed worker gets no image from a follower, although its task is still in the store', async () => {
    const [, follower] = (await form(2)) as [Seat, Seat];
    const { store: followerStore } = follower.server!.manager;
    const { Reference } = await push(api, 'app', image);
    const worker = await workerWith(Reference);
    await managers.leader().manager.propose([{ op: 'remove', kind: 'node', id: worker.nodeId }]);
    await waitFor(() => !followerStore.get('node', worker.nodeId), boundMs, 'the removal');
    assert.equal(followerStore.find('task', 'node', worker.nodeId).length, 1);
    await assert.rejects(
      buffer(readBlob([follower.address], blob, Reference, as(worker))),
      /has no task with this image/,
    );
  });

  it('a damaged blob is replaced with a copy from another manager', async () => {
    const [first, second] = (await form(2)) as [Seat, Seat];
    await push(api, 'app', image);
    writeFileSync(layerOn(first), Buffer.alloc(layer.length));
    await assert.rejects(
      buffer(readBlob([first.address], blob, undefined, as(second))),
      /closed the connection/,
    );
    const isRepaired = () => existsSync(layerOn(first)) && readFileSync(layerOn(first)).equals(layer);
    await waitFor(isRepaired, boundMs, 'the repaired blob');
  });

  it('an agent waits while some manager may have the image, and is notified when no manager has it', async () => {
    const [first, second] = (await form(2)) as [Seat, Seat];
    const { Reference } = await push(api, 'app', image);
    const worker = await workerWith(Reference);
    await managers.stop(second);
    for (const seat of [first, second]) rmSync(layerOn(seat));
    const images = new ClusterImages({
      copies: {
        has: async () => false,
        pullAs: () => assert.fail('the engine must not pull a part of an image'),
      },
      managers: () => [first, second],
      nodeId: () => worker.nodeId,
      identity: () => worker.identity,
      clock: realClock,
      random: realRandom,
    });
    const reasons: string[] = [];
    const ensured = images.ensure(Reference, new AbortController().signal, (reason) => reasons.push(reason));
    const lost = assert.rejects(
      ensured,
      /no manager has all layers of image app:latest: run `.?shoal compose up --build`/,
    );
    await waitFor(() => reasons.length > 0, boundMs, 'a reason');
    assert.match(reasons[0]!, new RegExp(`can't connect to the manager at ${second.address}`));
    await managers.start(second, { kind: 'resume', unlockKey: undefined });
    await lost;
  });
});
