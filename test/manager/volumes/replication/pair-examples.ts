/** Builds pairs and the reports of their nodes. Without arguments, both mirrors are healthy and the primary serves. */
import type { NodeId } from '../../../../proto/objects/ids.ts';
import type { MirrorStatus, Pair } from '../../../../proto/objects/pair.ts';

export const [n1, n2, n3] = ['n1', 'n2', 'n3'] as [NodeId, NodeId, NodeId];

export function testLink(Term: number): NonNullable<Pair['Link']> {
  return { Term, Ends: [n1, n2].map((NodeID) => ({ NodeID, Address: `at-${NodeID}`, Key: 'key' })) };
}

export function testPair(fields: Partial<Pair> = {}): Pair {
  return {
    ID: 'p1',
    Epoch: 7,
    Primary: n1,
    Secondary: n2,
    State: 'current',
    Link: testLink(5),
    Bytes: 100,
    Headroom: 10,
    ChangedAt: 0,
    ...fields,
  };
}

export function testStatus(Pair: Pair, nodeId: NodeId, fields: Partial<MirrorStatus> = {}): MirrorStatus {
  return {
    Pair,
    Disk: 'complete',
    Link: ({ current: 'equal', behind: 'lagging', outdated: 'off' } as const)[Pair.State],
    Role: nodeId === Pair.Primary ? 'serving' : 'idle',
    Bytes: 100,
    DeviceBytes: 100,
    WantedBytes: 100,
    Key: 'key',
    ...fields,
  };
}
