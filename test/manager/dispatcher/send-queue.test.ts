import assert from 'node:assert/strict';
import { Dispatcher } from '../../../manager/dispatcher/dispatcher.ts';
import type { AssignmentsMessage__Output } from '../../../proto/generated/docker/swarmkit/v1/AssignmentsMessage.ts';
import { asId, type NodeId } from '../../../proto/objects/ids.ts';
import { silentLog } from '../../../proto/runtime/runtime.ts';
import { seededRandom } from '../../simulation/effects/random.ts';
import { makeCluster, makeNode, makeRevision, makeTask, TestBed, TestSink } from './cluster.ts';

describe('assignments for many nodes', () => {
  it('assignments that are created in ten batches all arrive, in fewer than two messages per node', async () => {
    const bed = new TestBed();
    const { store, propose, clock } = bed;
    bed.commit(
      { op: 'create', kind: 'cluster', object: makeCluster() },
      { op: 'create', kind: 'revision', object: makeRevision('revision1') },
    );
    const dispatcher = new Dispatcher({ store, propose, clock, random: seededRandom(1), log: silentLog });
    dispatcher.start();
    const sinks = new Map<NodeId, TestSink<AssignmentsMessage__Output>>();
    for (let at = 0; at < 300; at += 1) {
      const nodeId = asId<NodeId>(`node${at}`);
      bed.commit({ op: 'create', kind: 'node', object: makeNode(nodeId) });
      const { sessionId } = await dispatcher.session(
        { nodeId, role: 'worker', address: '' },
        {},
        new TestSink(),
      );
      sinks.set(nodeId, new TestSink());
      dispatcher.assignments(nodeId, sessionId, sinks.get(nodeId)!);
    }
    for (let batch = 0; batch < 10; batch += 1) {
      await clock.run(20);
      for (const nodeId of sinks.keys())
        bed.commit({ op: 'create', kind: 'task', object: makeTask(`${nodeId}-${batch}`, nodeId) });
    }
    await clock.run(500);
    dispatcher.stop();
    const sent = [...sinks.values()].map(({ messages }) => messages.slice(1));
    assert.deepEqual(
      new Set(sent.map((messages) => messages.flatMap(({ changes }) => changes).length)),
      new Set([10]),
    );
    assert.ok(sent.flat().length < 2 * sinks.size, `${sent.flat().length} messages`);
  });
});
