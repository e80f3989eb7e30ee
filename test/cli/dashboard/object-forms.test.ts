import assert from 'node:assert/strict';
import { createPrivateKey, X509Certificate } from 'node:crypto';
import { labelEdits, mergeLabels } from '../../../cli/dashboard/page/objects/form-text.ts';
import { makeUserKey } from '../../../cli/dashboard/page/objects/user-key.ts';
import { makeAuthority, signRequest } from '../../../proto/pki/x509.ts';

describe('dashboard: forms for objects', () => {
  const seen = { a: '1', b: '2' };
  const cases: [string, string, Record<string, string>, Record<string, string>, string[]][] = [
    [
      'keeps labels that others have added or changed',
      'a=1\nb=3',
      { a: '9', b: '2', c: '' },
      { a: '9', b: '3', c: '' },
      [],
    ],
    ['reports an edited label that another has changed', 'a=1', { a: '1', b: '5' }, { a: '1' }, ['set b=5']],
    [
      'reports an edited label that another has removed',
      'a=1\nb=3',
      { a: '1' },
      { a: '1', b: '3' },
      ['removed b'],
    ],
    ['accepts the same edit by another', 'a=1\nb=3', { a: '1', b: '3' }, { a: '1', b: '3' }, []],
    [
      'reads comments, spaces and bare keys',
      '# x\n a = 1 \nb=2\nconstructor',
      seen,
      { ...seen, constructor: '' },
      [],
    ],
  ];
  for (const [title, text, present, labels, conflicts] of cases) {
    it(title, () =>
      assert.deepEqual(mergeLabels(seen, present, labelEdits('a=1\nb=2', text)), { labels, conflicts }),
    );
  }

  // The test is repeated, because the encoded length of a signature depends on its first bits.
  it('creates certificate requests that the managers sign, and returns the matching key', async function () {
    this.timeout(60_000);
    const content = { notBeforeMs: 0, notAfterMs: 1e12, serial: new Uint8Array(16).fill(1) };
    const authority = await makeAuthority({ commonName: 'root', ...content });
    const subject = { organization: 'o', unit: 'u', commonName: 'ci' };
    for (let round = 0; round < 50; round += 1) {
      const { requestPem, keyPem } = await makeUserKey();
      const certificate = await signRequest(requestPem, authority, { ...content, subject, dnsNames: [] });
      assert.ok(new X509Certificate(certificate).checkPrivateKey(createPrivateKey(keyPem)));
    }
  });
});
