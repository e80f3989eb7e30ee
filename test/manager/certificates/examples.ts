/** Stored certificates and accounts for tests. */
import { newMeta } from '../../../manager/model/change.ts';
import type { AcmeAccount, HostCertificate } from '../../../manager/model/kinds/certificates.ts';
import { type AcmeAccountId, asId, type CertificateId } from '../../../proto/objects/ids.ts';

const Directory = 'https://ca.test/dir';

export const testAccount: AcmeAccount = {
  ...newMeta(asId<AcmeAccountId>('account1')),
  Directory,
  URL: 'https://ca.test/account/1',
  Private: { Key: 'account key' },
};

/** A certificate that is valid for 90 days and whose renewal has begun. */
export const testCertificate = {
  ...newMeta(asId<CertificateId>('shop.example.com')),
  Issued: {
    Issuer: 'Test',
    NotBefore: '2030-01-01T00:00:00.000Z',
    NotAfter: '2030-04-01T00:00:00.000Z',
    Directory,
    Chain: 'chain',
  },
  Order: { Directory, URL: 'https://ca.test/order/1', StartedAt: '2030-03-02T00:00:00.000Z' },
  Private: { Key: 'key', OrderKey: 'order key' },
} satisfies HostCertificate;
