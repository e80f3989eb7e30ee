/** A forced recovery may lose a failover. The old primary must then not continue until both nodes were asked. */
import assert from 'node:assert/strict';
import { newVolume } from '../../../../manager/model/volumes/records.ts';
import { asId } from '../../../../proto/objects/ids.ts';
import { Bed, decideNothing, nodeId } from '../../formats/bed.ts';
import { oldVersions, placeOldFormat } from '../../formats/formats.ts';
import { makeNode } from '../../orchestrator/world/objects.ts';
import { testPair } from './pair-examples.ts';

describe('a pair after --force-new-cluster', () => {
  it('is suspended even if the manager is killed before its first decision', async () => {
    const bed = new Bed();
    placeOldFormat(bed.disk, oldVersions[0]!);
    await bed.start({ kind: 'restart' });
    await bed.untilUpgraded();
    const plain = newVolume(asId('data'), 'data', undefined, makeNode('n1'));
    const object = { ...plain, Copies: 2 as const, Pair: testPair() };
    await bed.clock.runFor(bed.manager.propose([{ op: 'create', kind: 'volume', object }]), 10_000);
    bed.kill();

    const self = { raftId: 77, nodeId, address: '192.168.0.1:2377' };
    await bed.open({ kind: 'force-new-cluster', self });
    bed.kill();

    const { store } = await bed.start({ kind: 'restart' }, { decide: decideNothing });
    assert.equal(typeof store.get('volume', object.ID)?.Pair?.Inquiry, 'number');
    bed.kill();
  });
});
