import assert from 'node:assert/strict';
import { NetworkCheckRun } from '../../../manager/maintenance/network-check-run.ts';
import { planProbes } from '../../../manager/maintenance/network-probe-plan.ts';
import type { NetworkProbe } from '../../../proto/generated/shoal/v1/NetworkProbe.ts';
import type { NetworkProbeResult } from '../../../proto/generated/shoal/v1/NetworkProbeResult.ts';
import { asId, type NetworkId, type NodeId, type TaskId } from '../../../proto/objects/ids.ts';
import { TestBed } from '../dispatcher/cluster.ts';
import { makeNetwork, makeNode, makeService, makeSpec, makeTask } from '../orchestrator/world/objects.ts';

describe('the check of connections between tasks', () => {
  /** Returns a cluster of `count` nodes, in which node n1 runs task t1 with the address 10.0.1.1, and so on. */
  function clusterOf(count: number) {
    const bed = new TestBed();
    bed.commit({ op: 'create', kind: 'network', object: makeNetwork('front') });
    bed.commit({ op: 'create', kind: 'service', object: makeService('web', makeSpec({})) });
    const Labels = {
      'shoal.engine.id': 'e',
      'shoal.dataplane': 'vxlan',
      'shoal.agent.abilities': 'network-probes',
    };
    for (let at = 1; at <= count; at += 1) {
      bed.commit({
        op: 'create',
        kind: 'node',
        object: makeNode(`n${at}`, { Description: { Engine: { Labels } } }),
      });
      const object = makeTask(`t${at}`, 'web', {
        NodeID: asId<NodeId>(`n${at}`),
        NetworksAttachments: [{ NetworkID: asId<NetworkId>('front'), Addresses: [`10.0.1.${at}/24`] }],
        Status: { ContainerStatus: { ContainerID: 'c', PID: at, ExitCode: 0 } },
      });
      bed.commit({ op: 'create', kind: 'task', object });
    }
    return bed;
  }

  /** Returns the failures that are reported when the probes from n1 get `answer` and all other probes succeed. */
  async function failuresWhen(
    bed: TestBed,
    answer: (round: number) => NetworkProbeResult,
    gonePid = 0,
  ): Promise<string[]> {
    let round = 0;
    const resultOf = ({ pid, targets }: NetworkProbe) => {
      if (targets === undefined) return { task_gone: pid === gonePid };
      return pid === 1 ? answer(++round) : { lookup: 'answered', connections: ['refused'] };
    };
    const run = new NetworkCheckRun(
      bed.store,
      bed.clock,
      async (_, { probe_networks }) => ({ network_probes: (probe_networks?.probes ?? []).map(resultOf) }),
      async (ids, work) => void (await Promise.all(ids.map(work))),
    );
    const failed = await bed.clock.runFor(run.run(bed.store.list('node')), 10_000);
    const { ProbeError } = run.resultOf(asId<NodeId>('n1'));
    return [
      ...failed.map(({ Kind, From, To }) => `${Kind} ${From} ${To}`),
      ...(ProbeError ? [ProbeError] : []),
    ];
  }

  const silent = { lookup: 'timeout', connections: ['timeout'] };

  it('reports a probe that fails twice, but not a probe that fails once', async () => {
    assert.deepEqual(await failuresWhen(clusterOf(2), () => silent), ['dns n1 n1', 'task n1 n2']);
    const later = { lookup: 'unknown', connections: ['refused'] };
    assert.deepEqual(await failuresWhen(clusterOf(2), (round) => (round === 1 ? silent : later)), []);
  });

  it('reports a network as untested when one probe could not be sent and the other has not succeeded', async () => {
    const unsent = { error: 'out of memory' };
    const working = { lookup: 'answered', connections: ['refused'] };
    const reported = (...results: NetworkProbeResult[]) =>
      failuresWhen(clusterOf(2), (round) => results[round - 1]!);
    assert.deepEqual(await reported(unsent, silent), ['out of memory']);
    assert.deepEqual(await reported(silent, unsent), ['out of memory']);
    assert.deepEqual(await reported(unsent, working), []);
  });

  it('does not report a task that was stopped during the check', async () => {
    const bed = clusterOf(2);
    const failures = await failuresWhen(bed, (round) => {
      const fields = { DesiredState: 'shutdown' } as const;
      if (round === 2) bed.commit({ op: 'merge', kind: 'task', id: asId<TaskId>('t2'), fields });
      return { ...silent, lookup: 'answered' };
    });
    assert.deepEqual(failures, []);
  });

  it('does not report a task that has exited but is still stored as running', async () => {
    assert.deepEqual(await failuresWhen(clusterOf(2), () => silent, 2), ['dns n1 n1']);
    assert.deepEqual(await failuresWhen(clusterOf(2), () => silent, 1), []);
  });

  it('connects to each node from 8 other nodes in a large cluster', () => {
    const { store } = clusterOf(50);
    const targets = [...planProbes(store, store.list('node')).values()].flat().flatMap(({ peers }) => peers);
    for (const { ID } of store.list('node')) {
      assert.equal(targets.filter(({ task }) => task.NodeID === ID).length, 8);
    }
  });
});
