/** Users of the API and the records of the audit log, as they are stored and as the API shows them. */
import type { UserId } from './ids.ts';
import type { Meta } from './meta.ts';

/** The roles, from the fewest rights to the most. */
export const userRoles = ['view', 'deploy', 'admin'] as const;
export type UserRole = (typeof userRoles)[number];

/** Who calls the API, and with which rights. */
export interface Caller {
  readonly Name: string;
  readonly Role: UserRole;
  /** The stacks that the role applies to, as names or patterns (stack-patterns.ts). An empty list means all stacks, and also objects outside of stacks. */
  readonly Stacks: readonly string[];
  /** Extra permissions for the role `deploy`, such as `bind-mounts` or `network:proxy`. */
  readonly Grants: readonly string[];
}

export interface User extends Caller {
  readonly CreatedAt: string;
  /** The HOST:PORT at which the user reaches a manager. The managers' certificates include this host. */
  readonly Endpoint: string;
  /** The only certificate that is accepted for the user. */
  readonly Certificate: {
    /** SHA-256, in the form of X509Certificate.fingerprint256. */
    readonly Fingerprint: string;
    readonly ExpiresAt: string;
    /** The cluster's TLSInfo.CertIssuerPublicKey when the certificate was issued. */
    readonly IssuerPublicKey: string;
  };
}

/** A user as an object of the store. Its id is the user's name. */
export interface StoredUser extends Meta<UserId> {
  readonly Spec: User;
}

/** The result `failed` means that the change was not confirmed, so it may or may not have been applied. */
export const auditResults = ['done', 'refused', 'failed'] as const;

/** The record of a request that changed something or was refused. It contains no secrets. */
export interface AuditRecord {
  readonly ID: string;
  readonly Time: string;
  /** The caller: a user's name, `certificate NAME` for a client of --tlscacert, or `uid 1000` on a local socket. */
  readonly User: string;
  /** The client's address, or the local socket. */
  readonly Address: string;
  /** The name of the host that got the request. */
  readonly Node: string;
  /** Method and path, without the query. */
  readonly Request: string;
  readonly Result: (typeof auditResults)[number];
  readonly Reason?: string;
  readonly Changes: readonly AuditedChange[];
}

export interface AuditedChange {
  readonly Action: 'create' | 'update' | 'remove';
  readonly Kind: string;
  readonly Name: string;
  readonly Difference: readonly string[];
}

/** The grants that give a user's services access to the hosts. */
export const hostGrants = [
  'bind-mounts',
  'docker-socket',
  'engine',
  'host-network',
  'log-drivers',
  'privileges',
] as const;

/** The grant `KIND:NAME` lets a user's services use an object of these kinds outside of the user's stacks. */
export const sharedKinds = ['network', 'secret', 'config', 'volume'] as const;

/** All grants, for help texts. `domain:NAME` allows routes for that domain and its subdomains. */
export const grantForms = [...hostGrants, ...[...sharedKinds, 'domain'].map((kind) => `${kind}:NAME`)].join(
  ', ',
);

/** The placeholder that non-admins get instead of a join token. The docker CLI prints it without checking it. */
export const hiddenToken = '(hidden: only admins can read join tokens)';
