/**
 * Replaces the cluster's root (`docker swarm ca --rotate`) while the cluster runs. The steps are SwarmKit's, so that Docker Engine workers can follow.
 * First the current root cross-signs the next root, so that all nodes accept the next root's certificates. Then every node gets such a certificate.
 * Finally the next root becomes the trusted root, with new join tokens.
 *
 * A node is done when its description names the next root as its certificate's issuer. The rotation does not wait for Shoal workers that are down,
 * because they can re-enrol with their old certificate (re-enrolment.ts). A Docker Engine worker can reconnect only with the root that it trusts, so the
 * rotation waits for it until its certificate expires. The rotation always waits for managers, because a manager that is needed for the quorum could not
 * re-enrol.
 */
import { type Id, newId } from '../../proto/objects/ids.ts';
import { runsShoald } from '../../proto/objects/node.ts';
import type { Cluster, ClusterNode } from '../../proto/objects/objects.ts';
import { readNodeCertificate, rootDigestOf } from '../../proto/pki/certificate.ts';
import { formatJoinToken } from '../../proto/pki/credentials.ts';
import { crossSign, tlsInfoOfIssuer } from '../../proto/pki/x509.ts';
import type { Change } from '../model/change.ts';
import {
  nothing,
  type Reconciler,
  type Reconciliation,
  reconciliation,
} from '../model/reconciler-interface.ts';
import type { View } from '../model/view.ts';
import { rotated } from './network-keys.ts';
import { readReturnWithinMs } from './re-enrolment.ts';
import { createRoot, crossSignedChain, type IssueContext, presentRoot, serialBytes } from './root.ts';

/** How many nodes renew at a time, to limit the managers' load. */
const nodesAtATime = 30;

/**
 * Begins a rotation: creates and cross-signs the next root, which issues all certificates from now on. Replaces a rotation in
 * progress. Propose the result as an update.
 */
export async function beginRotation(cluster: Cluster, context: IssueContext): Promise<Cluster> {
  const next = await createRoot(context);
  const crossSigned = await crossSign(
    next.certificatePem,
    presentRoot(cluster),
    context.random.bytes(serialBytes),
  );
  return {
    ...cluster,
    RootRotationInProgress: true,
    // The trusted root is unchanged, but the next root already issues the certificates.
    TLSInfo: tlsInfoOfIssuer(next.certificatePem, cluster.TLSInfo.TrustRoot),
    Private: {
      ...cluster.Private,
      // Rotates the network keys too, because anyone with the old CA key could have obtained them.
      NetworkKeys: rotated(cluster.Private.NetworkKeys, () => newId(context.random)),
      NetworkKeysSince: context.now,
      RootRotation: {
        CaCertPem: next.certificatePem,
        CaKeyPem: next.keyPem,
        CrossSignedPem: crossSigned,
      },
    },
  };
}

/** A node's progress in the rotation. */
type Progress = 'to-ask' | 'asked' | 'issued' | 'done';

function progressOf(node: ClusterNode, cluster: Cluster, crossSignedPem: string): Progress {
  const issuer = node.Description.TLSInfo.CertIssuerPublicKey;
  if (issuer === cluster.TLSInfo.CertIssuerPublicKey) return 'done';
  const certificate = node.Private.Certificate;
  if (certificate?.State === 'rotate') return 'asked';
  return certificate?.Pem.includes(crossSignedPem) ? 'issued' : 'to-ask';
}

/** Returns the time (ms since the epoch) until which the rotation waits for a node, or 0 if the rotation doesn't wait. */
function awaitedUntilMs(node: ClusterNode, canReturn: boolean, now: number): number {
  const isManager = node.Spec.Role === 'manager' || node.Private.Role === 'manager' || !!node.ManagerStatus;
  const pem = node.Private.Certificate?.Pem;
  if (isManager || node.Status.State !== 'down' || !pem) return Number.POSITIVE_INFINITY;
  if (runsShoald(node) && canReturn) return 0;
  const { notBeforeMs, notAfterMs } = readNodeCertificate(pem);
  // TLS refuses a certificate that is not valid yet.
  return notBeforeMs > now ? 0 : notAfterMs;
}

