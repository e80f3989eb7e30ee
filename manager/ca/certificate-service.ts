/**
 * The gRPC certificate services on the cluster's port: SwarmKit's `CA` and `NodeCA`, and Shoal's `Returning`. Most calls come
 * from nodes without a certificate. This file only converts between the protocol and certificate-issuer.ts.
 */
import type { NodeAvailability } from '../../proto/objects/objects.ts';
import { versionMetadataKey } from '../../proto/pki/credentials.ts';
import {
  peerCertificateDigest,
  peerIdentity,
  type RequireCaller,
  requireRole,
} from '../../proto/rpc/caller-identity.ts';
import type { RpcServer } from '../../proto/rpc/grpc-server.ts';
import { unaryHandler } from '../../proto/rpc/grpc-status.ts';
import { ShoalError } from '../../proto/runtime/errors.ts';
import type { Applicant, CertificateIssuer } from './certificate-issuer.ts';

const availabilityOf: Readonly<Record<string, NodeAvailability>> = {
  ACTIVE: 'active',
  PAUSE: 'pause',
  DRAIN: 'drain',
};

/** `requireCaller` authorizes callers of GetUnlockKey. */
export function registerCertificateServices(
  server: RpcServer,
  service: CertificateIssuer,
  requireCaller: RequireCaller,
): void {
  server.addService('Returning', {
    Renew: unaryHandler(async (request) => {
      const certificate = await service.reEnrol({
        certificatePem: textOf(request.certificate),
        requestPem: textOf(request.csr),
        signature: request.signature ?? Buffer.alloc(0),
      });
      return { certificate: Buffer.from(certificate) };
    }),
  });
  server.addService('CA', {
    GetRootCACertificate: unaryHandler(() => ({ certificate: Buffer.from(service.rootCertificates()) })),
    GetUnlockKey: unaryHandler(async (_request, call) => {
      // A joining manager asks before it is in the Raft group, so `unlockKey` checks its role in the store instead.
      requireRole(call, 'manager');
      const caller = requireCaller(call, 'worker', 'manager');
      const { key, versionIndex } = await service.unlockKey(caller.nodeId);
      return { unlock_key: Buffer.from(key ?? ''), version: { index: String(versionIndex) } };
    }),
  });
  server.addService('NodeCA', {
    IssueNodeCertificate: unaryHandler(async (request, call) => {
      const token = request.token ?? '';
      const caller = peerIdentity(call);
      const applicant: Applicant =
        token === '' && caller !== undefined
          ? { kind: 'member', ...caller, certificateDigest: peerCertificateDigest(call) ?? '' }
          : { kind: 'joiner', token };
      const nodeId = await service.issue({
        applicant,
        requestPem: textOf(request.csr),
        availability: availabilityOf[request.availability ?? 'ACTIVE'] ?? 'active',
        nodeId: request.node_id,
        release: call.metadata.get(versionMetadataKey)[0]?.toString(),
      });
      return { node_id: nodeId, node_membership: 'ACCEPTED' as const };
    }),
    NodeCertificateStatus: unaryHandler(async (request, call) => {
      const gone = new AbortController();
      call.on('cancelled', () => gone.abort());
      const issued = await service.status(request.node_id ?? '', gone.signal);
      const status = { state: issued.state === 'issued' ? ('ISSUED' as const) : ('ROTATE' as const) };
      return {
        status,
        certificate: {
          role: issued.role === 'manager' ? ('MANAGER' as const) : ('WORKER' as const),
          csr: Buffer.from(issued.requestPem),
          status,
          certificate: Buffer.from(issued.certificatePem),
          cn: issued.nodeId,
        },
      };
    }),
  });
}

/** Returns the request as text. Its bytes must be preserved exactly, because the response repeats them. */
function textOf(bytes: Buffer | undefined): string {
  const text = (bytes ?? Buffer.alloc(0)).toString('utf8');
  if (bytes && !Buffer.from(text).equals(bytes)) {
    throw new ShoalError('invalid-argument', 'the certificate request is refused: it is not PEM');
  }
  return text;
}
