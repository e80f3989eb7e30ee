/** Tests what a node does with the leader's record of a volume. The node is n2. */
import assert from 'node:assert/strict';
import type { MirrorEntry } from '../../../../agent/volumes/mirrors/devices.ts';
import { type PairResponse, pairResponse } from '../../../../agent/volumes/mirrors/pair-response.ts';
import type { Pair } from '../../../../proto/objects/pair.ts';
import type { VolumeMarker } from '../../../../proto/objects/volume.ts';
import { n1, n2, n3, testPair } from '../../../manager/volumes/replication/pair-examples.ts';

const marker = (Generation: number, ID = 'v1') => ({ ID, Generation }) as VolumeMarker;
const copy = (fields: Partial<MirrorEntry> = {}) =>
  ({ marker: marker(2), pair: testPair({ Epoch: 3 }), addedIn: 1, ...fields }) as MirrorEntry;
const unused = copy({ marker: marker(0, 'other'), pair: undefined });
const chosen = (fields: Partial<Pair> = {}) => testPair({ State: 'outdated', AddedIn: 6, ...fields });

const rows: [string, MirrorEntry | undefined, Pair | undefined, PairResponse['action']][] = [
  ['a new secondary', undefined, chosen(), 'create'],
  ['an outdated secondary that has lost its copy', undefined, chosen({ AddedIn: undefined }), 'create'],
  ['a current secondary that has lost its copy', undefined, testPair(), 'ignore'],
  ['a primary that has lost its copy', undefined, chosen({ Primary: n2, Secondary: n1 }), 'ignore'],
  ['a new secondary during an inquiry', undefined, chosen({ Inquiry: 9 }), 'answer'],
  ['a member', copy(), testPair(), 'adopt'],
  ['a copy without a pair yet', copy({ pair: undefined }), chosen(), 'adopt'],
  ['a record without a pair', copy(), undefined, 'ignore'],
  ['an earlier generation', copy({ marker: marker(1) }), chosen(), 'release'],
  ['an earlier generation, without a pair', copy({ marker: marker(1) }), undefined, 'release'],
  ['a later generation', copy({ marker: marker(3) }), chosen(), 'ignore'],
  ['another volume of that name', copy({ marker: marker(1, 'other') }), chosen(), 'ignore'],
  ['a copy without a marker', copy({ marker: undefined }), chosen(), 'ignore'],
  ['an unused copy on the new secondary', unused, chosen(), 'replace'],
  ['an unused copy on a current secondary', unused, testPair(), 'ignore'],
  ['a former secondary that is chosen again', copy(), chosen(), 'replace'],
  ['the same during an inquiry', copy(), chosen({ Inquiry: 9 }), 'answer'],
  ['the same from a deposed leader', copy(), chosen({ Epoch: 3 }), 'adopt'],
  ['the same in another pair', copy(), chosen({ ID: 'p2' }), 'adopt'],
  ['the same once it catches up', copy(), chosen({ State: 'behind' }), 'adopt'],
  ['the copy that was created for this choice', copy({ addedIn: 6 }), chosen(), 'adopt'],
  ['a secondary that has only been away', copy(), chosen({ AddedIn: undefined }), 'adopt'],
  ['a primary with a new secondary', copy(), chosen({ Primary: n2, Secondary: n3 }), 'adopt'],
  ['a secondary that was replaced', copy(), chosen({ Secondary: n3 }), 'adopt'],
];

describe('the response to the record of a replicated volume', () => {
  for (const [what, stored, pair, action] of rows) {
    it(`${what}: ${action}`, () => {
      assert.equal(pairResponse({ marker: marker(2), ...(pair && { pair }) }, stored, n2).action, action);
    });
  }
});
