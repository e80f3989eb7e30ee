/**
 * Converts between ShoalError and HTTP responses. Status and body are those of the Docker Engine. The code is in a
 * header, which Docker's clients ignore.
 */

import { type ErrorCode, isErrorCode, isShoalError, messageOf, ShoalError } from '../runtime/errors.ts';
import { type RequestHeaders, textFor } from './client-header.ts';

/** The header with the error code. A response that fails after it has begun sends a trailer of the same name. */
export const errorCodeHeader = 'shoal-error-code';

/** SwarmKit's names of error codes, as in the messages that Docker passes on. */
const swarmKitCodes: Partial<Record<ErrorCode, string>> = {
  'invalid-argument': 'InvalidArgument',
  'not-found': 'NotFound',
  'already-exists': 'AlreadyExists',
  'failed-precondition': 'FailedPrecondition',
  'in-use': 'InvalidArgument',
  'out-of-sequence': 'Unknown',
  'not-supported': 'Unimplemented',
};

/** Creates an error that SwarmKit's managers would return. Its HTTP response gets the same message prefix as Docker's. */
export function swarmError(code: ErrorCode, message: string): ShoalError {
  return new ShoalError(code, message, { details: { swarmkit: swarmKitCodes[code] ?? '' } });
}

/** Converts a ShoalError with swarmError. Returns other errors unchanged. */
export function asSwarmError(error: unknown): unknown {
  return isShoalError(error) && swarmKitCodes[error.code] ? swarmError(error.code, error.message) : error;
}

/** Builds the HTTP response for `error`. An error other than a ShoalError gets the code `otherwise`. */
export function errorResponse(error: unknown, otherwise: ErrorCode, requestHeaders: RequestHeaders = {}) {
  const { code, message, details, httpStatus } = isShoalError(error)
    ? error
    : new ShoalError(otherwise, messageOf(error));
  const prefix = details.swarmkit ? `rpc error: code = ${details.swarmkit} desc = ` : '';
  const body = `${JSON.stringify({ message: prefix + textFor(requestHeaders, message) })}\n`;
  const headers = {
    'Content-Type': 'application/json',
    'Content-Length': Buffer.byteLength(body),
    [errorCodeHeader]: code,
  };
  return { status: httpStatus, headers, body };
}

/** Converts an HTTP error response to a ShoalError. `code` is the value of errorCodeHeader. */
export function errorOfResponse(status: number, code: unknown, body: string): ShoalError {
  const message = messageOfBody(body, status).replace(/^rpc error: code = \w+ desc = /, '');
  if (typeof code === 'string' && isErrorCode(code)) return new ShoalError(code, message);
  return new ShoalError(foreignCode(status, message), message);
}

/** Docker Engines send no error code, so only the message distinguishes a conflict from other failures. */
function foreignCode(status: number, message: string): ErrorCode {
  if (message.includes('update out of sequence')) return 'out-of-sequence';
  if (status === 404) return 'not-found';
  if (status === 409) return 'conflict';
  if (status === 503) return 'unavailable';
  return status >= 500 ? 'internal' : 'invalid-argument';
}

function messageOfBody(text: string, status: number): string {
  try {
    const { message } = JSON.parse(text) as { message?: unknown };
    if (typeof message === 'string' && message !== '') return message;
  } catch {
    // Not JSON: the text itself is the message.
  }
  return text.trim() || `the daemon answered with status ${status}`;
}
