/**
 * The certificate authority's service, which returns the root and issues certificates to nodes that have a join token or a cluster certificate. It works
 * on every manager, because all managers have the CA's key.
 *
 * In: requests, the store, and a function that commits changes. Out: signed certificates, and proposals that create or change nodes. It does not decide
 * a node's role, puts no secret into errors, and has no state besides the store. The gRPC bindings are in certificate-service.ts.
 */

import pLimit from 'p-limit';
import { retryOnConflict } from '../../proto/api/conflict-retry.ts';
import { asId, type NodeId, newId } from '../../proto/objects/ids.ts';
import type { Cluster, ClusterNode, NodeAvailability, NodeRole } from '../../proto/objects/objects.ts';
import { refusalOfRelease } from '../../proto/rpc/upgraded.ts';
import { isShoalError, messageOf, ShoalError } from '../../proto/runtime/errors.ts';
import type { Random } from '../../proto/runtime/runtime.ts';
import type { Change } from '../model/change.ts';
import type { ComponentOptions, WatchedView } from '../model/component-options.ts';
import { requireManagerRelease } from '../model/feature-version.ts';
import { newNode } from './bootstrap.ts';
import {
  authorizeReEnrolment,
  type CertificateReader,
  issuedAfter,
  type ReEnrolmentRequest,
  refuseReplaced,
  x509Reader,
} from './re-enrolment.ts';
import { roleToCertify } from './roles.ts';
import { type Issuer, x509Issuer } from './root.ts';
import { roleOfToken } from './tokens.ts';

const statusWaitMs = 20_000;
/**
 * Size limit for certificates that clients send, because anyone may send one. A real certificate with its intermediates has a few
 * thousand bytes.
 */
const certificateMaxBytes = 64 * 1024;

export interface CertificateServiceOptions extends ComponentOptions<WatchedView> {
  /** Resolves once the store contains every change that was acknowledged before the call. */
  readonly readBarrier: () => Promise<void>;
  readonly random: Random;
  /** Issues and reads certificates. */
  readonly authority?: Authority | undefined;
}

export type Authority = Issuer & CertificateReader;
export const x509Authority: Authority = { ...x509Issuer, ...x509Reader };

/** The number of possibly undelivered certificates that are remembered for each node. */
const maxLostCertificates = 4;
/** The number of replaced certificates that are remembered for each node. Re-enrolment refuses older ones too, as it does all that are not on record. */
const maxReplacedCertificates = 8;
/** Maximum signing attempts for one request. An attempt is repeated when the node was changed concurrently. */
const maxAttempts = 10;

/** The sender of a request: either a holder of a join token, or a node with a verified client certificate. */
export type Applicant =
  | { readonly kind: 'joiner'; readonly token: string }
  | {
      readonly kind: 'member';
      readonly nodeId: string;
      readonly clusterId: string;
      /** SHA-256 (hex) of the client certificate that the node presented. */
      readonly certificateDigest: string;
    };

export interface CertificateRequest {
  readonly applicant: Applicant;
  /** The certificate request in PEM. Only its public key is used. */
  readonly requestPem: string;
  /** The availability of a joining node. */
  readonly availability: NodeAvailability;
  /** The reserved ID that a joining node asks for. */
  readonly nodeId?: string | undefined;
  /** The version of the sender's shoald; undefined for a Docker Engine, which can't be a manager. */
  readonly release: string | undefined;
}

export interface IssuedCertificate {
  readonly nodeId: NodeId;
  readonly role: NodeRole;
  readonly state: 'issued' | 'rotate';
  /** The certificate request, exactly as it was received. */
  readonly requestPem: string;
  readonly certificatePem: string;
}

export class CertificateIssuer {
  readonly #options: CertificateServiceOptions;
  readonly #authority: Authority;
  /** Joins with reserved IDs all change the cluster object. */
  readonly #inTurn = pLimit(1);

  constructor(options: CertificateServiceOptions) {
    this.#options = options;
    this.#authority = options.authority ?? x509Authority;
  }

  /** The trusted root(s) as PEM: exactly the bytes whose digest is in the join tokens. */
  rootCertificates(): string {
    return this.#cluster().TLSInfo.TrustRoot;
  }

  /**
   * Returns the unlock key (undefined while autolock is off) and the cluster object's version index. Throws `permission-denied`
   * unless `callerId` is still a manager, regardless of the role in its certificate.
   */
  async unlockKey(callerId: string): Promise<{ key: string | undefined; versionIndex: number }> {
    await this.#options.readBarrier();
    if (this.#member(callerId).Spec.Role !== 'manager') {
      throw new ShoalError(
        'permission-denied',
        `node ${callerId} is no longer a manager, so it may not get the unlock key`,
      );
    }
    const cluster = this.#cluster();
    return { key: cluster.Private.UnlockKey, versionIndex: cluster.Version.Index };
  }

