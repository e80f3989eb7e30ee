/**
 * Defines the error class, and a table with each error code's HTTP status, gRPC status and whether a retry may help. Messages tell users what is wrong,
 * where, and what to do.
 */

interface CodeRow {
  /** HTTP status of the response. */
  readonly http: number;
  /** gRPC status code, by number (grpc.status). */
  readonly grpc: number;
  /** Whether the same request may succeed later, unchanged. */
  readonly retriable: boolean;
}

/** The statuses of each code. HTTP statuses are those of the Docker Engine for the same error. */
export const errorTable = {
  'invalid-argument': { http: 400, grpc: 3, retriable: false },
  unauthenticated: { http: 401, grpc: 16, retriable: false },
  'permission-denied': { http: 403, grpc: 7, retriable: false },
  'not-found': { http: 404, grpc: 5, retriable: false },
  'already-exists': { http: 409, grpc: 6, retriable: false },
  conflict: { http: 409, grpc: 10, retriable: false },
  'too-large': { http: 413, grpc: 3, retriable: false },
  'failed-precondition': { http: 400, grpc: 9, retriable: false },
  /** Another object uses this object. For a secret in use, Docker responds with 400 and InvalidArgument. */
  'in-use': { http: 400, grpc: 9, retriable: false },
  /** An update names an outdated object version. Docker responds with 500 "update out of sequence". */
  'out-of-sequence': { http: 500, grpc: 9, retriable: false },
  /** An address or vxlan id was given to another object in the meantime. Planning the change again can succeed. */
  taken: { http: 409, grpc: 10, retriable: true },
  'not-a-manager': { http: 503, grpc: 9, retriable: false },
  'already-in-swarm': { http: 503, grpc: 9, retriable: false },
  locked: { http: 503, grpc: 9, retriable: false },
  'not-leader': { http: 503, grpc: 14, retriable: true },
  'no-quorum': { http: 503, grpc: 14, retriable: true },
  'disk-full': { http: 503, grpc: 8, retriable: true },
  unavailable: { http: 503, grpc: 14, retriable: true },
  timeout: { http: 503, grpc: 4, retriable: true },
  'not-supported': { http: 501, grpc: 12, retriable: false },
  corrupted: { http: 500, grpc: 15, retriable: false },
  internal: { http: 500, grpc: 13, retriable: false },
} as const satisfies Record<string, CodeRow>;

export type ErrorCode = keyof typeof errorTable;

export function isErrorCode(text: string): text is ErrorCode {
  return Object.hasOwn(errorTable, text);
}

/** An error with a code and a sentence for users. */
export class ShoalError extends Error {
  readonly code: ErrorCode;
  /** Additional data for programs, e.g. {leader: 'host:port'}; never secrets. */
  readonly details: Readonly<Record<string, string>>;

  constructor(
    code: ErrorCode,
    message: string,
    options: { cause?: unknown; details?: Record<string, string> } = {},
  ) {
    super(message, options.cause === undefined ? undefined : { cause: options.cause });
    this.name = 'ShoalError';
    this.code = code;
    this.details = options.details ?? {};
  }

  get httpStatus(): number {
    return errorTable[this.code].http;
  }

  get grpcStatus(): number {
    return errorTable[this.code].grpc;
  }

  get retriable(): boolean {
    return errorTable[this.code].retriable;
  }
}

/** Whether `error` is a ShoalError. If `code` is given, the error must also have that code. */
export function isShoalError(error: unknown, code?: ErrorCode): error is ShoalError {
  return error instanceof ShoalError && (code === undefined || error.code === code);
}

/** Returns a handler for a promise's `catch`. The handler returns undefined for an error with `code`, and rethrows all other errors. */
export function ignoring(code: ErrorCode): (error: unknown) => undefined {
  return (error) => {
    if (!isShoalError(error, code)) throw error;
  };
}

/** Returns a ShoalError unchanged, and converts any other error to a ShoalError with the code `internal`. */
export function asShoalError(error: unknown): ShoalError {
  return isShoalError(error) ? error : new ShoalError('internal', messageOf(error), { cause: error });
}

/** The message of any thrown value. */
export function messageOf(error: unknown): string {
  return error instanceof Error ? error.message : String(error);
}

/** Call this in the default case of a switch over a tagged union, so that the compiler rejects a missing case. */
export function assertNever(value: never): never {
  throw new ShoalError('internal', `unexpected variant: ${JSON.stringify(value)}`);
}

/** Builds the error for a call that only the leader handles. `subject` begins the message, such as "logs are read". */
export function leaderOnly(subject: string, leader: string | undefined): ShoalError {
  const advice =
    leader === undefined ? ', but the cluster has no leader at the moment: try again' : `: ask ${leader}`;
  const details = leader === undefined ? {} : { leader };
  return new ShoalError('not-leader', `${subject} through the leader${advice}`, { details });
}
