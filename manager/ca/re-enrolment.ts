/**
 * Re-enrolment: a new certificate for a node whose present one is refused by TLS, because it expired or the root
 * was replaced while the node was away. The node sends that certificate, and signs its request with the
 * certificate's key. Pure.
 *
 * The old certificate is not trusted because of its root's signature, as the root may have been replaced because
 * its key was stolen. It must be in the cluster's record: the certificate issued last, or an earlier one that the
 * node may still have because the response with the last one was lost. A newer certificate of the present root is
 * accepted too, as a manager may have issued it to itself, and a restored backup may have an older record. Repeated
 * requests do no harm: a certificate is only valid for the key of its request, and none is issued once the node has
 * renewed.
 */

import { createHash, verify, X509Certificate } from 'node:crypto';
import type { Cluster, ClusterNode, Labels } from '../../proto/objects/objects.ts';
import { returnWithinLabel } from '../../proto/options/cluster-settings.ts';
import { leadsToRoots, type NodeCertificate, readNodeCertificate } from '../../proto/pki/certificate.ts';
import { reEnrolmentStatement } from '../../proto/pki/credentials.ts';
import { ShoalError } from '../../proto/runtime/errors.ts';
import { formatDurationMs, parseDurationMs } from '../../proto/syntax/duration.ts';
import { backdateMs } from './root.ts';

const defaultReturnWithinMs = 30 * 24 * 3_600_000;

/** A node's certificate (PEM, the leaf first), its request, and a signature of both with the certificate's key. */
export interface ReEnrolmentRequest {
  readonly certificatePem: string;
  /** PEM; only its key is used. */
  readonly requestPem: string;
  readonly signature: Uint8Array;
}

/**
 * Reads and verifies certificates in PEM. The simulation has simpler certificates and an implementation of its own.
 */
export interface CertificateReader {
  /** Reads the first certificate; throws 'invalid-argument' when it is not a node's. */
  read(certificatePem: string): NodeCertificate;
  /** Identifies a certificate in the record of earlier ones. */
  digest(certificatePem: string): string;
  leadsToRoots(certificatePem: string, rootsPem: string): boolean;
  /** Whether the request is signed with the certificate's key. */
  isSigned(request: ReEnrolmentRequest): boolean;
}

export const x509Reader: CertificateReader = {
  read: readNodeCertificate,
  digest: (pem) => createHash('sha256').update(new X509Certificate(pem).raw).digest('hex'),
  leadsToRoots,
  isSigned({ certificatePem, requestPem, signature }) {
    const { publicKey } = new X509Certificate(certificatePem);
    return verify('sha256', reEnrolmentStatement(certificatePem, requestPem), publicKey, signature);
  },
};

/**
 * The time after a certificate's expiry within which a node may re-enrol, in ms. Throws 'invalid-argument' when the
 * label is no duration.
 */
export function readReturnWithinMs(labels: Labels): number {
  const text = labels[returnWithinLabel];
  if (text === undefined) return defaultReturnWithinMs;
  const durationMs = parseDurationMs(text);
  if (durationMs !== undefined) return durationMs;
  throw new ShoalError(
    'invalid-argument',
    `Spec.Labels: ${returnWithinLabel} must be a duration such as 720h (0s: never), not ${JSON.stringify(text)}`,
  );
}

/**
 * Throws unless `node` may get a certificate for `request`: 'permission-denied' when the old certificate is not
 * accepted, 'unauthenticated' when it expired too long ago, 'unavailable' when another manager may accept it, or
 * this one later.
 */