  /**
   * Signs a request and stores the certificate; resolves with the node's id once that is committed. Throws
   * `permission-denied` (invalid token, removed node, a Docker Engine with a manager's token), `unauthenticated`
   * (neither token nor certificate), `invalid-argument` (invalid request), and the errors of a proposal.
   */
  async issue(request: CertificateRequest): Promise<NodeId> {
    await this.#options.readBarrier();
    const { applicant } = request;
    return applicant.kind === 'joiner'
      ? this.#join(applicant.token, request)
      : this.#renew(applicant, request);
  }

  /**
   * Returns a node's certificate as soon as it is issued. Throws `not-found` for a node that is not, or no longer,
   * part of the cluster, and `timeout` when nothing was issued for 20 s or `signal` fired.
   */
  async status(nodeId: string, signal?: AbortSignal): Promise<IssuedCertificate> {
    await this.#options.readBarrier();
    return issuedTo(this.#node(nodeId)) ?? this.#issuedLater(nodeId, signal);
  }

  async #join(token: string, request: CertificateRequest): Promise<NodeId> {
    const cluster = this.#cluster();
    const { store, random, log } = this.#options;
    const { requestPem, availability } = request;
    const role = joiningRole(cluster, token, request.release !== undefined);
    // Stock engines name no release.
    const refusal = request.release && refusalOfRelease(request.release);
    if (refusal) throw new ShoalError('failed-precondition', `this node ${refusal}`);
    if (role === 'manager') requireManagerRelease(store, 'this node', request.release);
    // An identical earlier request may have created the node, because a node repeats its request when the response is lost.
    const known = store.find('node', 'request', requestPem).find((node) => node.Spec.Role === role);
    if (known) return known.ID;
    const nodeId = request.nodeId ? asId<NodeId>(request.nodeId) : newId<NodeId>(random);
    const certificatePem = await this.#sign(cluster, requestPem, nodeId, role);
    const tlsInfo = cluster.TLSInfo;
    const dating = issuedAfter(cluster, this.#options.clock.now());
    const object = newNode({ nodeId, role, availability, tlsInfo, requestPem, certificatePem, dating });
    const creation = { op: 'create', kind: 'node', object } as const;
    if (request.nodeId)
      await this.#inTurn(() => retryOnConflict(() => this.#useReservation(nodeId, creation)));
    else await this.#options.propose([creation]);
    log.info({ nodeId, role }, 'a node joined: certificate issued');
    return nodeId;
  }

  async #useReservation(nodeId: NodeId, creation: Change): Promise<void> {
    await this.#options.readBarrier();
    const cluster = this.#cluster();
    const reserved = cluster.Private.ReservedNodeIDs ?? [];
    if (!reserved.includes(nodeId))
      throw new ShoalError(
        'permission-denied',
        `the cluster has not reserved the node ID ${nodeId}, or a node has used it: join without an ID`,
      );
    const Private = { ...cluster.Private, ReservedNodeIDs: reserved.filter((id) => id !== nodeId) };
    await this.#options.propose([
      { op: 'update', kind: 'cluster', object: { ...cluster, Private } },
      creation,
    ]);
  }

  async #renew(
    { nodeId, clusterId, certificateDigest }: Extract<Applicant, { kind: 'member' }>,
    request: CertificateRequest,
  ): Promise<NodeId> {
    if (clusterId !== this.#cluster().ID) {
      throw new ShoalError('permission-denied', `node ${nodeId} belongs to another cluster (${clusterId})`);
    }
    const replacement = await this.#replace(nodeId, request.requestPem, certificateDigest, (node) =>
      // A promoted Docker Engine remains a worker, because it supports no other role.
      request.release !== undefined ? roleToCertify(node) : 'worker',
    );
    this.#options.log.info({ nodeId, role: replacement.role }, 'certificate renewed');
    return replacement.nodeId;
  }

  /**
   * Issues a new certificate (PEM) to a node whose current certificate is refused by TLS; see re-enrolment.ts. Throws the errors
   * of authorizeReEnrolment, `permission-denied` for a removed node, and the errors of a proposal.
   */
  async reEnrol(request: ReEnrolmentRequest): Promise<string> {
    if (request.certificatePem.length > certificateMaxBytes) {
      throw new ShoalError('too-large', `the certificate is larger than ${certificateMaxBytes} bytes`);
    }
    await this.#options.readBarrier();
    const { nodeId } = this.#authority.read(request.certificatePem);
    const digest = this.#authority.digest(request.certificatePem);
    const { role, certificatePem } = await this.#replace(
      nodeId,
      request.requestPem,
      digest,
      (node, cluster) => {
        authorizeReEnrolment(cluster, node, request, this.#options.clock.now(), this.#authority);
        return roleToCertify(node);
      },
    ).catch(async (error: unknown) => {
      const needed = isShoalError(error) && error.details.neededReturnWithin;
      // The node must get the refusal even if it can't be recorded.
      if (needed) await this.#recordLateReturn(nodeId, needed).catch(() => {});
      throw error;
    });
    this.#options.log.info(
      { nodeId, role },
      'a node with an expired or replaced certificate was re-enrolled',
    );
    return certificatePem;
  }

  /** Lets the list of problems say why the node stays down. */
  async #recordLateReturn(nodeId: string, NeededReturnWithin: string): Promise<void> {
    const node = this.#member(nodeId);
    const record = node.Private.Certificate;
    if (!record || record.NeededReturnWithin === NeededReturnWithin) return;
    const Private = { ...node.Private, Certificate: { ...record, NeededReturnWithin } };
    await this.#options.propose([{ op: 'update', kind: 'node', object: { ...node, Private } }]);
  }

  /**
   * Ends a node's earlier keys if `digest` is that of its latest certificate. A node stores a certificate before it uses it, so it will not need the
   * earlier ones again. Never rejects: the node's next session repeats a failed attempt.
   */
  async onCertificateUsed(nodeId: string, digest: string): Promise<void> {
    for (let attempt = 1; attempt <= maxAttempts; attempt += 1) {
      try {
        const node = this.#member(nodeId);
        const object = this.#withoutEarlierKeys(node, digest) ?? withoutLateReturn(node);
        if (object) await this.#options.propose([{ op: 'update', kind: 'node', object }]);
        return;
      } catch (error) {
        if (isShoalError(error, 'out-of-sequence')) continue;
        this.#options.log.warn(
          { nodeId, error: messageOf(error) },
          "can't record that a node's old key has ended",
        );
        return;
      }
    }
  }

  #withoutEarlierKeys(node: ClusterNode, usedDigest: string): ClusterNode | undefined {
    const record = node.Private.Certificate;
    if (!record?.FormerDigests?.length || this.#authority.digest(record.Pem) !== usedDigest) return undefined;
    const replaced = [...(record.ReplacedDigests ?? []), ...record.FormerDigests];
    const Certificate = {
      ...record,
      FormerDigests: [],
      ReplacedDigests: replaced.slice(-maxReplacedCertificates),
    };
    return { ...node, Private: { ...node.Private, Certificate } };
  }

  /**
   * Signs the request of a node that already has a certificate, and replaces the stored certificate. `authorize` returns the role.
   *
   * The digest of the presented certificate (`certificateDigest`) is always kept, even if many responses are lost. Older digests are dropped. If another
   * manager changes the node concurrently, all checks are repeated, so that the later request sees the result of the earlier request.
   */
  async #replace(
    nodeId: string,
    requestPem: string,
    certificateDigest: string,
    authorize: (node: ClusterNode, cluster: Cluster) => NodeRole,
  ): Promise<{ nodeId: NodeId; role: NodeRole; certificatePem: string }> {
    for (let attempt = 1; ; attempt += 1) {
      const cluster = this.#cluster();
      const node = this.#member(nodeId);
      refuseReplaced(node, certificateDigest);
      const role = authorize(node, cluster);
      const { ReplacedDigests } = node.Private.Certificate ?? {};
      const certificatePem = await this.#sign(cluster, requestPem, node.ID, role);
      const Certificate = {
        State: 'issued' as const,
        Csr: requestPem,
        Pem: certificatePem,
        FormerDigests: this.#possibleDigests(node, certificateDigest),
        ...(ReplacedDigests && { ReplacedDigests }),
        ...issuedAfter(cluster, this.#options.clock.now()),
      };
      const object = { ...node, Private: { ...node.Private, Role: role, Certificate } };
      try {
        await this.#options.propose([{ op: 'update', kind: 'node', object }]);
        return { nodeId: node.ID, role, certificatePem };
      } catch (error) {
        if (isShoalError(error, 'not-found')) this.#member(nodeId);
        if (!isShoalError(error, 'out-of-sequence')) throw error;
        if (attempt >= maxAttempts) throw busy(nodeId);
      }
    }
  }

  /** Returns the digests of all certificates that a node may hold after presenting `digest`. The request may have been delayed. */
  #possibleDigests(node: ClusterNode, digest: string): string[] {
    const { Pem, FormerDigests = [] } = node.Private.Certificate ?? {};
    const issued = [...FormerDigests, ...(Pem ? [this.#authority.digest(Pem)] : [])];
    const at = issued.lastIndexOf(digest);
    const [oldest, ...later] = at < 0 ? issued : issued.slice(at);
    // The oldest certificate is always kept, because the node certainly has it. If a manager presented a self-issued certificate, its earlier
    // certificates stay on record too.
    const known = [...(oldest === undefined ? [] : [oldest]), ...later.slice(-maxLostCertificates)];
    return at < 0 ? [...known, digest] : known;
  }

  #sign(cluster: Cluster, requestPem: string, nodeId: NodeId, role: NodeRole): Promise<string> {
    const { clock, random } = this.#options;
    return this.#authority.sign(cluster, { requestPem, nodeId, role }, { now: clock.now(), random });
  }

  #issuedLater(nodeId: string, signal: AbortSignal | undefined): Promise<IssuedCertificate> {
    const { store, clock } = this.#options;
    return new Promise((resolve, reject) => {
      const end = (finish: () => void) => {
        stop();
        timer.cancel();
        signal?.removeEventListener('abort', onAbort);
        finish();
      };
      const giveUp = (message: string) => end(() => reject(new ShoalError('timeout', message)));
      const onAbort = () => giveUp('the caller closed the connection');
      const stop = store.onCommit(() => {
        try {
          const issued = issuedTo(this.#node(nodeId));
          if (issued) end(() => resolve(issued));
        } catch (error) {
          end(() => reject(error));
        }
      });
      const timer = clock.after(statusWaitMs, () =>
        giveUp(`no certificate was issued to node ${nodeId} within ${statusWaitMs} ms`),
      );
      signal?.addEventListener('abort', onAbort);
    });
  }

  #cluster(): Cluster {
    const cluster = this.#options.store.cluster();
    if (cluster) return cluster;
    throw new ShoalError(
      'unavailable',
      "this manager has not received the cluster's state yet: try again shortly",
    );
  }

  #node(nodeId: string): ClusterNode {
    const node = this.#options.store.get('node', asId<NodeId>(nodeId));
    if (node) return node;
    throw new ShoalError('not-found', `node ${nodeId} is not part of the cluster; it may have been removed`);
  }

  /** Returns the node that a certificate names. A removed node still has its certificate, but no rights. */
  #member(nodeId: string): ClusterNode {
    const node = this.#options.store.get('node', asId<NodeId>(nodeId));
    if (node) return node;
    throw new ShoalError(
      'permission-denied',
      `node ${nodeId} was removed from the cluster: run \`shoal swarm leave --force\` on it, then \`shoal swarm join\` with a token`,
    );
  }
}

