/**
 * Creates the cluster's root certificate and signs node certificates with the CA key in the Cluster object. Subjects, names and the one-hour backdating
 * match SwarmKit, because SwarmKit's agents check them.
 */
import type { NodeId } from '../../proto/objects/ids.ts';
import type { Cluster, NodeRole } from '../../proto/objects/objects.ts';
import { type IdentityPem, readCertificates } from '../../proto/pki/certificate.ts';
import { authorityName, unitOfRole } from '../../proto/pki/credentials.ts';
import { type Authority, makeAuthority, makeRequest, signRequest } from '../../proto/pki/x509.ts';
import type { Random } from '../../proto/runtime/runtime.ts';

const hourMs = 3_600_000;
const dayMs = 24 * hourMs;
const rootLifetimeMs = 20 * 365 * dayMs;
/**
 * A root is valid from a fixed date in the past. It expires 20 years after its creation or after this date, whichever is later. The wide range is needed
 * because the creator's clock may be wrong, and a cluster can't be recovered once TLS refuses its root.
 */
const rootBeginsMs = Date.UTC(2000, 0, 1);
const earliestTodayMs = Date.UTC(2026, 0, 1);
/** Certificates are valid from an hour ago, for machines whose clocks are behind. */
export const backdateMs = hourMs;
/** The maximum number of former roots that a certificate's chain covers. */
const formerRoots = 3;
export const serialBytes = 16;
const nanosecondsPerMs = 1_000_000;

/** Default validity of node certificates: 90 days, in nanoseconds. */
export const defaultNodeCertExpiry = 90 * dayMs * nanosecondsPerMs;

/** The time (ms since the epoch) and random source for issuing certificates. */
export interface IssueContext {
  readonly now: number;
  readonly random: Random;
}

/** Creates a root: ECDSA P-256, 20 years, CN swarm-ca. */
export function createRoot({ now, random }: IssueContext): Promise<Authority> {
  return makeAuthority({
    commonName: authorityName,
    notBeforeMs: rootBeginsMs,
    notAfterMs: Math.max(now, earliestTodayMs) + rootLifetimeMs,
    serial: random.bytes(serialBytes),
  });
}

/** The root that nodes trust now, with its key. */
export function presentRoot(cluster: Cluster): Authority {
  return { certificatePem: cluster.TLSInfo.TrustRoot, keyPem: cluster.Private.CaKeyPem };
}

/** Returns the authority that signs certificates. During a rotation this is already the next root. */
export function signerOf(cluster: Cluster): {
  readonly authority: Authority;
  readonly intermediatesPem: string;
} {
  const rotation = cluster.Private.RootRotation;
  if (rotation) {
    return {
      authority: { certificatePem: rotation.CaCertPem, keyPem: rotation.CaKeyPem },
      intermediatesPem: crossSignedChain(cluster, rotation.CrossSignedPem),
    };
  }
  return { authority: presentRoot(cluster), intermediatesPem: cluster.Private.CaCrossSignedPem ?? '' };
}

/**
 * Builds the chain from the next root (`crossSignedPem`) to the current and former roots, newest first. The chain lets a node
 * that was offline during a rotation trust the managers. It is sent with every certificate, so its length is limited.
 */
export function crossSignedChain(cluster: Cluster, crossSignedPem: string): string {
  const former = cluster.Private.CaCrossSignedPem;
  const before = former ? readCertificates(former).slice(0, formerRoots - 1) : [];
  return crossSignedPem + before.map((certificate) => certificate.toString()).join('');
}

/** Returns the DNS names for the certificate of a node with the given role. */
function dnsNamesOf(role: NodeRole, nodeId: NodeId): string[] {
  return role === 'manager' ? [unitOfRole(role), nodeId, authorityName] : [unitOfRole(role), nodeId];
}

/**
 * Signs a certificate (PEM, with intermediates after a rotation) for the key of a node's request. Subject and names
 * in the request are ignored. Throws `invalid-argument` for an invalid request.
 */
async function signNodeCertificate(
  cluster: Cluster,
  node: { readonly requestPem: string; readonly nodeId: NodeId; readonly role: NodeRole },
  { now, random }: IssueContext,
): Promise<string> {
  const { authority, intermediatesPem } = signerOf(cluster);
  const expiry = cluster.Spec.CAConfig.NodeCertExpiry ?? defaultNodeCertExpiry;
  const leaf = await signRequest(node.requestPem, authority, {
    subject: { organization: cluster.ID, unit: unitOfRole(node.role), commonName: node.nodeId },
    dnsNames: dnsNamesOf(node.role, node.nodeId),
    notBeforeMs: now - backdateMs,
    notAfterMs: now + expiry / nanosecondsPerMs,
    serial: random.bytes(serialBytes),
  });
  return leaf + intermediatesPem;
}

/** Issues certificates. The simulator implements this interface with simpler certificates. */
export interface Issuer {
  readonly sign: typeof signNodeCertificate;
  readonly issueLocally: typeof issueLocally;
}

/** The certificate that a manager issues to itself with the CA's key. */
export interface LocalIssue {
  readonly requestPem: string;
  readonly identity: IdentityPem;
}

/**
 * Issues a key and certificate without contacting another manager. The first manager needs this, and so does a manager whose
 * certificate expired while it was off.
 */
export async function issueLocally(
  cluster: Cluster,
  node: { readonly nodeId: NodeId; readonly role: NodeRole },
  context: IssueContext,
): Promise<LocalIssue> {
  const { requestPem, keyPem } = await makeRequest();
  const certificatePem = await signNodeCertificate(cluster, { requestPem, ...node }, context);
  return { requestPem, identity: { certificatePem, keyPem, rootsPem: cluster.TLSInfo.TrustRoot } };
}

/** Issues certificates with the CA's key. */
export const x509Issuer: Issuer = { sign: signNodeCertificate, issueLocally };