/**
 * Returns the rotation's next changes, which either ask up to 30 nodes to renew or complete the rotation. Returns no changes when
 * no rotation is in progress, or while nodes are renewing. Each call of `newSecret` returns the secret of a new token.
 */
export function rotationStep(view: View, now: number, newSecret: () => string): Reconciliation {
  const cluster = view.cluster();
  const rotation = cluster?.Private.RootRotation;
  if (!cluster || !rotation) return nothing;
  const rows = view
    .list('node')
    .map((node) => ({ node, progress: progressOf(node, cluster, rotation.CrossSignedPem) }));
  const canReturn = readReturnWithinMs(cluster.Spec.Labels) > 0;
  const awaited = rows
    .filter(({ progress }) => progress !== 'done')
    .map(({ node }) => awaitedUntilMs(node, canReturn, now))
    .filter((untilMs) => untilMs >= now);
  if (awaited.length === 0) {
    return { changes: [{ op: 'update', kind: 'cluster', object: ended(cluster, rotation, newSecret) }] };
  }
  // A node that is down is asked to renew when it returns, and does not count towards the limit.
  const present = rows.filter(({ node }) => node.Status.State !== 'down');
  const underWay = present.filter(({ progress }) => progress === 'asked').length;
  const changes = present
    .filter(({ progress }) => progress === 'to-ask')
    .slice(0, Math.max(0, nodesAtATime - underWay))
    .map(({ node }) => askedToRenew(node));
  const firstMs = Math.min(...awaited);
  return reconciliation(changes, Number.isFinite(firstMs) ? firstMs + 1 : undefined);
}

/** An `update` is refused if the node has changed meanwhile, so it can't overwrite a concurrently issued certificate. */
export function askedToRenew(node: ClusterNode): Change {
  const Certificate = { Csr: '', Pem: '', ...node.Private.Certificate, State: 'rotate' as const };
  return { op: 'update', kind: 'node', object: { ...node, Private: { ...node.Private, Certificate } } };
}

function ended(
  cluster: Cluster,
  rotation: NonNullable<Cluster['Private']['RootRotation']>,
  newSecret: () => string,
): Cluster {
  const { RootRotation: _ended, ...rest } = cluster.Private;
  const rootDigest = rootDigestOf(rotation.CaCertPem);
  return {
    ...cluster,
    RootRotationInProgress: false,
    TLSInfo: { ...cluster.TLSInfo, TrustRoot: rotation.CaCertPem },
    JoinTokens: {
      Worker: formatJoinToken({ rootDigest, secret: newSecret() }),
      Manager: formatJoinToken({ rootDigest, secret: newSecret() }),
    },
    // Nodes learn the new root only after this change. Until then, the new root's certificates need a chain to the old root.
    Private: {
      ...rest,
      CaKeyPem: rotation.CaKeyPem,
      CaCrossSignedPem: crossSignedChain(cluster, rotation.CrossSignedPem),
    },
  };
}

/** The rotation as a reconciler with a single key, called when the cluster or a node changes. */
export const rootRotation: Reconciler = {
  name: 'root-rotation',
  keysFor(event, view) {
    const concerns = event.kind === 'cluster' || event.kind === 'node';
    return concerns && view.cluster()?.Private.RootRotation ? ['root'] : [];
  },
  allKeys(view) {
    return view.cluster()?.Private.RootRotation ? ['root'] : [];
  },
  reconcile(view, _key, now, newId) {
    // An id has the form and randomness of a token's secret: 128 bits as 25 digits of base 36.
    return rotationStep(view, now, () => newId<Id<'secret'>>());
  },
};
