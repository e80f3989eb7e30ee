import assert from 'node:assert/strict';
import { needsAttention } from '../../../cli/diagnosis/finding.ts';
import { newNode } from '../../../manager/ca/bootstrap.ts';
import type { ListedNode } from '../../../proto/api/docker.ts';
import { makeNode } from '../dispatcher/cluster.ts';
import { findingsOf } from './findings.ts';

const at = (Addr: string, fields: Partial<ListedNode> = {}) =>
  makeNode(Addr, { Status: { State: 'ready', Addr }, ...fields } as Parameters<typeof makeNode>[1]);
const cloned = at('10.0.0.1', { Duplicate: { Addr: '10.0.0.2', RefusedAt: new Date(0).toISOString() } });
const manager = (Reachability: 'reachable' | 'unreachable', Addr: string) =>
  at('10.0.0.2', { ManagerStatus: { Reachability, Addr } });

describe('shoal doctor on machines that changed', () => {
  for (const [title, nodes, minutes, expected] of [
    [
      'names both hosts of a node id',
      [cloned],
      59,
      /10\.0\.0\.1 runs as this node, and 10\.0\.0\.2 was refused/,
    ],
    ['forgets a clone after an hour', [cloned], 61, /^$/],
    ['forgets a clone that has joined as a node of its own', [cloned, at('10.0.0.2')], 1, /^$/],
    [
      'names both addresses of a moved manager',
      [manager('unreachable', '10.0.0.1:2377')],
      0,
      /advertises 10\.0\.0\.1 .* from 10\.0\.0\.2/,
    ],
    ['accepts a reachable manager with two addresses', [manager('reachable', '10.0.0.1:2377')], 0, /^$/],
    ['does not compare a name with an address', [manager('unreachable', 'h1:2377')], 0, /^$/],
  ] as const) {
    it(title, () => {
      const findings = findingsOf(nodes, { NowMs: minutes * 60_000 }).filter(
        ({ where, kind }) => where !== 'cluster' && kind !== 'manager-unreachable',
      );
      assert.match(findings.map(({ what }) => what).join('\n'), expected);
    });
  }

  it('gives a joining node a minute to connect, by the leader’s clock', () => {
    const issued = { tlsInfo: cloned.Description.TLSInfo, requestPem: '', certificatePem: '' };
    const node = newNode({ ...issued, nodeId: cloned.ID, role: 'worker', availability: 'active' });
    const foundAt = (NowMs: number) =>
      findingsOf([node], { NowMs }).map((one) => [one.what.split(', ')[1], needsAttention(one)]);
    assert.deepEqual(foundAt(59_000), [['but has not connected yet', false]]);
    assert.deepEqual(foundAt(61_000), [['but has never connected', true]]);
  });

  it('reports a manager whose address changed when it is listed as reachable but its port does not answer', () => {
    const moved = manager('reachable', '10.0.0.1:2377');
    const path = {
      From: cloned.ID,
      FromAddress: '',
      To: moved.ID,
      Address: '10.0.0.1',
      Port: 2377,
      Protocol: 'tcp',
      Use: 'cluster',
    } as const;
    const found = findingsOf([cloned, moved], { BlockedPorts: [path] }).find(
      ({ kind }) => kind === 'manager',
    );
    assert.match(found?.remedy ?? '', /"advertise-addr" to "10\.0\.0\.2"/);
  });
});
