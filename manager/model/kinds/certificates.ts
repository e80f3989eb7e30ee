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

/** The facts of a certificate as node:crypto has read it. */
export function certificateFactsOf(
  leaf: Record<'issuer' | 'validFrom' | 'validTo', string>,
): CertificateFacts {
  return {
    Issuer: /^(?:O|CN)=(.*)$/m.exec(leaf.issuer ?? '')?.[1] ?? '',
    NotBefore: new Date(leaf.validFrom).toISOString(),
    NotAfter: new Date(leaf.validTo).toISOString(),
  };
}

export interface CertificateOrder {
  readonly Directory: string;
  /** Missing until the authority's answer is stored. */
  readonly URL?: string;
  readonly StartedAt: string;
  /** Nodes answer it as long as it is here. */
  readonly Challenge?: { readonly Token: string; readonly KeyAuthorization: string };
}

/** Why the last attempt failed. */
export interface OrderFailure {
  readonly Message: string;
  readonly Remedy: string;
  /** The first of Count failures in a row. */
  readonly Since: string;
  readonly Count: number;
  /** It is in the past while the leader repeats its own check of the name or the nodes. */
  readonly RetryAt: string;
  /** The leader's check of the name or the nodes failed, the authority failed, or it refused the name. */
  readonly Kind?: 'name' | 'nodes' | 'authority' | 'refused';
  /** The length of the wait that ends at RetryAt. */
  readonly WaitMs?: number;
  /** How many of the failures were refusals, which authorities limit. */
  readonly Refusals?: number;
  /** A digest of the ACME settings. Other settings end the wait. */
  readonly Settings?: string;
}

/** Where the certificate of one host name comes from, and the state of its order. Its id is that name. */
export interface HostCertificate extends Meta<CertificateId> {
  /** From a user's secrets. While there is one, nothing is ordered. */
  readonly Own?: CertificateFacts & { readonly Fingerprint: string; readonly SecretIDs: readonly SecretId[] };
  /** Why the secrets that a service names give no certificate. */
  readonly OwnFailure?: { readonly Message: string; readonly Since: string };
  /** From an authority. It is kept while a renewal fails, and until it expires when its route is gone. */
  readonly Issued?: CertificateFacts & {
    readonly Directory: string;
    readonly Chain: string;
    /** By the leader's clock. */
    readonly ReceivedAt?: string;
  };
  /** A user has asked to replace Issued before its time. */
  readonly IsRenewalRequested?: true | undefined;
  /** The order in progress, which the next leader continues. */
  readonly Order?: CertificateOrder | undefined;
  readonly Failure?: OrderFailure | undefined;
  /** The private keys (PEM) of Issued and of Order. */
  readonly Private: { readonly Key?: string; readonly OrderKey?: string };
}

export const certificate: StoredKind<HostCertificate> = {
  since: 2,
  indexes: { name: by(['ID'], ({ ID }) => [ID]) },
  uniqueName: true,
  access: { seenBy: 'view', stackOf: false, redacted: (object) => ({ ...object, Private: {} }) },
  events: false,
  audit: () => [],
};

/** The cluster's account with one authority. */
export interface AcmeAccount extends Meta<AcmeAccountId> {
  readonly Directory: string;
  /** Both are missing until the authority has registered the key. */
  readonly URL?: string;
  readonly Email?: string | undefined;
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
