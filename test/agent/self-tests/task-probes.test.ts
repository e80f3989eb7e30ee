import assert from 'node:assert/strict';
import type { ProbeTarget } from '../../../agent/self-tests/probe-targets.ts';
import { failuresOf, planProbe } from '../../../agent/self-tests/task-probes.ts';

describe('self-tests: probes from a task', () => {
  const network = { id: 'front', name: 'front', isEncrypted: false, isIngress: false };
  const service = { name: 'web', networks: [{ networkId: 'front', virtualAddresses: ['10.0.1.200'] }] };
  const task = (node: number, taskId = `t${node}`) =>
    ({ taskId, nodeId: `n${node}`, address: `10.0.1.${node}`, network, service }) as unknown as ProbeTarget;

  const cases: [title: string, lookup: string, connections: string[], gone: string, expected: string][] = [
    ['a refusal proves a path', 'unknown', ['refused', 'accepted', 'refused'], '', ''],
    ['a silent DNS server and node fail', 'timeout', ['timeout', 'unreachable', 'timeout'], '', 'dns task'],
    ['one task that answers proves its node', 'answered', ['timeout', 'refused', 'timeout'], '', ''],
    ['a virtual address fails alone', 'answered', ['refused', 'refused', 'timeout'], '', 'virtual-address'],
    ['targets that have ended prove nothing', 'timeout', ['timeout', 'timeout', 'timeout'], 't2 t3', 'dns'],
    ['a source that has ended proves nothing', 'timeout', ['timeout', 'timeout', 'timeout'], 't1', ''],
  ];
  for (const [title, lookup, connections, gone, expected] of cases) {
    it(title, () => {
      const serving = new Set(['t1', 't2', 't3'].filter((id) => !gone.includes(id)));
      const failed = failuresOf(
        planProbe(task(1), [task(2), task(2, 't3')]),
        { lookup, connections },
        serving,
      );
      assert.equal(failed.map(({ Kind }) => Kind).join(' '), expected);
    });
  }

  it('connects to each node from 8 other nodes in a large cluster', () => {
    const all = Array.from({ length: 50 }, (_, at) => task(at));
    const targets = all.flatMap((source) => planProbe(source, all).peers);
    for (const target of all) assert.equal(targets.filter((peer) => peer === target).length, 8);
  });
});
