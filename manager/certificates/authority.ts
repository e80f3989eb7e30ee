/** What orders need from outside of the cluster: an ACME authority (RFC 8555) and the leader's resolver. */
import type { AcmeSettings } from '../../proto/routes/settings.ts';

export interface Problem {
  /** An ACME error type without its prefix, such as `rateLimited`, or `unreachable`, `untrusted` or `unexpected`. */
  readonly type: string;
  /** It may be the authority's text, which is not to be trusted. */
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
  readonly keyAuthorization: string;
  /** Whether the authority waits to be asked for the validation. */
  readonly isPending: boolean;
  readonly problem: Problem | undefined;
}

/** The calls of one account. They have time limits, and reject with an AuthorityError. */
export interface Session {
  /** Registers the key unless the account has a URL, and sets the email address. Returns the URL. */
  register(email: string | undefined): Promise<string>;
  createOrder(host: string): Promise<RemoteOrder>;
  /** An unfinished order for the host, if the authority lists the account's orders. */
  findOrder(host: string): Promise<RemoteOrder | undefined>;
  /** Undefined when the authority doesn't know it as an order of this account. */
  readOrder(url: string): Promise<RemoteOrder | undefined>;
  /** The HTTP-01 challenge; undefined when the order has none left, because it is authorized or expired. */
  readChallenge(order: RemoteOrder): Promise<Challenge | undefined>;
  validate(challenge: Challenge): Promise<void>;
  finalize(order: RemoteOrder, host: string, key: string): Promise<void>;
  /** The chain in PEM. */
  download(order: RemoteOrder): Promise<string>;
}

export interface Acme {
  /** A new ECDSA P-256 key in PEM. */
  newKey(): string;
  /** Reads the directory. The session's connections are closed when `signal` aborts. */
  connect(
    settings: AcmeSettings,
    account: { readonly key: string; readonly url: string | undefined },
    signal: AbortSignal,
  ): Promise<Session>;
}

/** Neither call rejects. */
export interface NameResolver {
  /** Empty when the name has none; undefined when the resolver gave no answer. */
  addresses(host: string): Promise<string[] | undefined>;
  /** The authorities that CAA records allow for the name; empty when there are no such records. */
  allowedIssuers(host: string): Promise<string[]>;
}
