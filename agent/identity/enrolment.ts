/**
 * Requests a node's certificate from a manager. Enrolment checks the root certificates against the join token. Re-enrolment is for a node whose
 * certificate is rejected by TLS. In: addresses, a token or the current identity, a request. Out: verified certificates. This file keeps no state and
 * writes no files.
 */
import { sign } from 'node:crypto';
import type { NodeAvailability } from '../../proto/objects/objects.ts';
import { rootDigestOf, verifyIdentity } from '../../proto/pki/certificate.ts';
import { type JoinToken, reEnrolmentStatement, versionMetadataKey } from '../../proto/pki/credentials.ts';
import {
  createChannel,
  fetchUnverifiedRoot,
  type NodeIdentity,
  type RpcChannel,
} from '../../proto/rpc/grpc.ts';
import { type ErrorCode, isShoalError, messageOf, ShoalError } from '../../proto/runtime/errors.ts';
import { type Clock, delay, untilAborted } from '../../proto/runtime/runtime.ts';

const callTimeoutMs = 10_000;
const statusTimeoutMs = 30_000;
const statusPollMs = 500;

export interface EnrolContext {
  readonly clock: Clock;
  /** The version of this program. Managers use it to distinguish Shoal from Docker Engine. */
  readonly version: string;
  readonly signal?: AbortSignal | undefined;
}

/** A request for a certificate, authorized by a join token or the present identity. */
export interface Enrolment {
  readonly requestPem: string;
  readonly keyPem: string;
  readonly rootsPem: string;
  readonly token: string;
  readonly availability: NodeAvailability;
  readonly nodeId?: string | undefined;
  readonly identity?: NodeIdentity | undefined;
}

/**
 * Fetches the cluster's root certificates from the manager at `address`, and verifies them against the token's digest. Throws
 * `permission-denied` when the manager and the token belong to different clusters.
 */
export async function fetchRoots(address: string, token: JoinToken, context: EnrolContext): Promise<string> {
  const deadline = context.clock.now() + callTimeoutMs;
  const bytes = await untilAborted(fetchUnverifiedRoot(address, { deadline }), context.signal, stopped);
  if (rootDigestOf(bytes) !== token.rootDigest) {
    throw new ShoalError(
      'permission-denied',
      'the root certificate of this manager does not match the join token: the token belongs to another cluster, or was issued before the root certificate was rotated, or the connection was intercepted. Check the address. To get the current token, run `shoal swarm join-token worker` (or manager) on a manager of the cluster',
    );
  }
  return bytes.toString('utf8');
}

/** Asks the manager at `address` for a certificate and verifies it. */
export async function requestCertificate(
  address: string,
  enrolment: Enrolment,
  context: EnrolContext,
): Promise<NodeIdentity> {
  const channel = createChannel(address, {
    roots: enrolment.rootsPem,
    serverName: 'swarm-ca',
    identity: enrolment.identity,
  });
  try {
    return await untilAborted(issueAndWait(channel, enrolment, context), context.signal, stopped);
  } finally {
    channel.close();
  }
}

/**
 * Re-enrols this node with the manager at `address`, using a certificate that TLS rejects because it has expired or its root was
 * replaced. Throws `unauthenticated` or `permission-denied` when the managers also reject the certificate, and `not-supported`
 * when the managers run Docker Swarm.
 */
export async function requestReEnrolment(
  address: string,
  request: { readonly requestPem: string; readonly keyPem: string },
  held: NodeIdentity,
  { clock }: EnrolContext,
): Promise<NodeIdentity> {
  const channel = createChannel(address, { roots: held.rootsPem, serverName: 'swarm-ca' });
  try {
    const answer = await channel.call(
      'Returning',
      'Renew',
      {
        certificate: Buffer.from(held.certificatePem),
        csr: Buffer.from(request.requestPem),
        signature: sign('sha256', reEnrolmentStatement(held.certificatePem, request.requestPem), held.keyPem),
      },
      { deadline: clock.now() + callTimeoutMs },
    );
    return verified(answer.certificate ?? Buffer.alloc(0), request.keyPem, held.rootsPem);
  } finally {
    channel.close();
  }
}

