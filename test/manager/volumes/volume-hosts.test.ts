/** Tests the leader's volume stream to a node, with the real agent side of the stream and a simulated engine. */

import assert from 'node:assert/strict';
import type { DispatcherClient, Received, StreamHandlers } from '../../../agent/dispatcher-client.ts';
import type { VolumeHandlers } from '../../../agent/volumes/handler-types.ts';
import { volumeHandlers } from '../../../agent/volumes/handlers.ts';
import { LocalVolumes } from '../../../agent/volumes/local-volumes.ts';
import type { Mirrors } from '../../../agent/volumes/mirrors/mirrors.ts';
import { VolumeStream, type VolumeStreamOptions } from '../../../agent/volumes/volume-stream.ts';
import { newRemovedVolume, newVolume } from '../../../manager/model/volumes/records.ts';
import { VolumeHosts } from '../../../manager/volumes/volume-hosts.ts';
import type { VolumeOrder } from '../../../proto/generated/shoal/v1/VolumeOrder.ts';
import { asId, type NodeId, type VolumeId } from '../../../proto/objects/ids.ts';
import type { Volume } from '../../../proto/objects/objects.ts';
import { ShoalError } from '../../../proto/runtime/errors.ts';
import { silentLog, untilAborted } from '../../../proto/runtime/runtime.ts';
import { maxReportedVolumes } from '../../../proto/volumes/messages.ts';
import { ControlledEngine } from '../../agent/engine/controlled-engine.ts';
import { shoaldLabels } from '../../shoald-labels.ts';
import { seededRandom } from '../../simulation/effects/random.ts';
import { emptyDescription, makeCluster, makeNode, TestBed, TestSink } from '../dispatcher/cluster.ts';

const nodeId = asId<NodeId>('n1');
const ID = asId<VolumeId>('v1');
const Engine = { ...emptyDescription.Engine, Labels: shoaldLabels };
const ready = {
  Description: { ...emptyDescription, Hostname: 'h1', Engine },
  Status: { State: 'ready', Addr: '' },
} as const;

const noMirrors = { onChange() {}, has: () => false, list: () => [] } as unknown as Mirrors;

async function linked(handlers: Partial<VolumeHandlers> = {}, mirrors?: Mirrors) {
  const bed = new TestBed();
  const { clock, store } = bed;
  bed.commit({ op: 'create', kind: 'cluster', object: makeCluster() });
  bed.commit({ op: 'create', kind: 'node', object: makeNode(nodeId, ready) });
  const hosts = new VolumeHosts({ store, propose: bed.propose, clock, log: silentLog });
  store.onCommit((commit) => hosts.onCommit(commit));
  const random = seededRandom(1);
  const engine = new ControlledEngine({ clock, random });
  const volumes = new LocalVolumes(engine, undefined, mirrors);
  const options: VolumeStreamOptions = {
    ...{ engine, volumes, clock, random, log: silentLog, dataDir: '/nowhere', runDir: '/nowhere' },
    nodeId: () => nodeId,
    identity: () => ({ certificatePem: '', keyPem: '', rootsPem: '' }),
    onEngineEvent: (listener) => engine.watch(listener, new AbortController().signal),
  };
  const { stream } = new VolumeStream(options, { ...volumeHandlers(options), ...handlers });
  const orders: VolumeOrder[] = [];
  const openStream = (_method: string, agent: StreamHandlers<Received<'Volumes/Watch'>>) => {
    const handle = hosts.watch(nodeId, {
      async send(order) {
        orders.push(order);
        clock.after(1, () => agent.onMessage(order as Received<'Volumes/Watch'>));
      },
      end: () => void clock.after(1, () => agent.onEnd(undefined)),
    });
    return { send: handle.report, cancel: handle.close };
  };
  const connect = () => stream.connect({ openStream } as unknown as DispatcherClient, 'shoal');
  connect();
  await clock.run(1_000);
  const record = (fields: Partial<Volume> = {}) =>
    bed.commit({
      op: 'create',
      kind: 'volume',
      object: { ...newVolume(ID, 'data', undefined, bed.node(nodeId)), Generation: 2, ...fields },
    });
  const reported = () => bed.node(nodeId).Volumes;
  const until = <T>(work: Promise<T>) => clock.runFor(work, 60_000);
  return { bed, clock, hosts, engine, volumes, stream, connect, orders, record, reported, until };
}

