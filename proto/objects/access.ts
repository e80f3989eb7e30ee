/** Users of the API and the records of the audit log, as they are stored and as the API shows them. */
import type { UserId } from './ids.ts';
import type { Meta } from './meta.ts';

/** From the lowest to the highest. */
export const userRoles = ['view', 'deploy', 'admin'] as const;
export type UserRole = (typeof userRoles)[number];

/** Who calls the API, and with which rights. */
export interface Caller {
  readonly Name: string;
  readonly Role: UserRole;
  /** The stacks that the role applies to. Empty: all, and objects outside of stacks. */
  readonly Stacks: readonly string[];
  /** What the role `deploy` may do in addition: `bind-mounts`, `network:proxy`. */
  readonly Grants: readonly string[];
}

export interface User extends Caller {
  readonly CreatedAt: string;
  /** HOST:PORT at which the user reaches a manager. The managers' certificates name this host. */
  readonly Endpoint: string;
  /** The only certificate that is accepted for the user. */
  readonly Certificate: {
    /** SHA-256, in the form of X509Certificate.fingerprint256. */
    readonly Fingerprint: string;
    readonly ExpiresAt: string;
    /** The cluster's TLSInfo.CertIssuerPublicKey at the time. */
    readonly IssuerPublicKey: string;
  };
}

/** A user as an object of the store. Its id is the user's name. */
export interface StoredUser extends Meta<UserId> {
  readonly Spec: User;
}

/** `failed`: the change was not confirmed, and may or may not have been made. */
export const auditResults = ['done', 'refused', 'failed'] as const;

/** One request that changed something or was refused. It has no secrets. */
export interface AuditRecord {
  readonly ID: string;
  readonly Time: string;
  /** A user's name, `certificate NAME` for a client of --tlscacert, `uid 1000` on a local socket. */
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

/** Kinds of access to the hosts. */
export const hostGrants = [
  'bind-mounts',
  'docker-socket',
  'engine',
  'host-network',
  'log-drivers',
  'privileges',
] as const;

/** The grant `KIND:NAME` lets a user's services use such an object outside of the user's stacks. */
export const sharedKinds = ['network', 'secret', 'config', 'volume'] as const;

/** All grants, for help texts. `domain:NAME` allows routes for that name and for those below it. */
export const grantForms = [...hostGrants, ...[...sharedKinds, 'domain'].map((kind) => `${kind}:NAME`)].join(
  ', ',
);

/** What users who are no admins get in place of a join token. The docker CLI prints it without checking it. */
export const hiddenToken = '(hidden: only admins can read join tokens)';
