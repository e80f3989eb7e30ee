import assert from 'node:assert/strict';
import * as fc from 'fast-check';
import {
  changedHostNetworks,
  changedProblems,
  NodeProblems,
  problemsGapMs,
} from '../../../../manager/dispatcher/endpoints/node-problems.ts';
import type { EndpointsProblem } from '../../../../proto/generated/shoal/v1/EndpointsProblem.ts';
import { asId, type NodeId } from '../../../../proto/objects/ids.ts';
import type { NodeProblem } from '../../../../proto/objects/objects.ts';
import { ShoalError } from '../../../../proto/runtime/errors.ts';
import { silentLog } from '../../../../proto/runtime/runtime.ts';
import { settle } from '../../../simulation/effects/clock.ts';
import { makeNode, TestBed } from '../cluster.ts';

const now = Date.parse('2026-01-02T00:00:00.000Z');
const port: EndpointsProblem = { message: 'port 80/tcp is held', service_id: 'service1' };
const stored: NodeProblem = {
  Message: 'port 80/tcp is held',
  ServiceID: asId('service1'),
  Since: '2026-01-01T00:00:00.000Z',
};

describe('the problems of a node', () => {
  it('match the node’s latest report, and each problem keeps the time at which it was first reported', () => {
    assert.deepEqual(changedProblems([port, { message: 'no tool', network_id: 'net1' }], [stored], now), [
      stored,
      { Message: 'no tool', NetworkID: 'net1', Since: '2026-01-02T00:00:00.000Z' },
    ]);
    assert.equal(changedProblems([port], [stored], now), undefined, 'nothing new');
    assert.deepEqual(changedProblems([], [stored], now), [], 'one that ended disappears');
    const moved = changedProblems([{ ...port, service_id: 'other' }], [stored], now);
    assert.deepEqual(moved?.[0]?.ServiceID, 'other');
  });

  it('a problem keeps its start time when it begins to block tasks', () => {
    assert.deepEqual(changedProblems([{ ...port, blocks_tasks: true }], [stored], now), [
      { ...stored, BlocksTasks: true },
    ]);
  });

  it('only valid host networks from a node’s report are stored', () => {
    const lan = { kind: 'address', address: '10.0.0.11/16', device: 'eth0' };
    const reported = [
      lan,
      { kind: 'other', address: '10.1.0.1' },
      { kind: 'route', address: 'x'.repeat(9_000) },
    ];
    const networks = changedHostNetworks(reported, undefined);
    assert.deepEqual(networks, [{ Kind: 'address', Address: '10.0.0.11/16', Device: 'eth0' }]);
    assert.equal(changedHostNetworks(reported, networks), undefined, 'nothing new');
    assert.equal(changedHostNetworks([], networks), undefined, 'an older agent');
  });

  it('are deduplicated whatever a node sends, and an identical report changes nothing', async () => {
    const problem = fc.record(
      { message: fc.string({ maxLength: 600 }), network_id: fc.string(), service_id: fc.string() },
      { requiredKeys: [] },
    );
    await fc.assert(
      fc.property(fc.array(problem, { maxLength: 130 }), (told) => {
        const kept = changedProblems(told, [], now) ?? [];
        assert.equal(kept.length === 0, told.length === 0);
        assert.equal(changedProblems(told, kept, now + 1), undefined);
        assert.equal(new Set(kept.map((one) => JSON.stringify(one))).size, kept.length);
      }),
    );
  });
});

describe('storing problems', () => {
  function begin() {
    const bed = new TestBed();
    const id = asId<NodeId>('n1');
    bed.commit({ op: 'create', kind: 'node', object: makeNode('n1') });
    const problems = new NodeProblems({
      store: bed.store,
      clock: bed.clock,
      log: silentLog,
      commit: async (change) => void (await bed.propose([change])),
    });
    const pass = async (ms: number) => {
      await bed.clock.run(ms);
      await settle();
    };
    const tell = async (...told: EndpointsProblem[]) => {
      problems.report(id, { problems: told });
      await settle();
    };
    const words = () => (bed.node('n1').Problems ?? []).map(({ Message }) => Message);
    return { bed, problems, tell, pass, words };
  }

  it('stores new problems at once, stores nothing twice, and removes resolved problems', async () => {
    const { bed, tell, pass, words } = begin();
    await tell();
    await tell(port);
    await tell(port);
    assert.deepEqual(words(), [port.message]);
    assert.equal(bed.proposals.length, 1);
    await pass(problemsGapMs);
    await tell();
    assert.deepEqual(words(), []);
  });

  it('combines quick changes into one entry with the last state', async () => {
    const { bed, tell, pass, words } = begin();
    for (let count = 0; count < 50; count += 1) await tell({ message: `fault ${count}` });
    assert.equal(bed.proposals.length, 1);
    await pass(problemsGapMs);
    assert.deepEqual(words(), ['fault 49']);
    assert.equal(bed.proposals.length, 2);
  });

  it('retries a failed write when the next report arrives', async () => {
    const { bed, tell, pass, words } = begin();
    bed.refusal = new ShoalError('no-quorum', 'no');
    await tell(port);
    await pass(problemsGapMs);
    bed.refusal = undefined;
    await tell(port);
    assert.deepEqual(words(), [port.message]);
  });
});