describe('volumes of nodes: storing inventories', () => {
  it('stores large changes of the free space of a node with DRBD, and forgets it when the agent reports none', async () => {
    const { bed, clock, engine, connect } = await linked({}, noMirrors);
    const storedAfter = async (free: number | undefined, change = () => {}) => {
      Object.assign(engine.volumes, { freeBytes: async () => free });
      change();
      await clock.run(15_000);
      return bed.node(nodeId).FreeBytes;
    };
    assert.equal(await storedAfter(10e9, connect), undefined);
    const Labels = { ...shoaldLabels, 'shoal.agent.abilities': 'drbd' };
    const Description = { ...ready.Description, Engine: { ...Engine, Labels } };
    bed.commit({ op: 'merge', kind: 'node', id: nodeId, fields: { Description } });
    assert.equal(await storedAfter(10e9, connect), 10e9);
    assert.deepEqual(
      [await storedAfter(9.9e9), await storedAfter(0), await storedAfter(undefined)],
      [10e9, 0, null],
    );
  });

  it('writes no log entry for a node without volumes, or for an inventory that is already stored', async () => {
    const { bed, clock, engine, connect, reported } = await linked();
    assert.deepEqual([bed.proposals.length, reported()], [0, undefined]);
    await engine.volumes.create('data', {});
    await clock.run(1_000);
    connect();
    await clock.run(1_000);
    assert.deepEqual([bed.proposals.length, reported()], [1, [{ Name: 'data' }]]);
    await engine.volumes.remove('data');
    await clock.run(1_000);
    assert.deepEqual(reported(), []);
  });

  it('after any volume was removed, stores even an empty first inventory of a node, because the scheduler waits for it', async () => {
    const { bed, clock, connect, reported } = await linked();
    bed.commit({
      op: 'create',
      kind: 'removedVolume',
      object: newRemovedVolume(asId('r1'), 'data', undefined, []),
    });
    connect();
    await clock.run(1_000);
    assert.deepEqual(reported(), []);
  });

  it('combines a burst of changes, and the reports of many nodes, into few log entries', async () => {
    const { bed, clock, hosts, engine, reported } = await linked();
    for (let at = 0; at < 200; at++) {
      await engine.volumes.create(`v${at}`, {});
      await clock.run(10);
    }
    await clock.run(1_000);
    assert.equal(reported()?.length, 200);
    assert.ok(bed.proposals.splice(0).length <= 5);
    for (let at = 0; at < 1_000; at++) {
      bed.commit({ op: 'create', kind: 'node', object: makeNode(`other${at}`, ready) });
      hosts.watch(asId(`other${at}`), new TestSink()).report({ inventory: { volumes: [{ name: 'logs' }] } });
    }
    await clock.run(1_000);
    assert.deepEqual([bed.proposals.length, bed.store.find('node', 'volume', 'logs').length], [2, 1_000]);
  });

  it('does not list the volumes again for a change that the report before a response has included', async () => {
    const { clock, hosts, volumes, reported, until } = await linked();
    for (const name of ['first', 'second']) {
      await volumes.create(name, {});
      await clock.run(100);
    }
    await until(hosts.request(nodeId, 'measure', { names: [] }));
    let listings = 0;
    const list = volumes.list.bind(volumes);
    volumes.list = () => list().finally(() => listings++);
    await clock.run(1_000);
    assert.deepEqual([listings, reported()?.length], [0, 2]);
  });

  it('includes the volumes that have a marker when a node has too many volumes to report all of them', async () => {
    const { clock, engine, volumes, reported } = await linked();
    for (let at = 0; at <= maxReportedVolumes; at++) await engine.volumes.create(`v${at}`, {});
    await engine.volumes.create('z', {});
    await volumes.writeMarker('z', { ID, Generation: 1 });
    await clock.run(1_000);
    assert.deepEqual([reported()?.length, reported()?.at(-1)?.Name], [maxReportedVolumes, 'z']);
  });

  it('does not report a marker change that may still be undone', async () => {
    const { clock, volumes, reported } = await linked();
    const unused = { ID, Generation: 0 };
    await volumes.showingMarker('data', unused, async () => {
      await volumes.create('data', {});
      await clock.run(1_000);
      assert.deepEqual(reported(), [{ Name: 'data', Marker: unused }]);
      await volumes.writeMarker('data', { ID, Generation: 1 });
      await clock.run(1_000);
      assert.deepEqual(reported(), [{ Name: 'data', Marker: unused }]);
    });
    await clock.run(1_000);
    assert.equal(reported()?.[0]?.Marker?.Generation, 1);
  });

  it('keeps the last inventory while the engine does not answer', async () => {
    const { clock, engine, connect, reported } = await linked();
    await engine.volumes.create('data', {});
    await clock.run(1_000);
    engine.crash();
    engine.volumes.stored.clear();
    connect();
    await clock.run(20_000);
    assert.equal(reported()?.length, 1);
    engine.recover({ containersSurvive: true });
    await clock.run(100);
    assert.deepEqual(reported(), []);
  });
});

