/**
 * Re-enrolment issues a new certificate to a node whose current certificate is refused by TLS, because it expired or the root was
 * replaced while the node was offline. The node sends the old certificate, and signs its request with that certificate's key.
 * Pure.
 *
 * The root's signature is not enough to trust the old certificate, because the root may have been replaced after its key was
 * stolen. The certificate must be in the cluster's record: either the latest certificate, or an earlier one that the node may
 * still hold because a response was lost. A newer certificate signed by the current root is accepted too, because a manager may
 * have issued it to itself, or a restored backup may have an older record. Replayed requests do no harm: a certificate is valid
 * only for the key of its request, and none is issued once the node has used its new certificate.
 */

import { createHash, verify } from 'node:crypto';
import type { Cluster, ClusterNode, Labels } from '../../proto/objects/objects.ts';
import { returnWithinLabel } from '../../proto/options/cluster-settings.ts';
import {
  leadsToRoots,
  type NodeCertificate,
  readCertificates,
  readNodeCertificate,
} from '../../proto/pki/certificate.ts';
import { reEnrolmentStatement } from '../../proto/pki/credentials.ts';
import { ShoalError } from '../../proto/runtime/errors.ts';
import { formatDurationMs, parseDurationMs } from '../../proto/syntax/duration.ts';
import { backdateMs } from './root.ts';

const defaultReturnWithinMs = 30 * 24 * 3_600_000;

/** A node's certificate (PEM, the leaf first), its request, and a signature of both with the certificate's key. */
export interface ReEnrolmentRequest {
  readonly certificatePem: string;
  /** The certificate request in PEM. Only its public key is used. */
  readonly requestPem: string;
  readonly signature: Uint8Array;
}

/** Reads and verifies PEM certificates. The simulator implements this interface with simpler certificates. */
export interface CertificateReader {
  /** Reads the first certificate. Throws 'invalid-argument' when it is not a node certificate. */
  read(certificatePem: string): NodeCertificate;
  /** Returns the digest by which the cluster records a node's earlier certificates. */
  digest(certificatePem: string): string;
  leadsToRoots(certificatePem: string, rootsPem: string): boolean;
  /** Whether the request is signed with the certificate's key. */
  isSigned(request: ReEnrolmentRequest): boolean;
}

/** All methods must use `readCertificates`, because OpenSSL may take another block of the same text for the first certificate. */
export const x509Reader: CertificateReader = {
  read: readNodeCertificate,
  digest: (pem) => createHash('sha256').update(readCertificates(pem)[0]!.raw).digest('hex'),
  leadsToRoots,
  isSigned({ certificatePem, requestPem, signature }) {
    const { publicKey } = readCertificates(certificatePem)[0]!;
    return verify('sha256', reEnrolmentStatement(certificatePem, requestPem), publicKey, signature);
  },
};

/**
 * Returns how long (ms) after its certificate's expiry a node may still re-enrol. Throws 'invalid-argument' when the label is not
 * a duration.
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
 * Throws unless `node` may get a certificate for `request`:
 * - 'permission-denied': the old certificate is not accepted.
 * - 'unauthenticated': the old certificate expired too long ago. `details.neededReturnWithin` is a setting that would accept it.
 * - 'unavailable': the request may succeed on another manager, or later.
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
    // The margin leaves the admin at least the default period to act.
    const neededReturnWithin = formatDurationMs(
      (Math.ceil((now - endMs) / defaultReturnWithinMs) + 1) * defaultReturnWithinMs,
    );
    throw new ShoalError(
      'unauthenticated',
      `the certificate of node ${node.ID} expired at ${ended}, and it can be renewed no later than ${formatDurationMs(withinMs)} after that. To let the node return with its volumes, run \`shoal swarm update --return-within ${neededReturnWithin}\` on a manager, and then \`systemctl restart shoald\` on the node. If that date has not passed yet, correct the clocks instead`,
      { details: { neededReturnWithin } },
    );
  }
}

/**
 * Throws 'unavailable' if this manager's clock is earlier than the certificate's known time of issue. Such a clock is wrong, and can't tell how long ago
 * the certificate expired. The node tries the next manager, and retries this manager later.
 */
function requireValidClock(node: ClusterNode, now: number): void {
  const after = node.Private.Certificate?.IssuedAfter;
  if (after === undefined || after <= now) return;
  const [says, recorded] = [new Date(now).toISOString(), new Date(after).toISOString()];
  throw new ShoalError(
    'unavailable',
    `this manager's clock says ${says}, but the cluster has already recorded the later time ${recorded}, so the manager can't tell when the certificate of node ${node.ID} expired: correct this manager's clock (timedatectl). If the record is wrong and the node really was offline that long, ${joinAgain}`,
  );
}

/**
 * Returns when a certificate expired. The time is corrected if the issuer's clock was behind: a certificate can't have been issued before the cluster's
 * creation or before Certificate.IssuedAfter. These two times are ignored if they are in the future, because they then come from a clock that was ahead.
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

/** Computes Certificate.IssuedAfter, the latest timestamp in the cluster object. The field is set only if that timestamp is after `now`. */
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

/** Throws 'permission-denied' for a certificate that the node has replaced. TLS may still accept such a certificate. */
export function refuseReplaced(node: ClusterNode, digest: string): void {
  if (node.Private.Certificate?.ReplacedDigests?.includes(digest))
    throw refused(
      node,
      'the node has used a newer one since, so this host has an old copy of its data directory',
    );
}

/** Whether this certificate (PEM) is in the cluster's record of `node`, or is newer and signed by the current root. */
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
