/**
 * The options of a node's identity: its directory, the managers to ask, and the calls that request
 * certificates.
 */
import { type NodeCertificate, verifyIdentity } from '../../proto/pki/certificate.ts';
import { makeRequest } from '../../proto/pki/x509.ts';
import type { NodeIdentity } from '../../proto/rpc/grpc.ts';
import type { ShoalError } from '../../proto/runtime/errors.ts';
import type { Clock, Log, Random } from '../../proto/runtime/runtime.ts';
import type { CertificateFiles } from './certificate-files.ts';
import { requestCertificate, requestReEnrolment } from './enrolment.ts';

/** An identity and the contents of its certificate. */
export interface HeldIdentity {
  readonly identity: NodeIdentity;
  readonly certificate: NodeCertificate;
}

export interface AgentIdentityOptions {
  /** The directory of the certificate files, e.g. <data-dir>/certificates. */
  readonly directory: string;
  readonly clock: Clock;
  readonly random: Random;
  readonly log: Log;
  /** The version of this program. */
  readonly version: string;
  /** Addresses (host:port) of the managers known now, the best first. */
  readonly managers: () => readonly string[];
  /** Issues a certificate with the cluster's key, on a manager; undefined where that is not possible. */
  readonly issueToSelf?: () => Promise<NodeIdentity | undefined>;
  /** Replacements for the files on disk and for gRPC. */
  readonly files?: Pick<CertificateFiles, keyof CertificateFiles>;
  readonly calls?: IdentityCalls;
  /**
   * Called when the certificate has expired and the managers reject the node's re-enrolment; `error` says
   * why.
   */
  readonly onRejected?: (error: ShoalError) => void;
  /** Called after onRejected when the clock was changed and the certificate is valid again. */
  readonly onValidAgain?: () => void;
}

/** Requests and verification of certificates. */
export interface IdentityCalls {
  readonly makeRequest: typeof makeRequest;
  readonly requestCertificate: typeof requestCertificate;
  readonly requestReEnrolment: typeof requestReEnrolment;
  readonly verifyIdentity: typeof verifyIdentity;
}

/** The implementation by gRPC and X.509. */
export const realCalls: IdentityCalls = {
  makeRequest,
  requestCertificate,
  requestReEnrolment,
  verifyIdentity,
};
