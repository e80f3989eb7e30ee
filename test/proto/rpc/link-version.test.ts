/** Tests which protocol version two managers agree on, given the versions that each side supports. */
import assert from 'node:assert/strict';
import {
  chosenProtocol,
  parseLinkVersion,
  protocolsOf,
  versionsOnly,
} from '../../../proto/rpc/link-version.ts';

describe('the version of a link', () => {
  const cases: [what: string, opening: number[], accepting: number[], version: number][] = [
    ['is the only one that both speak', [1], [1], 1],
    ['is the highest of several', [1, 2, 3], [3, 2, 1], 3],
    ['is the highest of the older side, whichever opened the link', [1], [1, 2], 1],
    ['is the highest of the older side, whichever accepted it', [2, 1], [1], 1],
    ['is none where they have none in common', [1, 2], [3, 4], versionsOnly],
  ];
  for (const [what, opening, accepting, version] of cases) {
    it(what, () => {
      const chosen = chosenProtocol(protocolsOf(opening), accepting);
      assert.equal(parseLinkVersion(chosen ?? false), version);
    });
  }

  it('is negotiated successfully with the previous release, which offers only its own version', () => {
    assert.equal(chosenProtocol(['shoal-link/1'], [1, 2]), 'shoal-link/1');
    assert.ok(protocolsOf([1, 2]).includes('shoal-link/1'));
    assert.equal(chosenProtocol(['shoal-link/1'], [2, 3]), undefined);
  });

  it('does not apply to gRPC connections', () => {
    assert.equal(chosenProtocol(['h2'], [1]), 'h2');
    for (const protocol of ['h2', false, null] as const) assert.equal(parseLinkVersion(protocol), undefined);
  });
});