describe('volumes of nodes: requests', () => {
  it('a request completes only after the changed inventory is stored', async () => {
    const { bed, clock, hosts, engine, reported, until } = await linked();
    await engine.volumes.create('data', {});
    await clock.run(1_000);
    bed.refusal = new ShoalError('no-quorum', 'not now');
    clock.after(5_000, () => {
      bed.refusal = undefined;
    });
    const removal = hosts
      .request(nodeId, 'remove', { name: 'data' })
      .then((response) => [response, reported()]);
    assert.deepEqual(await until(removal), [{ existed: true }, []]);
  });

  it('a removal deletes the exited task containers that use the volume, and is refused when any other container uses it', async () => {
    const { hosts, engine, until } = await linked();
    const config = { HostConfig: { Mounts: [{ Type: 'volume', Source: 'data' }] } };
    const make = (name: string, labels = {}) => until(engine.create({ name, labels, image: 'db:1', config }));
    const remove = () => until(hosts.request(nodeId, 'remove', { name: 'data' }));
    const [task, other] = [await make('db.1.t1', { 'com.docker.swarm.task.id': 't1' }), await make('mine')];
    await assert.rejects(remove(), { code: 'in-use', message: /container mine uses volume data/ });
    await engine.remove(other.id);
    await until(engine.start(task.id));
    await assert.rejects(remove(), { code: 'in-use', message: /container db.1.t1/ });
    engine.exit(task.id, 0);
    assert.deepEqual([await remove(), await remove()], [{ existed: true }, { existed: false }]);
    assert.deepEqual(engine.states(), []);
  });

  it('the agent asks the leader to retry while the engine is removing a container that uses the volume', async () => {
    const { hosts, engine, until } = await linked();
    const config = { HostConfig: { Mounts: [{ Type: 'volume', Source: 'data' }] } };
    const labels = { 'com.docker.swarm.task.id': 't1' };
    await until(engine.create({ name: 'db.1.t1', labels, image: 'db:1', config }));
    const [container] = await engine.volumes.containersUsing('data');
    engine.volumes.containersUsing = async () => [{ ...container!, phase: 'running', isBeingRemoved: true }];
    await assert.rejects(until(hosts.request(nodeId, 'remove', { name: 'data' })), { code: 'unavailable' });
  });

  for (const [cause, code] of [
    ['a cancellation', 'conflict'],
    ['the time limit', 'timeout'],
    ['the end of the stream', 'unavailable'],
    ['the loss of the node', 'unavailable'],
    ['the end of the leader’s term', 'unavailable'],
  ] as const) {
    it(`progress is forwarded to the leader, and the handler is aborted after ${cause}`, async () => {
      let handlerSignal: AbortSignal | undefined;
      const { bed, clock, hosts, stream, until } = await linked({
        measure(_request, { signal, progress }) {
          handlerSignal = signal;
          progress({ text: 'half' } as never);
          return untilAborted(new Promise(() => {}), signal);
        },
      });
      const abort = new AbortController();
      const steps: unknown[] = [];
      const options = {
        signal: abort.signal,
        timeoutMs: 5_000,
        onProgress: (step: unknown) => steps.push(step),
      };
      clock.after(1_000, () => {
        if (cause === 'a cancellation') abort.abort(new ShoalError('conflict', 'no longer wanted'));
        if (cause === 'the end of the stream') stream.disconnect();
        if (cause === 'the end of the leader’s term') hosts.stop();
        if (cause === 'the loss of the node')
          bed.commit({
            op: 'merge',
            kind: 'node',
            id: nodeId,
            fields: { Status: { State: 'down', Addr: '' } },
          });
      });
      await assert.rejects(until(hosts.request(nodeId, 'measure', { names: [] }, options)), { code });
      await clock.run(10);
      assert.deepEqual([steps, handlerSignal?.aborted], [[{ text: 'half' }], true]);
    });
  }

  it('a response in a wrong form fails its request, and names the node', async () => {
    const { hosts, until } = await linked({ measure: async () => ({ sizes: 'many' }) as never });
    await assert.rejects(until(hosts.request(nodeId, 'measure', { names: [] })), {
      message: /the response of node h1 has a wrong form \(sizes\)/,
    });
  });

  it('a request waits briefly for the node’s stream, and fails when the node is a stock engine or not connected', async () => {
    const { bed, clock, hosts, stream, connect, until } = await linked();
    const measure = (id = nodeId) => until(hosts.request(id, 'measure', { names: ['missing'] }));
    bed.commit({ op: 'create', kind: 'node', object: makeNode('old') });
    await assert.rejects(measure(asId('old')), {
      code: 'not-supported',
      message: /is a stock engine/,
    });
    await assert.rejects(until(hosts.request(nodeId, 'later' as 'measure', { names: [] })), {
      code: 'not-supported',
    });
    stream.disconnect();
    await assert.rejects(measure(), {
      code: 'unavailable',
      message: 'node h1 is not connected to the leader',
      details: { node: nodeId },
    });
    clock.after(1_000, connect);
    assert.deepEqual(await measure(), { sizes: [] });
  });
});

