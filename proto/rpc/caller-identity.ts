/** Reads the caller's identity from the client certificate that TLS verified, and checks the role in that certificate. */
import { createHash } from 'node:crypto';
import type { PeerCertificate } from 'node:tls';
import { ShoalError } from '../runtime/errors.ts';

export type Role = 'manager' | 'worker';

/** The contents of a verified client certificate (O = cluster, OU = swarm-<role>, CN = node). */
export interface PeerIdentity {
  readonly nodeId: string;
  readonly role: Role;
  readonly clusterId: string;
}

/** The part of a server call that identifies the caller. */
export interface AuthenticatedCall {
  getAuthContext(): { sslPeerCertificate?: PeerCertificate };
  getPath(): string;
}

/** The caller's identity, from the client certificate that TLS verified; undefined without one. */
export function peerIdentity(call: Pick<AuthenticatedCall, 'getAuthContext'>): PeerIdentity | undefined {
  const subject = call.getAuthContext().sslPeerCertificate?.subject as
    | Readonly<Record<string, unknown>>
    | undefined;
  const { CN: nodeId, O: clusterId, OU: unit } = subject ?? {};
  if (typeof nodeId !== 'string' || typeof clusterId !== 'string') return undefined;
  if (unit === 'swarm-manager') return { nodeId, clusterId, role: 'manager' };
  if (unit === 'swarm-worker') return { nodeId, clusterId, role: 'worker' };
  return undefined;
}

/** SHA-256 (hex) of the client certificate that TLS verified; undefined without one. */
export function peerCertificateDigest(call: Pick<AuthenticatedCall, 'getAuthContext'>): string | undefined {
  const certificate = call.getAuthContext().sslPeerCertificate?.raw;
  return certificate && createHash('sha256').update(certificate).digest('hex');
}

/** The value of details.reason when TLS verified no certificate, because it is missing, expired or from another root. */
export const noCertificate = 'no-certificate';

/**
 * Returns the caller's identity if its role is one of `roles`. Otherwise throws `permission-denied`. If TLS verified no certificate, details.reason is
 * noCertificate.
 */
export function requireRole(call: AuthenticatedCall, ...roles: Role[]): PeerIdentity {
  const identity = peerIdentity(call);
  if (identity === undefined) {
    throw new ShoalError(
      'permission-denied',
      `${call.getPath()}: this method needs a client certificate of the cluster`,
      { details: { reason: noCertificate } },
    );
  }
  if (!roles.includes(identity.role)) {
    throw new ShoalError(
      'permission-denied',
      `${call.getPath()}: a ${identity.role} may not call this method, which is for ${roles.join(' and ')} nodes`,
    );
  }
  return identity;
}

/** A function like requireRole that may also run further checks on the caller. */
export type RequireCaller = (call: AuthenticatedCall, ...roles: Role[]) => PeerIdentity;

/** Returns when the caller's certificate became valid, in ms since the epoch, or undefined without a certificate. */
export function callerValidFromMs(call: Pick<AuthenticatedCall, 'getAuthContext'>): number | undefined {
  const from = Date.parse(call.getAuthContext().sslPeerCertificate?.valid_from ?? '');
  return Number.isNaN(from) ? undefined : from;
}
