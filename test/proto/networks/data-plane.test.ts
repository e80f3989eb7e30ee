import assert from 'node:assert/strict';
import { type DescribedNode, returnsReplies } from '../../../proto/networks/data-plane.ts';
import { daemonVersionLabel, dataPlaneCauseLabel } from '../../../proto/objects/node-labels.ts';
import { packageVersion } from '../../../proto/runtime/version.ts';

describe('a node returns replies to the node of entry', () => {
  for (const [version, cause, expected] of [
    [packageVersion(), '', true],
    [packageVersion(), 'ct-timeouts', true],
    [packageVersion(), 'br_netfilter', false],
    [packageVersion(), 'ct-zones', false],
    ['0.6.0', '', false],
  ] as const) {
    it(`with ${version} and ${cause ? `the limit ${cause}` : 'no limit'}: ${expected}`, () => {
      const Labels: Record<string, string> = { [daemonVersionLabel]: version, [dataPlaneCauseLabel]: cause };
      assert.equal(returnsReplies({ Description: { Engine: { Labels } } } as DescribedNode), expected);
    });
  }
});