describe('volumes of nodes: markers of adopted volumes', () => {
  const Operation = { ID: 'o', Kind: 'move', StartedAt: '', Description: '' } as const;
  for (const [what, marker, fields, isMarked] of [
    ['without a marker', undefined, {}, true],
    ['of an earlier generation', { ID, Generation: 1 }, {}, true],
    ['of another record', { ID: asId<VolumeId>('v0'), Generation: 5 }, {}, true],
    ['of a later generation', { ID, Generation: 3 }, {}, false],
    ['that was never used', { ID, Generation: 0 }, {}, false],
    ['that is reserved', undefined, { IsReserved: true }, false],
    ['with an operation', undefined, { Operation }, false],
    ['that has lost its marker', undefined, { Seen: 'marker' }, false],
  ] as const) {
    it(`${isMarked ? 'marks' : 'does not mark'} a volume ${what}`, async () => {
      const { clock, volumes, record, reported, orders } = await linked();
      await volumes.create('data', {});
      await volumes.writeMarker('data', marker);
      await clock.run(1_000);
      record(fields);
      await clock.run(1_000);
      assert.deepEqual(
        [reported()?.[0]?.Marker, orders.length],
        isMarked ? [{ ID, Generation: 2 }, 1] : [marker, 0],
      );
    });
  }

  it('does not mark a volume that was recreated before the managers learnt of its first use', async () => {
    const { clock, volumes, record, reported, orders } = await linked();
    volumes.usedMarkers.set('data', { ID, Generation: 2 });
    record();
    await volumes.create('data', {});
    await clock.run(1_000);
    assert.deepEqual([reported(), orders.length], [[{ Name: 'data' }], 1]);
  });

  it('does not ask a node again when the node can’t write markers', async () => {
    const { clock, engine, record, orders } = await linked();
    engine.volumes.areVisible = false;
    record();
    for (const name of ['data', 'second', 'third']) {
      await engine.volumes.create(name, {});
      await clock.run(10_000);
    }
    assert.equal(orders.length, 1);
  });

  it('marks a volume once the engine responds again, and never lowers a marker’s generation', async () => {
    const { clock, hosts, engine, record, reported, until } = await linked();
    await engine.volumes.create('data', {});
    await clock.run(1_000);
    engine.crash();
    record();
    await clock.run(10_000);
    engine.recover({ containersSurvive: true });
    await clock.run(1_000);
    const late = hosts.request(nodeId, 'mark', { name: 'data', marker: { ID, Generation: 1 } });
    assert.deepEqual([await until(late), reported()?.[0]?.Marker?.Generation], [{ isMarked: false }, 2]);
  });
});
