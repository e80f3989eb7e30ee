/** The kinds of stored objects for HTTPS on routes. Their types are declared here, because clients never receive them. */
import type { AcmeAccountId, CertificateId, SecretId } from '../../../proto/objects/ids.ts';
import type { Meta } from '../../../proto/objects/meta.ts';
import { wildcardOf } from '../../../proto/routes/route.ts';
import type { DnsHook } from '../../../proto/routes/settings.ts';
import { by, type StoredKind } from './kind.ts';

/** Metadata of a certificate. Times are in RFC 3339 format. */
export interface CertificateFacts {
  readonly Issuer: string;
  readonly NotBefore: string;
  readonly NotAfter: string;
}

/** Extracts the metadata from a certificate that node:crypto has parsed. */
export function certificateFactsOf(
  leaf: Record<'issuer' | 'validFrom' | 'validTo', string>,
): CertificateFacts {
  return {
    Issuer: /^(?:O|CN)=(.*)$/m.exec(leaf.issuer ?? '')?.[1] ?? '',
    NotBefore: new Date(leaf.validFrom).toISOString(),
    NotAfter: new Date(leaf.validTo).toISOString(),
  };
}

/** How the authority validates a name. Records without a method mean `http-01`. */
export type Method = 'http-01' | 'dns-01';

export interface HookFailure {
  readonly Message: string;
  /** The end of the hook's output, without its secret. Only admins see it. */
  readonly Output: string;
}

/** A value that the DNS hook may have added to a TXT record, and has not removed yet. */
export interface TxtRecord {
  readonly Name: string;
  readonly Value: string;
  readonly OrderURL: string;
  /** The hook that was asked to add the value. The cluster may have another hook by now, or none. */
  readonly Hook: DnsHook;
  readonly IsAdded?: true;
  /** Why the last `Count` removals have failed. */
  readonly Failure?: HookFailure & { readonly Count: number; readonly Since: string };
}

/** After this many failed removals, a value is either forgotten or reported. Name servers have had time to show it by then. */
export const quietRemovals = 3;

export interface CertificateOrder {
  readonly Directory: string;
  readonly Method?: Method;
  /** The order's URL; absent until the authority's response is stored. */
  readonly URL?: string;
  readonly StartedAt: string;
  /** When an attempt first stopped waiting for the authority to finish the order. */
  readonly LateSince?: string;
  /** Nodes respond to this challenge for as long as it is stored. */
  readonly Challenge?: { readonly Token: string; readonly KeyAuthorization: string };
}

/** Why the last attempt failed. */
export interface OrderFailure {
  readonly Message: string;
  readonly Remedy: string;
  /** The time of the first of `Count` consecutive failures. */
  readonly Since: string;
  readonly Count: number;
  /** The time of the next attempt. It is not updated while the leader repeats its own checks of the host name or the nodes, so it may be in the past. */
  readonly RetryAt: string;
  /** The cause: the leader's own check (`name`, `nodes`), an authority error (`authority`), a refused host name (`refused`), or the DNS hook (`hook`). */
  readonly Kind?: 'name' | 'nodes' | 'authority' | 'refused' | 'hook';
  readonly HookOutput?: HookFailure['Output'] | undefined;
  /** The length of the wait that ends at RetryAt. */
  readonly WaitMs?: number;
  /** How many of the failures were refusals. Authorities rate-limit refused orders. */
  readonly Refusals?: number;
  /** A digest of the ACME settings. A change of the settings ends the back-off. */
  readonly Settings?: string;
}

/** The source of one host name's certificate, and the state of its order. The object's id is the host name. */
export interface HostCertificate extends Meta<CertificateId> {
  /** The certificate from a user's secrets. No certificate is ordered while this is set. */
  readonly Own?: CertificateFacts & {
    readonly Fingerprint: string;
    readonly SecretIDs: readonly SecretId[];
    /** Set when the secrets lack the certificate that has signed this certificate. */
    readonly LacksIssuer?: true;
  };
  /** Why the secrets that a service names contain no usable certificate. */
  readonly OwnFailure?: { readonly Message: string; readonly Since: string };
  /** The certificate issued by an authority. It is kept when renewals fail. If its route is removed, it is kept until it expires. */
  readonly Issued?: CertificateFacts & {
    readonly Directory: string;
    readonly Chain: string;
    readonly Method?: Method;
    /** When the certificate was received, by the leader's clock. */
    readonly ReceivedAt?: string;
  };
  /** Set when a user or the authority has asked to renew the issued certificate early. */
  readonly IsRenewalRequested?: true | undefined;
  /** The order in progress, which the next leader continues. */
  readonly Order?: CertificateOrder | undefined;
  readonly Failure?: OrderFailure | undefined;
  readonly TxtRecord?: TxtRecord | undefined;
  /** Set while the cluster orders the certificate of a routed wildcard that covers this host. No certificate is ordered for the host then. */
  readonly IsCovered?: true;
  /** Set while nodes serve that wildcard's certificate for this host. */
  readonly UsesWildcard?: true;
  /** The private keys (PEM) of Issued and of Order. */
  readonly Private: { readonly Key?: string; readonly OrderKey?: string };
}

export const certificate: StoredKind<HostCertificate> = {
  since: 2,
  indexes: {
    name: by(['ID'], ({ ID }) => [ID]),
    wildcard: by(['ID'], ({ ID }) => [wildcardOf(ID)]),
    dnsHook: by(['TxtRecord'], ({ TxtRecord }) =>
      TxtRecord ? [`image ${TxtRecord.Hook.image}`, `secret ${TxtRecord.Hook.secret}`] : [],
    ),
  },
  uniqueName: true,
  access: {
    seenBy: 'view',
    stackOf: false,
    isConfidential: true,
    redacted: ({ TxtRecord: _record, Failure, ...shown }) => ({
      ...shown,
      ...(Failure && { Failure: { ...Failure, HookOutput: undefined } }),
      Private: {},
    }),
  },
  events: false,
  audit: () => [],
};

/** The cluster's account with one authority. */
export interface AcmeAccount extends Meta<AcmeAccountId> {
  readonly Directory: string;
  /** `URL` and `Email` are missing until the authority has registered the key. */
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
