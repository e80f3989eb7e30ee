/** The stored kinds for HTTPS on routes. Their types are here, because no client gets them. */
import type { AcmeAccountId, CertificateId, SecretId } from '../../../proto/objects/ids.ts';
import type { Meta } from '../../../proto/objects/meta.ts';
import { by, type StoredKind } from './kind.ts';

/** Times are in RFC 3339. */
export interface CertificateFacts {
  readonly Issuer: string;
  readonly NotBefore: string;
  readonly NotAfter: string;
}

/** Where the certificate of one host name comes from, and the state of its order. Its id is that name. */
export interface HostCertificate extends Meta<CertificateId> {
  /** From a user's secrets. While there is one, nothing is ordered. */
  readonly Own?: CertificateFacts & { readonly Fingerprint: string; readonly SecretIDs: readonly SecretId[] };
  /** Why the secrets that a service names give no certificate. */
  readonly OwnFailure?: { readonly Message: string; readonly Since: string };
  /** From an authority. It is kept while a renewal fails, and until it expires when its route is gone. */
  readonly Issued?: CertificateFacts & { readonly Directory: string; readonly Chain: string };
  /** The order in progress, which the next leader continues. */
  readonly Order?: {
    readonly Directory: string;
    readonly URL: string;
    readonly StartedAt: string;
    /** Nodes answer it as long as it is here. */
    readonly Challenge?: { readonly Token: string; readonly KeyAuthorization: string };
  };
  /** Why the last attempt failed. Since: the first of Count failures in a row. */
  readonly Failure?: {
    readonly Message: string;
    readonly Remedy: string;
    readonly Since: string;
    readonly Count: number;
    readonly RetryAt: string;
  };
  /** The private keys (PEM) of Issued and of Order. */
  readonly Private: { readonly Key?: string; readonly OrderKey?: string };
}

export const certificate: StoredKind<HostCertificate> = {
  since: 2,
  indexes: { name: by(['ID'], ({ ID }) => [ID]) },
  uniqueName: true,
  access: { seenBy: 'view', stackOf: false, redacted: (object) => ({ ...object, Private: {} }) },
  events: false,
  audit: false,
};

/** The cluster's account with one authority. */
export interface AcmeAccount extends Meta<AcmeAccountId> {
  readonly Directory: string;
  /** Both are missing until the authority has registered the key. */
  readonly URL?: string;
  readonly Email?: string;
  readonly Private: { readonly Key: string };
}

export const acmeAccount: StoredKind<AcmeAccount> = {
  since: 2,
  indexes: { name: by(['Directory'], ({ Directory }) => [Directory]) },
  uniqueName: true,
  access: { seenBy: 'admin', stackOf: false, isConfidential: true },
  events: false,
  audit: false,
};