function busy(nodeId: string): ShoalError {
  return new ShoalError(
    'unavailable',
    `node ${nodeId} was changed ${maxAttempts} times while its certificate was being signed: try again`,
  );
}

function issuedTo(node: ClusterNode): IssuedCertificate | undefined {
  const certificate = node.Private.Certificate;
  if (!certificate || certificate.State === 'pending') return undefined;
  return {
    nodeId: node.ID,
    role: node.Private.Role,
    state: certificate.State,
    requestPem: certificate.Csr,
    certificatePem: certificate.Pem,
  };
}

/** The role that a join token grants. */
function joiningRole(cluster: Cluster, token: string, isShoal: boolean): NodeRole {
  if (token === '') {
    throw new ShoalError(
      'unauthenticated',
      'neither a join token nor a valid certificate of this cluster was presented: if the node was part of this cluster, its certificate may have expired or may belong to another cluster. Leave with `shoal swarm leave --force` and join again with a token',
    );
  }
  const role = roleOfToken(cluster.JoinTokens, token);
  if (role === undefined) {
    throw new ShoalError(
      'permission-denied',
      'this join token is not valid for the cluster: it may have been rotated. Run `shoal swarm join-token worker` (or manager) on a manager for the current one',
    );
  }
  if (role === 'manager' && !isShoal) {
    throw new ShoalError(
      'permission-denied',
      "a Docker Engine can join as a worker only: it can't take part in this cluster's Raft. Use the worker token: `shoal swarm join-token worker` on a manager shows it",
    );
  }
  return role;
}

/** A node that a wrong clock has kept out returns with its old certificate. Returns undefined if no refusal is recorded. */
function withoutLateReturn(node: ClusterNode): ClusterNode | undefined {
  if (!node.Private.Certificate?.NeededReturnWithin) return undefined;
  const { NeededReturnWithin: _, ...Certificate } = node.Private.Certificate;
  return { ...node, Private: { ...node.Private, Certificate } };
}
