/**
 * Issues certificates for the HTTP API: users' client certificates and the managers' server certificates. Their organizational
 * units are not node roles, so the cluster's port refuses them.
 */
import { isIP } from 'node:net';
import type { User } from '../../proto/objects/access.ts';
import type { Cluster } from '../../proto/objects/objects.ts';
import { readCertificates } from '../../proto/pki/certificate.ts';
import { makeRequest, signRequest } from '../../proto/pki/x509.ts';
import { backdateMs, type IssueContext, serialBytes, signerOf } from './root.ts';

export const userUnit = 'shoal-user';
const serverUnit = 'shoal-api';
const serverLifetimeMs = 90 * 24 * 3_600_000;

export interface UserCertificate {
  readonly certificatePem: string;
  /** The roots that the user's client trusts: the cluster's root and, during a rotation, the next root. */
  readonly rootsPem: string;
  readonly stored: User['Certificate'];
}

/** Signs the key of a user's request. Throws `invalid-argument` for an invalid request. */
export async function signUserCertificate(
  cluster: Cluster,
  user: { readonly name: string; readonly requestPem: string; readonly lifetimeMs: number },
  { now, random }: IssueContext,
): Promise<UserCertificate> {
  const certificatePem = await signRequest(user.requestPem, signerOf(cluster).authority, {
    subject: { organization: cluster.ID, unit: userUnit, commonName: user.name },
    dnsNames: [],
    // Without this restriction, a user named like a host could impersonate that server.
    only: 'clientAuth',
    notBeforeMs: now - backdateMs,
    notAfterMs: now + user.lifetimeMs,
    serial: random.bytes(serialBytes),
  });
  return {
    certificatePem,
    rootsPem: cluster.TLSInfo.TrustRoot + (cluster.Private.RootRotation?.CaCertPem ?? ''),
    stored: {
      Fingerprint: readCertificates(certificatePem)[0]!.fingerprint256,
      ExpiresAt: new Date(now + user.lifetimeMs).toISOString(),
      IssuerPublicKey: cluster.TLSInfo.CertIssuerPublicKey,
    },
  };
}

/** Issues a key and a certificate for `hosts` (names and addresses). The chain leads to former roots, which users may still trust. */
export async function issueServerCertificate(
  cluster: Cluster,
  hosts: readonly string[],
  { now, random }: IssueContext,
): Promise<{ cert: string; key: string }> {
  const { authority, intermediatesPem } = signerOf(cluster);
  const { requestPem, keyPem } = await makeRequest();
  const leaf = await signRequest(requestPem, authority, {
    subject: { organization: cluster.ID, unit: serverUnit, commonName: serverUnit },
    dnsNames: hosts.filter((host) => !isIP(host)),
    ipAddresses: hosts.filter((host) => isIP(host)),
    only: 'serverAuth',
    notBeforeMs: now - backdateMs,
    notAfterMs: now + serverLifetimeMs,
    serial: random.bytes(serialBytes),
  });
  return { cert: leaf + intermediatesPem, key: keyPem };
}
