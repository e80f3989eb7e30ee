/**
 * Reads and checks certificates: the contents of a node's certificate, whether a trusted root issued it, and
 * whether it matches its key. It uses only node:crypto; x509.ts creates certificates. It does no I/O and gets
 * the time as a parameter.
 */
import { createHash, createPrivateKey, X509Certificate } from 'node:crypto';
import { asId, type ClusterId, isId, type NodeId } from '../objects/ids.ts';
import type { NodeRole } from '../objects/objects.ts';
import { messageOf, ShoalError } from '../runtime/errors.ts';
import { formatRootDigest, roleOfUnit } from './credentials.ts';

/** Certificate (leaf first, then any intermediates), key and trusted roots, all in PEM. */
export interface IdentityPem {
  readonly certificatePem: string;
  readonly keyPem: string;
  readonly rootsPem: string;
}

/** The contents of a node's certificate. Times in ms since the epoch. */
export interface NodeCertificate {
  readonly nodeId: NodeId;
  readonly clusterId: ClusterId;
  readonly role: NodeRole;
  readonly notBeforeMs: number;
  readonly notAfterMs: number;
}

/**
 * The certificates of a PEM text, in its order. Throws `invalid-argument` when there is none or one is
 * invalid.
 */
export function readCertificates(pem: string): X509Certificate[] {
  const blocks = pem.match(/-----BEGIN CERTIFICATE-----[^-]+-----END CERTIFICATE-----/g) ?? [];
  if (blocks.length === 0) {
    throw new ShoalError('invalid-argument', 'no certificate found: expected PEM format');
  }
  return blocks.map((block) => {
    try {
      return new X509Certificate(block);
    } catch (error) {
      throw new ShoalError('invalid-argument', `the certificate can't be read: ${messageOf(error)}`);
    }
  });
}

/** Reads the first certificate of `pem`. Throws `invalid-argument` when it is not a node certificate. */
export function readNodeCertificate(pem: string): NodeCertificate {
  const leaf = readCertificates(pem)[0]!;
  const subject = leaf.toLegacyObject().subject as unknown as Readonly<Record<string, unknown>>;
  const { CN: nodeId, O: clusterId, OU: unit } = subject;
  const role = typeof unit === 'string' ? roleOfUnit(unit) : undefined;
  if (typeof nodeId !== 'string' || typeof clusterId !== 'string' || !isId(nodeId) || !role) {
    throw new ShoalError(
      'invalid-argument',
      'the certificate does not belong to a cluster node: it needs O=<cluster>, OU=swarm-manager or swarm-worker, CN=<node>',
    );
  }
  return {
    nodeId: asId(nodeId),
    clusterId: asId(clusterId),
    role,
    notBeforeMs: Date.parse(leaf.validFrom),
    notAfterMs: Date.parse(leaf.validTo),
  };
}

/**
 * Checks that an identity's certificate was issued by its roots and matches its key, and returns the certificate's contents. Expiry is not checked (see
 * refuseExpired). Throws `invalid-argument`.
 */
export function verifyIdentity(identity: IdentityPem): NodeCertificate {
  const facts = readNodeCertificate(identity.certificatePem);
  if (!leadsToRoots(identity.certificatePem, identity.rootsPem)) {
    throw new ShoalError(
      'invalid-argument',
      `the certificate of node ${facts.nodeId} was not issued by the trusted root: it belongs to another cluster, or the root was replaced`,
    );
  }
  if (!fitsKey(identity.certificatePem, identity.keyPem)) {
    throw new ShoalError(
      'invalid-argument',
      `the certificate of node ${facts.nodeId} does not match its private key`,
    );
  }
  return facts;
}

/** Whether one of the roots issued the first certificate of `certificatePem`, directly or through the intermediates that follow it. */
export function leadsToRoots(certificatePem: string, rootsPem: string): boolean {
  const roots = readCertificates(rootsPem);
  const [leaf, ...intermediates] = readCertificates(certificatePem);
  let current = leaf!;
  for (let depth = 0; depth <= intermediates.length; depth += 1) {
    if (roots.some((root) => issued(root, current))) return true;
    const above = intermediates.find((candidate) => candidate !== current && issued(candidate, current));
    if (!above) return false;
    current = above;
  }
  return false;
}

function issued(issuer: X509Certificate, certificate: X509Certificate): boolean {
  return issuer.ca && certificate.checkIssued(issuer) && certificate.verify(issuer.publicKey);
}

/** Whether the first certificate of `certificatePem` matches the private key `keyPem`. */
export function fitsKey(certificatePem: string, keyPem: string): boolean {
  try {
    return readCertificates(certificatePem)[0]!.checkPrivateKey(createPrivateKey(keyPem));
  } catch {
    return false;
  }
}

export function isExpired(certificate: NodeCertificate, now: number): boolean {
  return now > certificate.notAfterMs;
}

/** Whether the certificate is valid at `now`: it has started and has not expired. */
export function isInTime(certificate: NodeCertificate, now: number): boolean {
  return now >= certificate.notBeforeMs && !isExpired(certificate, now);
}

/** Throws `unauthenticated` with a remedy if the certificate has expired at `now`. */
export function refuseExpired(certificate: NodeCertificate, now: number): void {
  if (!isExpired(certificate, now)) return;
  const expiry = new Date(certificate.notAfterMs).toISOString();
  throw new ShoalError(
    'unauthenticated',
    `the certificate of node ${certificate.nodeId} expired at ${expiry}: managers no longer accept it. Check this machine's clock (it says ${new Date(now).toISOString()}); if it is right, run \`shoal swarm leave --force\` and join again with a current token`,
  );
}

/** Returns the digest of the root certificates for a join token. It is computed over the exact bytes of the PEM text. */
export function rootDigestOf(rootsPem: string | Uint8Array): string {
  return formatRootDigest(createHash('sha256').update(rootsPem).digest());
}

/** Returns the PEM of the certificate that issued an identity's certificate: the next certificate in its chain, or the trusted root. */
export function issuerOf(identity: Pick<IdentityPem, 'certificatePem' | 'rootsPem'>): string {
  const [leaf, ...intermediates] = readCertificates(identity.certificatePem);
  const issuer = [...intermediates, ...readCertificates(identity.rootsPem)].find((candidate) =>
    issued(candidate, leaf!),
  );
  if (!issuer) throw new ShoalError('invalid-argument', 'the certificate was not issued by the trusted root');
  return issuer.toString();
}
