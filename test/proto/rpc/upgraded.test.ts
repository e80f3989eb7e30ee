import assert from 'node:assert/strict';
import { isUpgraded } from '../../../proto/rpc/upgraded.ts';
import { packageVersion } from '../../../proto/runtime/version.ts';
import { isSupportedBy } from '../../../proto/syntax/release.ts';

describe('the release of another program', () => {
  it('counts as upgraded from this release on', () => {
    const releases = [undefined, '0.6.0', '0.6.12', packageVersion(), '10.0.0'];
    assert.deepEqual(releases.map(isUpgraded), [false, false, false, true, true]);
  });

  for (const [own, other, expected] of [
    ['0.7.0', '0.5.9', false],
    ['0.7.0', '0.6.0', true],
    ['0.7.3', '0.7.0', true],
    ['0.7.0', '0.8.0', true],
    ['0.7.0', '1.0.0', true],
    ['1.0.0', '0.12.0', true],
    ['1.1.0', '0.12.0', false],
    ['0.7.0', '', false],
  ] as const)
    it(`"${other}" is ${expected ? 'supported by' : 'too old for'} ${own}`, () => {
      assert.equal(isSupportedBy(own, other), expected);
    });
});
