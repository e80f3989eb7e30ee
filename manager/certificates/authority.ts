/** Interfaces of the external services that certificate orders need: an ACME authority (RFC 8555) and the leader's DNS resolver. */
import type { ClusterNode } from '../../proto/objects/objects.ts';
import type { AcmeSettings } from '../../proto/routes/settings.ts';
import type { Random } from '../../proto/runtime/runtime.ts';
import type { ComponentOptions } from '../model/component-options.ts';
import type { Method } from '../model/kinds/certificates.ts';

export interface CertificateOrdersOptions extends ComponentOptions {
  readonly random: Random;
  readonly acme: Acme;
  readonly resolver: NameResolver;
  /** Splits the running route servers into nodes that already answer the challenge token and nodes that don't yet. */
  readonly progress: (token: string) => Record<'ready' | 'waiting', readonly ClusterNode[]>;
  /** Yields the last lines that a task has written. */
  readonly outputOf: (taskId: string, signal: AbortSignal) => AsyncIterable<{ readonly data: Uint8Array }>;
}

export interface Problem {
  /** An ACME error type without its prefix, such as `rateLimited`, or `unreachable`, `untrusted`, `late`, `accountRevoked` or `unexpected`. */
  readonly type: string;
  /** The error's description. It may come from the authority and must not be trusted. */
  readonly detail: string;
  readonly status?: number | undefined;
  readonly retryAfterMs?: number | undefined;
}

export class AuthorityError extends Error {
  readonly problem: Problem;

  constructor(problem: Problem) {
    super(`the certificate authority failed: ${problem.type}`);
    this.problem = problem;
  }
}

export function isProblem(error: unknown, type: string): boolean {
  return error instanceof AuthorityError && error.problem.type === type;
}

export interface RemoteOrder {
  readonly url: string;
  readonly status: 'pending' | 'ready' | 'processing' | 'valid' | 'invalid';
  readonly authorizations: string[];
  readonly finalize: string;
  readonly certificate?: string;
  readonly problem: Problem | undefined;
}

export interface Challenge {
  readonly url: string;
  readonly token: string;
  /** What nodes answer for HTTP-01, or the TXT record's value for DNS-01. */
  readonly keyAuthorization: string;
  /** Whether the authority is still waiting for our request to validate the challenge. */
  readonly isPending: boolean;
  readonly problem: Problem | undefined;
}

/** When the authority wants a certificate to be renewed (RFC 9773), counted from its response. The times can be negative. */
export interface RenewalWindow {
  readonly startsInMs: number;
  readonly endsInMs: number;
  readonly retryAfterMs: number | undefined;
}

/** The ACME calls of one account. They have time limits, and reject with an AuthorityError. */
export interface Session {
  /** Registers the key unless the account has a URL, and sets the email address. Returns the URL. */
  register(email: string | undefined): Promise<string>;
  /** `replacedChain` is the certificate that the order renews. Authorities exempt such an order from their rate limits (RFC 9773). */
  createOrder(host: string, replacedChain?: string): Promise<RemoteOrder>;
  /** Returns an unfinished order for the host, if the authority lists the account's orders. */
  findOrder(host: string): Promise<RemoteOrder | undefined>;
  /** Returns undefined when the authority knows no such order for this account. */
  readOrder(url: string): Promise<RemoteOrder | undefined>;
  /** Returns the method's challenge, or undefined when the order is already authorized or has expired. */
  readChallenge(order: RemoteOrder, method: Method): Promise<Challenge | undefined>;
  validate(challenge: Challenge): Promise<void>;
  finalize(order: RemoteOrder, host: string, key: string): Promise<void>;
  /** Returns the certificate chain in PEM. */
  download(order: RemoteOrder): Promise<string>;
  /** Needs no account. Returns undefined when the authority offers no valid window. */
  renewalWindow(chain: string): Promise<RenewalWindow | undefined>;
}

export interface Acme {
  /** A new ECDSA P-256 key in PEM. */
  newKey(): string;
  /** Reads the ACME directory. The session's connections are closed when `signal` aborts. */
  connect(
    settings: AcmeSettings,
    account: { readonly key: string; readonly url: string | undefined },
    signal: AbortSignal,
  ): Promise<Session>;
}

export interface TxtAnswer {
  readonly server: string;
  readonly values: readonly string[];
}

/** DNS lookups for host names. The methods never reject. `via` is the address of a resolver that replaces the host's. */
export interface NameResolver {
  /** Returns an empty list when the name has no address, and undefined when the resolver gave no answer. */
  addresses(host: string): Promise<string[] | undefined>;
  /** The authorities that CAA records allow for the name; empty when there are no such records. */
  allowedIssuers(host: string): Promise<string[]>;
  /** Follows CNAME records to their end. */
  canonicalName(name: string, via: string | undefined): Promise<string>;
  /** Asks every address of the zone's name servers. Those that don't answer are left out, because the authority skips them too. */
  authoritativeTxt(name: string, via: string | undefined): Promise<TxtAnswer[]>;
}
