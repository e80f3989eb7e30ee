/** Options for a node's identity: its directory, the managers to contact, and the calls that request certificates. */
import { type NodeCertificate, verifyIdentity } from '../../proto/pki/certificate.ts';
import { makeRequest } from '../../proto/pki/x509.ts';
import type { NodeIdentity } from '../../proto/rpc/grpc.ts';
import type { ShoalError } from '../../proto/runtime/errors.ts';
import type { Runtime } from '../../proto/runtime/runtime.ts';
import type { CertificateFiles } from './certificate-files.ts';
import { requestCertificate, requestReEnrolment, requestUnlockKey } from './enrolment.ts';

/** A node's identity together with its parsed certificate. */
export interface HeldIdentity {
  readonly identity: NodeIdentity;
  readonly certificate: NodeCertificate;
}

export interface AgentIdentityOptions extends Runtime {
  /** The directory of the certificate files, e.g. <data-dir>/certificates. */
  readonly directory: string;
  /** The version of this program. */
  readonly version: string;
  /** Returns the addresses (host:port) of the currently known managers, best first. */
  readonly managers: () => readonly string[];
  /**
   * Issues a certificate locally with the cluster's key, which only a manager can do. Resolves with undefined when that is not
   * possible.
   */
  readonly issueToSelf?: () => Promise<NodeIdentity | undefined>;
  /** Optional substitutes for the certificate files and the gRPC calls. */
  readonly files?: Pick<CertificateFiles, keyof CertificateFiles>;
  readonly calls?: IdentityCalls;
  /**
   * Called when the certificate has expired and the managers reject the node's re-enrolment; `error` says
   * why.
   */
  readonly onRejected?: (error: ShoalError) => void;
  /** Called when a clock correction has made the certificate valid again after `onRejected`. */
  readonly onValidAgain?: () => void;
}

/** The functions that request and verify certificates. The real implementation uses gRPC and X.509. */
export const realCalls = {
  makeRequest,
  requestCertificate,
  requestReEnrolment,
  requestUnlockKey,
  verifyIdentity,
};
export type IdentityCalls = Readonly<typeof realCalls>;
