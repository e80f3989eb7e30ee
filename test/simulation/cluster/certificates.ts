/**
 * Simulates a cluster's certificates as JSON text, because X.509 certificates need real random numbers and real time. The product's own code decides who
 * gets a certificate, when it is renewed and whether an expired node may re-enrol. A certificate's validity is checked against the clock of the process
 * that reads it.
 */

import type { AgentIdentityOptions, IdentityCalls } from '../../../agent/identity/identity-options.ts';
import type { Authority } from '../../../manager/ca/certificate-issuer.ts';
import type { Manager } from '../../../manager/manager.ts';
import type { NodeId } from '../../../proto/objects/ids.ts';
import type { Cluster, NodeRole } from '../../../proto/objects/objects.ts';
import { isInTime, type NodeCertificate } from '../../../proto/pki/certificate.ts';
import { noCertificate } from '../../../proto/rpc/caller-identity.ts';
import type { NodeIdentity } from '../../../proto/rpc/grpc.ts';
import { ShoalError } from '../../../proto/runtime/errors.ts';
import { packageVersion } from '../../../proto/runtime/version.ts';
import type { Endpoint } from '../effects/network.ts';
import type { ManagerDirectory, RunningManager } from './manager-directory.ts';

const backdateMs = 3_600_000;
const defaultLifeNs = 90 * 86_400_000 * 1e6;
const callTimeoutMs = 5_000;

interface Text extends NodeCertificate {
  /** The key that the certificate was issued for. */
  readonly key: string;
}

function textOf(pem: string): Text {
  return JSON.parse(pem) as Text;
}

function keyOfRequest(requestPem: string): string {
  return requestPem.replace('request for ', '');
}

function verifyIdentity({ certificatePem, keyPem }: NodeIdentity): NodeCertificate {
  const { key, ...facts } = textOf(certificatePem);
  if (key !== keyPem) throw new ShoalError('invalid-argument', 'the certificate is for another key');
  return facts;
}

/** Returns a certificate for the key in a certificate request. */
export function certificateText(
  cluster: Cluster,
  { requestPem, nodeId, role }: { requestPem: string; nodeId: NodeId; role: NodeRole },
  now: number,
): string {
  const certificate: Text = {
    nodeId,
    clusterId: cluster.ID,
    role,
    notBeforeMs: now - backdateMs,
    notAfterMs: now + (cluster.Spec.CAConfig.NodeCertExpiry ?? defaultLifeNs) / 1e6,
    key: keyOfRequest(requestPem),
  };
  return JSON.stringify(certificate);
}

/** Signs and reads the certificates of all managers of a run. */
export const simulatedAuthority: Authority = {
  sign: (cluster, node, { now }) => Promise.resolve(certificateText(cluster, node, now)),
  async issueLocally(cluster, node, context) {
    const keyPem = `own key of ${node.nodeId} at ${context.now}`;
    const requestPem = `request for ${keyPem}`;
    const certificatePem = await simulatedAuthority.sign(cluster, { requestPem, ...node }, context);
    return { requestPem, identity: { certificatePem, keyPem, rootsPem: '' } };
  },
  read: textOf,
  digest: (pem) => pem,
  leadsToRoots: () => true,
  isSigned: ({ certificatePem, signature }) =>
    textOf(certificatePem).key === Buffer.from(signature).toString(),
};

/** A node's certificate files, which survive restarts of the node's processes. */
export class MemoryFiles implements NonNullable<AgentIdentityOptions['files']> {
  #stored: NodeIdentity | undefined;

  read(): Promise<{ identity: NodeIdentity; sealedUnder: undefined } | undefined> {
    return Promise.resolve(this.#stored && { identity: this.#stored, sealedUnder: undefined });
  }

  write(identity: NodeIdentity): Promise<void> {
    this.#stored = identity;
    return Promise.resolve();
  }

  clear(): Promise<void> {
    this.#stored = undefined;
    return Promise.resolve();
  }

  writeNextKey(): Promise<void> {
    return Promise.resolve();
  }

  finishKey(): Promise<void> {
    return Promise.resolve();
  }

  writeRoots(): Promise<void> {
    return Promise.resolve();
  }
}

/** Throws a TLS client error when the server's certificate is missing, or is invalid according to the client's clock. */
export function refuseServer(client: { now(): number }, server: NodeIdentity | undefined): void {
  if (server && isInTime(textOf(server.certificatePem), client.now())) return;
  throw new ShoalError('unavailable', 'no connection: certificate has expired or is not yet valid');
}

/** Throws the same error as caller-authorization.ts when the client's certificate is invalid according to the server's clock. */
export function refuseClient(client: NodeIdentity, server: { now(): number }): void {
  if (isInTime(textOf(client.certificatePem), server.now())) return;
  throw new ShoalError('permission-denied', 'this method needs a client certificate of the cluster', {
    details: { reason: noCertificate },
  });
}

/** Returns the certificate calls of the node at `self`. `nextKey` returns a new private key for each request. */
export function identityCalls(
  directory: ManagerDirectory,
  self: Endpoint & { readonly clock: { now(): number } },
  nextKey: () => string,
): IdentityCalls {
  const ask = <T>(
    address: string,
    work: (manager: Manager, server: RunningManager) => Promise<T>,
  ): Promise<T> => {
    const to = directory.machineAt(address);
    return directory.network.call(
      self,
      to,
      () => directory.managerOn(to),
      callTimeoutMs,
      (server) => {
        refuseServer(self.clock, directory.certificateOf(to));
        return work(server.manager, server);
      },
    );
  };
  return {
    verifyIdentity,
    makeRequest: () => {
      const keyPem = nextKey();
      return Promise.resolve({ keyPem, requestPem: `request for ${keyPem}` });
    },
    requestCertificate: (address, { requestPem, keyPem, token, availability, identity }) =>
      ask(address, async ({ certificates }, { process }) => {
        const isVerified = identity !== undefined && isInTime(textOf(identity.certificatePem), process.now());
        const applicant =
          token === '' && isVerified
            ? ({ kind: 'member', ...memberOf(identity) } as const)
            : ({ kind: 'joiner', token } as const);
        const nodeId = await certificates.issue({
          applicant,
          requestPem,
          availability,
          release: packageVersion(),
        });
        const { certificatePem, requestPem: echoed } = await certificates.status(nodeId);
        if (echoed !== requestPem) throw new ShoalError('unavailable', 'another request was faster');
        return { certificatePem, keyPem, rootsPem: '' };
      }),
    requestUnlockKey: async () => undefined,
    requestReEnrolment: (address, { requestPem, keyPem }, held) =>
      ask(address, async ({ certificates }) => {
        const signature = Buffer.from(held.keyPem);
        const certificatePem = await certificates.reEnrol({
          certificatePem: held.certificatePem,
          requestPem,
          signature,
        });
        return { certificatePem, keyPem, rootsPem: '' };
      }),
  };
}

function memberOf({ certificatePem }: NodeIdentity): {
  nodeId: NodeId;
  clusterId: string;
  certificateDigest: string;
} {
  const { nodeId, clusterId } = textOf(certificatePem);
  return { nodeId, clusterId, certificateDigest: certificatePem };
}