export function authorizeReEnrolment(
  cluster: Cluster,
  node: ClusterNode,
  request: ReEnrolmentRequest,
  now: number,
  reader: CertificateReader = x509Reader,
): void {
  const certificate = reader.read(request.certificatePem);
  if (certificate.clusterId !== cluster.ID || certificate.nodeId !== node.ID)
    throw refused(node, 'it belongs to another cluster');
  if (!isKnown(cluster, node, request.certificatePem, reader))
    throw refused(node, 'it is not the latest certificate issued to the node');
  if (!reader.isSigned(request)) throw refused(node, 'the request is not signed with its key');
  const withinMs = readReturnWithinMs(cluster.Spec.Labels);
  const endMs = expiryOf(certificate, cluster, node, now);
  if (now > endMs + withinMs) {
    requireValidClock(node, now);
    const ended = new Date(endMs).toISOString();
    throw new ShoalError(
      'unauthenticated',
      `the certificate of node ${node.ID} expired at ${ended}, and it can be renewed no later than ${formatDurationMs(withinMs)} after that (shoal swarm update --return-within). Check its clock; if that is right, ${joinAgain}`,
    );
  }
}

/**
 * Throws 'unavailable' when this manager's clock is behind a time that had passed when the certificate was issued,
 * so it can't judge whether the node is too late. The node then asks the next manager, and this one again.
 */
function requireValidClock(node: ClusterNode, now: number): void {
  const after = node.Private.Certificate?.IssuedAfter;
  if (after === undefined || after <= now) return;
  const [says, recorded] = [new Date(now).toISOString(), new Date(after).toISOString()];
  throw new ShoalError(
    'unavailable',
    `this manager's clock says ${says}, but the cluster's record already has ${recorded}, so it can't judge when the certificate of node ${node.ID} expired: correct this manager's clock (timedatectl). If the record is wrong and the node really was offline that long, ${joinAgain}`,
  );
}

/**
 * When a certificate expired, corrected if the clock of its issuer was behind: it was issued after the cluster was created and
 * after Certificate.IssuedAfter. A time that is yet to come comes from a clock that was ahead, and says nothing.
 */
function expiryOf(
  { notBeforeMs, notAfterMs }: NodeCertificate,
  cluster: Cluster,
  node: ClusterNode,
  now: number,
): number {
  const times = [Date.parse(cluster.CreatedAt), node.Private.Certificate?.IssuedAfter ?? 0];
  const issuedMs = Math.max(0, ...times.filter((time) => time <= now));
  return Math.max(notAfterMs, issuedMs + notAfterMs - notBeforeMs - backdateMs);
}

/** The value of Certificate.IssuedAfter: the latest time in the cluster's record, if `now` is before it. */
export function issuedAfter(
  { CreatedAt, UpdatedAt, Private }: Cluster,
  now: number,
): { IssuedAfter?: number } {
  const times = [Date.parse(CreatedAt), Date.parse(UpdatedAt), Private.NetworkKeysSince ?? 0];
  const latestMs = Math.max(...times.filter(Number.isFinite));
  return latestMs > now ? { IssuedAfter: latestMs } : {};
}

const joinAgain =
  'run `shoal swarm leave --force` on it and join again with a current token (`shoal swarm join`)';

function refused(node: ClusterNode, fault: string): ShoalError {
  return new ShoalError(
    'permission-denied',
    `the old certificate of node ${node.ID} can't be renewed: ${fault}; ${joinAgain}`,
  );
}

/**
 * Whether the cluster's record of `node` contains this certificate (PEM), or it is a newer one of the present root.
 */
export function isKnown(
  cluster: Cluster,
  node: ClusterNode,
  pem: string,
  reader: CertificateReader = x509Reader,
): boolean {
  const record = node.Private.Certificate;
  if (!record?.Pem) return false;
  const digest = reader.digest(pem);
  if (digest === reader.digest(record.Pem) || record.FormerDigests?.includes(digest)) return true;
  const roots = cluster.TLSInfo.TrustRoot + (cluster.Private.RootRotation?.CaCertPem ?? '');
  return (
    reader.leadsToRoots(pem, roots) && reader.read(pem).notBeforeMs > reader.read(record.Pem).notBeforeMs
  );
}