/** Asks the manager at `address` for the unlock key, with a manager's certificate. Resolves with undefined while autolock is off. */
export async function requestUnlockKey(
  address: string,
  identity: NodeIdentity,
  { clock }: EnrolContext,
): Promise<string | undefined> {
  const channel = createChannel(address, { roots: identity.rootsPem, serverName: 'swarm-ca', identity });
  try {
    const answer = await channel.call('CA', 'GetUnlockKey', {}, { deadline: clock.now() + callTimeoutMs });
    return answer.unlock_key?.toString() || undefined;
  } finally {
    channel.close();
  }
}

async function issueAndWait(
  channel: RpcChannel,
  enrolment: Enrolment,
  context: EnrolContext,
): Promise<NodeIdentity> {
  const { clock, version, signal } = context;
  const csr = Buffer.from(enrolment.requestPem);
  const metadata = { [versionMetadataKey]: version };
  const availability = wireAvailability[enrolment.availability];
  const issued = await channel.call(
    'NodeCA',
    'IssueNodeCertificate',
    { csr, token: enrolment.token, availability, node_id: enrolment.nodeId ?? '' },
    { deadline: clock.now() + callTimeoutMs, metadata },
  );
  const endMs = clock.monotonicMs() + statusTimeoutMs;
  while (!signal?.aborted && clock.monotonicMs() < endMs) {
    const answer = await channel.call(
      'NodeCA',
      'NodeCertificateStatus',
      { node_id: issued.node_id ?? '' },
      { deadline: clock.now() + statusTimeoutMs, metadata },
    );
    const state = answer.status?.state;
    if (state === 'FAILED') {
      throw new ShoalError('permission-denied', `no certificate was issued: ${answer.status?.err ?? ''}`);
    }
    const certificate = answer.certificate;
    const isOurs = certificate?.csr !== undefined && csr.equals(certificate.csr);
    if (isOurs && certificate.certificate && (state === 'ISSUED' || state === 'ROTATE')) {
      return verified(certificate.certificate, enrolment.keyPem, enrolment.rootsPem);
    }
    await delay(clock, statusPollMs);
  }
  throw new ShoalError('timeout', `no certificate was issued within ${statusTimeoutMs} ms`);
}

function verified(certificate: Buffer, keyPem: string, rootsPem: string): NodeIdentity {
  const identity = { certificatePem: certificate.toString('utf8'), keyPem, rootsPem };
  verifyIdentity(identity);
  return identity;
}

const wireAvailability = { active: 'ACTIVE', pause: 'PAUSE', drain: 'DRAIN' } as const;

/** Errors that are caused by the manager and not by the request: the manager was removed from the Raft group, is locked, or has failed. */
const managerErrors: ReadonlySet<ErrorCode> = new Set(['not-a-manager', 'locked', 'internal', 'corrupted']);

/**
 * Calls `ask` with each address in order, and returns the first response. An unreachable or failing manager is skipped, but a rejection of the request
 * is final. The error lists each address and why it failed.
 */
export async function fromFirst<T>(
  addresses: readonly string[],
  ask: (address: string) => Promise<T>,
  signal?: AbortSignal,
): Promise<T> {
  const failures: string[] = [];
  for (const address of addresses) {
    try {
      return await ask(address);
    } catch (error) {
      if (signal?.aborted) throw error;
      const text = `${address}: ${messageOf(error)}`;
      if (!isShoalError(error)) throw new ShoalError('internal', text, { cause: error });
      if (!error.retriable && !managerErrors.has(error.code)) {
        throw new ShoalError(error.code, text, { cause: error, details: { ...error.details } });
      }
      failures.push(text);
    }
  }
  const reasons = failures.length > 0 ? failures.join('; ') : 'no address of a manager is known';
  throw new ShoalError('unavailable', `no manager could be reached: ${reasons}`);
}

const stopped = () => new ShoalError('timeout', 'stopped before a certificate was issued');
