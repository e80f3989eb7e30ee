/**
 * Converts between ShoalError and gRPC status, and wraps ordinary functions as gRPC handlers. Shoal's error code is sent in the metadata `shoal-code`,
 * and each detail in `shoal-<name>` (the leader's address in `shoal-leader`). A stock engine reads only the status.
 */
import * as grpc from '@grpc/grpc-js';
import { asShoalError, type ErrorCode, errorTable, ShoalError } from '../runtime/errors.ts';

/** The header in which Shoal's managers send their version at the start of a session. A Docker Engine does not send it. */
export const managerHeader = 'shoal-manager';
/** A manager sends this header at the start of a session to offer shoal.v1.Heartbeats. */
export const heartbeatStreamHeader = 'shoal-heartbeat-stream';
/** This header is sent at the start of a session. It names the manager to try first when the current manager is gone. */
export const successorHeader = 'shoal-successor-bin';
const metadataPrefix = 'shoal-';
const codeKey = 'shoal-code';

/** Maps a gRPC status to an error code, for peers that send no `shoal-code`. */
const codeOfStatus: Readonly<Record<number, ErrorCode>> = {
  [grpc.status.CANCELLED]: 'unavailable',
  [grpc.status.INVALID_ARGUMENT]: 'invalid-argument',
  [grpc.status.DEADLINE_EXCEEDED]: 'timeout',
  [grpc.status.NOT_FOUND]: 'not-found',
  [grpc.status.ALREADY_EXISTS]: 'already-exists',
  [grpc.status.PERMISSION_DENIED]: 'permission-denied',
  [grpc.status.RESOURCE_EXHAUSTED]: 'too-large',
  [grpc.status.FAILED_PRECONDITION]: 'failed-precondition',
  [grpc.status.ABORTED]: 'conflict',
  [grpc.status.UNIMPLEMENTED]: 'not-supported',
  [grpc.status.UNAVAILABLE]: 'unavailable',
  [grpc.status.DATA_LOSS]: 'corrupted',
  [grpc.status.UNAUTHENTICATED]: 'unauthenticated',
};

/** Converts `error` to the status that ends a gRPC call. An error other than a ShoalError becomes INTERNAL. */
export function toGrpcStatus(error: unknown): grpc.ServerErrorResponse {
  const shoalError = asShoalError(error);
  const metadata = new grpc.Metadata();
  metadata.set(codeKey, shoalError.code);
  for (const [name, value] of Object.entries(shoalError.details)) {
    const key = `${metadataPrefix}${name.toLowerCase()}`;
    if (key !== codeKey && /^[ -~]*$/.test(value) && /^[a-z0-9-]+$/.test(key)) metadata.set(key, value);
  }
  return Object.assign(new Error(shoalError.message), {
    code: shoalError.grpcStatus,
    details: shoalError.message,
    metadata,
  });
}

/** Converts a gRPC client error to a ShoalError. Any other value gets the code `internal`. */
export function fromGrpcError(error: unknown): ShoalError {
  if (!isServiceError(error)) return asShoalError(error);
  const details: Record<string, string> = {};
  let code = codeOfStatus[error.code] ?? 'internal';
  for (const [key, value] of Object.entries(error.metadata?.getMap() ?? {})) {
    if (key === codeKey) {
      if (String(value) in errorTable) code = String(value) as ErrorCode;
    } else if (key.startsWith(metadataPrefix)) {
      details[key.slice(metadataPrefix.length)] = String(value);
    }
  }
  return new ShoalError(code, readableMessage(error.details || error.message), { cause: error, details });
}

const socketErrors: Readonly<Record<string, string>> = {
  ECONNREFUSED: 'connection refused: nothing listens there',
  EHOSTUNREACH: 'no route to host',
  ENETUNREACH: 'network unreachable',
  ETIMEDOUT: 'connection timed out',
};

/** grpc-js's message about a failed connection, rewritten for users. */
function readableMessage(details: string): string {
  const failure = /^No connection established\. Last error: (?:Error: )?(.*?)\. Resolution note:/.exec(
    details,
  )?.[1];
  if (failure !== undefined) {
    const known = Object.keys(socketErrors).find((code) => failure.includes(code));
    return known ? `${socketErrors[known]} (${failure})` : `no connection: ${failure}`;
  }
  const lateBy = /^Deadline exceeded after ([\d.]+)s/.exec(details)?.[1];
  if (lateBy !== undefined) return `no answer within ${Number(lateBy).toFixed(1)} s`;
  const target = /^Name resolution failed for target dns:(.*)$/.exec(details)?.[1];
  return target === undefined ? details : `the name in ${target} can't be resolved to an address`;
}

function isServiceError(error: unknown): error is grpc.ServiceError {
  return error instanceof Error && typeof (error as { code?: unknown }).code === 'number';
}

/** Wraps a function that returns a response or throws as a unary gRPC handler. */
export function unaryHandler<Request, Response>(
  answer: (request: Request, call: grpc.ServerUnaryCall<Request, Response>) => Promise<Response> | Response,
): grpc.handleUnaryCall<Request, Response> {
  return (call, callback) => {
    Promise.resolve()
      .then(() => answer(call.request, call))
      .then(
        (response) => callback(null, response),
        (error: unknown) => callback(toGrpcStatus(error)),
      );
  };
}

/** Wraps a server-streaming handler, so that a thrown error or a rejection ends the stream with that error's status. */
export function streamHandler<Request, Response>(
  serve: (call: grpc.ServerWritableStream<Request, Response>) => Promise<void> | void,
): grpc.handleServerStreamingCall<Request, Response> {
  return (call) => {
    Promise.resolve()
      .then(() => serve(call))
      .catch((error: unknown) => failStream(call, error));
  };
}

/** Ends a streaming call with the status of `error`. */
export function failStream(call: { emit(event: 'error', error: unknown): boolean }, error: unknown): void {
  call.emit('error', toGrpcStatus(error));
}
