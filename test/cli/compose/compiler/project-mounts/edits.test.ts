import assert from 'node:assert/strict';
import { type EditFacts, judgeEdits } from '../../../../../cli/compose/project-mounts/edits.ts';
import type { SentVersion } from '../../../../../proto/objects/volume.ts';

const at = (ms: number) => new Date(ms).toISOString();
const version = (Digest: string, ms: number, Checkout?: string): SentVersion => {
  return { Digest, At: at(ms), Checkout, ChangedAtMs: Checkout ? ms - 1 : undefined };
};

interface Truth extends Partial<EditFacts> {
  readonly changedAtMs: number;
  readonly digest: string;
}

/** Gives the judge each fact that it asks for. Returns the steps. */
function steps(sent: EditFacts['sent'], { digest, cluster, ...known }: Truth): string {
  let facts: EditFacts = {
    sent,
    checkout: 'a',
    isFirstCheckout: true,
    listing: digest.slice(0, 2),
    ...known,
  };
  const all = [judgeEdits(facts)];
  for (const more of [{ digest }, { cluster }]) {
    if (!all.at(-1)!.startsWith('needs')) break;
    facts = { ...facts, ...more };
    all.push(judgeEdits(facts));
  }
  return all.join(' ').replaceAll('needs-', '');
}

describe('the edits of a mounted path', () => {
  const own = { Versions: [version('v1', 100, 'a')] };
  const overtaken = { Versions: [version('v1', 100, 'a'), version('v2', 200, 'b')] };

  it('an unchanged path is neither read nor compared, whatever the containers have written', () => {
    assert.equal(steps(own, { changedAtMs: 99, digest: 'v1' }), 'unchanged');
  });

  it('a path that was only touched is read once, and not compared', () => {
    assert.equal(steps(own, { changedAtMs: 300, digest: 'v1' }), 'digest record');
  });

  it('an edit is sent unless a container has written something else', () => {
    const edit = { changedAtMs: 300, digest: 'v3' };
    assert.equal(steps(own, { ...edit, cluster: 'sent' }), 'digest comparison send');
    assert.equal(steps(own, { ...edit, cluster: 'written' }), 'digest comparison conflict');
    assert.equal(steps(own, { ...edit, cluster: 'local' }), 'digest comparison record');
  });

  it('an older checkout neither stops nor sends', () => {
    assert.equal(steps(overtaken, { changedAtMs: 99, digest: 'v1' }), 'older');
    assert.equal(steps(overtaken, { changedAtMs: 300, digest: 'v1' }), 'digest older');
    assert.equal(
      steps(overtaken, { checkout: 'fresh clone', changedAtMs: 300, digest: 'v1' }),
      'digest older',
    );
    assert.equal(steps(overtaken, { checkout: 'never sent', changedAtMs: 150, digest: 'v0' }), 'older');
  });

  it('a checkout can take its own edit back', () => {
    const revert = { checkout: 'b', changedAtMs: 300, digest: 'v1', cluster: 'sent' } as const;
    assert.equal(steps(overtaken, revert), 'digest comparison send');
  });

  it('a volume that began empty never gets the files of this machine', () => {
    assert.equal(steps({ Versions: [] }, { changedAtMs: 300, digest: 'v1' }), 'unrelated');
  });

  it('an import that recorded no version is never overwritten', () => {
    const imported = { Versions: [], ImportedAt: at(100) };
    const edit = { changedAtMs: 300, digest: 'v2', cluster: 'written' } as const;
    assert.equal(steps(imported, { changedAtMs: 99, digest: 'v1' }), 'digest record');
    assert.equal(steps(imported, { ...edit, cluster: 'local' }), 'digest comparison record');
    assert.equal(steps(imported, edit), 'digest comparison conflict');
    assert.equal(steps(imported, { ...edit, isFirstCheckout: false }), 'digest comparison unrelated');
  });
});
