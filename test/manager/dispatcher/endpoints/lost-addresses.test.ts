import assert from 'node:assert/strict';
import { latestFeatureVersion } from '../../../../manager/model/feature-version.ts';
import { addressCooldownMs } from '../../../../manager/model/view.ts';
import { newVolume } from '../../../../manager/model/volumes/records.ts';
import { volumeEviction } from '../../../../manager/model/volumes/users.ts';
import { asId, type NetworkId } from '../../../../proto/objects/ids.ts';
import type { ClusterNode, Task } from '../../../../proto/objects/objects.ts';
import { testPair } from '../../volumes/replication/pair-examples.ts';
import { makeRevision } from '../cluster.ts';
import { networkId, overlayTask } from '../endpoint-objects.ts';
import { gatheredMs, Harness } from './harness.ts';

describe('the lost addresses that a node gets', () => {
  let bed: Harness;
  let watcher: Awaited<ReturnType<Harness['watcher']>>;

  beforeEach(async () => {
    bed = new Harness();
    watcher = await bed.watcher('n1');
  });

  afterEach(() => bed.dispatcher.stop());

  const setNode = (Status: Omit<ClusterNode['Status'], 'Addr'>) =>
    bed.commit({
      op: 'merge',
      kind: 'node',
      id: asId('n2'),
      fields: { Status: { ...Status, Addr: '192.0.2.2' } },
    });
  const setStatus = (status: Partial<Task['Status']>) =>
    bed.commit({
      op: 'merge',
      kind: 'task',
      id: asId('t2'),
      fields: { Status: { ...bed.task('t2').Status, ...status } },
    });
  const exit = (ExitCode: number) =>
    setStatus({ State: 'failed', ContainerStatus: { ContainerID: 'c', PID: 0, ExitCode } });

  /** Returns the list as `ADDRESS TASK`. */
  async function listed({ sink } = watcher): Promise<string[]> {
    await bed.pass(gatheredMs);
    const addresses = sink.messages.findLast(({ lost }) => lost)?.lost?.addresses ?? [];
    return addresses.map(({ address, task_id = '' }) => `${address} ${task_id}`.trim());
  }

  async function loseTask(): Promise<void> {
    setNode({ State: 'down' });
    await bed.stopTask('t2');
  }

  it('are those of a task on a down node, once the managers stop the task', async () => {
    setNode({ State: 'down' });
    assert.deepEqual(await listed(), []);
    await bed.stopTask('t2');
    assert.deepEqual(await listed(), ['10.1.0.12 t2']);
  });

  it('include a task that was already stopping when its node went down', async () => {
    await bed.stopTask('t2');
    assert.deepEqual(await listed(), []);
    setNode({ State: 'down' });
    assert.deepEqual(await listed(), ['10.1.0.12 t2']);
  });

  it('are never sent for a task that exits, or that stops while its host shuts down', async () => {
    setNode({ State: 'down', HasShutDown: true });
    await bed.stopTask('t2');
    exit(1);
    await bed.pass(gatheredMs);
    assert.ok(watcher.sink.messages.every(({ lost }) => lost === undefined));
  });

  it('come from a new leader too', async () => {
    await loseTask();
    bed.changeLeader();
    assert.deepEqual(await listed(await bed.watcher('n1')), ['10.1.0.12 t2']);
  });

  it('include a task that its rebooted host reports as cut off by the power', async () => {
    exit(255);
    assert.deepEqual(await listed(), ['10.1.0.12']);
    bed.changeLeader();
    assert.deepEqual(await listed(await bed.watcher('n1')), ['10.1.0.12']);
  });

  it('include a task whose engine counts as lost', async () => {
    const task = bed.task('t2');
    const Private = { ...task.Private, Eviction: { Reason: 'no answer', isUnreachable: true as const } };
    bed.commit({ op: 'update', kind: 'task', object: { ...task, Private } });
    await bed.stopTask('t2');
    assert.deepEqual(await listed(), ['10.1.0.12 t2']);
  });

  describe('of a task whose replicated volume may have cut it off', () => {
    function mountVolumeOn(nodeId: string): void {
      const ContainerSpec = {
        Image: 'db',
        Mounts: [{ Type: 'volume' as const, Source: 'db', Target: '/db' }],
      };
      const volume = { ...newVolume(asId('db'), 'db', undefined, bed.node(nodeId)), Pair: testPair() };
      const cluster = { ...bed.store.cluster()!, FeatureVersion: latestFeatureVersion };
      bed.commit({ op: 'update', kind: 'cluster', object: cluster });
      bed.commit(
        { op: 'create', kind: 'volume', object: volume },
        { op: 'create', kind: 'revision', object: makeRevision('with-volume', { ContainerSpec }) },
        { op: 'update', kind: 'task', object: { ...bed.task('t2'), RevisionID: asId('with-volume') } },
      );
    }

    it('are listed at a failover, although its node is up', async () => {
      mountVolumeOn('n1');
      bed.commit(volumeEviction(bed.task('t2'), 'the volume has failed over'));
      assert.deepEqual(await listed(), ['10.1.0.12']);
    });

    it('are listed only after its end at a handover, so that it can finish its requests', async () => {
      mountVolumeOn('n2');
      bed.commit(volumeEviction(bed.task('t2'), 'the volume is handed over'));
      assert.deepEqual(await listed(), []);
      exit(137);
      assert.deepEqual(await listed(), ['10.1.0.12']);
    });
  });

  it('include a removed node and its tasks, even if the history drops them at once', async () => {
    setStatus({ State: 'orphaned' });
    bed.commit(
      { op: 'remove', kind: 'node', id: asId('n2') },
      { op: 'remove', kind: 'task', id: asId('t2') },
    );
    assert.deepEqual(await listed(), ['10.1.0.12 t2', '10.1.0.252']);
  });

  it('outlast the return of the node, for a node that has missed them, but not for ever', async () => {
    await loseTask();
    setNode({ State: 'ready' });
    setStatus({ State: 'shutdown' });
    assert.deepEqual(await listed(await bed.watcher('n1')), ['10.1.0.12 t2']);
    await bed.pass(addressCooldownMs);
    setNode({ State: 'ready' });
    assert.deepEqual(await listed(await bed.watcher('n1')), []);
  });

  it('lose an address as soon as another task has it', async () => {
    setStatus({ State: 'orphaned' });
    assert.deepEqual(await listed(), ['10.1.0.12 t2']);
    bed.commit({ op: 'create', kind: 'task', object: overlayTask('t3', 'n1', '10.1.0.12') });
    assert.deepEqual(await listed(), []);
  });

  it('lose an address as soon as it is a virtual address', async () => {
    setStatus({ State: 'orphaned' });
    assert.deepEqual(await listed(), ['10.1.0.12 t2']);
    const Endpoint = {
      Spec: {},
      VirtualIPs: [{ NetworkID: asId<NetworkId>(networkId), Addr: '10.1.0.12/24' }],
    };
    bed.commit({ op: 'merge', kind: 'service', id: asId('service1'), fields: { Endpoint } });
    assert.deepEqual(await listed(), []);
  });

  it('include the ingress address of the lost task’s node, only while that node is down', async () => {
    const network = bed.store.get('network', asId(networkId))!;
    bed.commit({
      op: 'update',
      kind: 'network',
      object: { ...network, Spec: { ...network.Spec, Ingress: true } },
    });
    setNode({ State: 'down' });
    assert.deepEqual(await listed(), []);
    await bed.stopTask('t2');
    assert.deepEqual(await listed(), ['10.1.0.12 t2', '10.1.0.252']);
    setNode({ State: 'ready' });
    assert.deepEqual(await listed(), ['10.1.0.12 t2']);
  });
});
