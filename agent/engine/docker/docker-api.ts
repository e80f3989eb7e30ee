/**
 * Sends requests to the Docker Engine API through dockerode's modem. In: typed path, query and body. Out:
 * JSON or a stream; every error is a ShoalError with the engine's own message.
 */

import type { IncomingMessage } from 'node:http';
import type { Duplex } from 'node:stream';
import { type ErrorCode, messageOf, ShoalError } from '../../../proto/runtime/errors.ts';
import { paddedRegistryAuth } from '../../../proto/syntax/image-registry.ts';

export interface ApiRequest {
  readonly method: 'GET' | 'POST' | 'DELETE';
  readonly path: string;
  readonly query?: Readonly<Record<string, string | number | boolean | undefined>>;
  readonly body?: unknown;
  /** X-Registry-Auth. */
  readonly registryAuth?: string | undefined;
  readonly signal?: AbortSignal;
}

/** The part of dockerode that sends requests. */
export interface Modem {
  dial(options: Dial, callback: (error: unknown, answer: unknown) => void): void;
}

interface Dial {
  path: string;
  method: string;
  statusCodes: Record<number, true>;
  isStream: boolean;
  /** Take over the connection as a plain stream in both directions. */
  hijack?: true;
  options: { _query: Record<string, string>; _body: unknown };
  abortSignal?: AbortSignal;
  headers: Record<string, string>;
}

const accepted: Record<number, true> = { 200: true, 201: true, 204: true, 304: true };

/** How a response is returned. */
type Shape = 'json' | 'stream' | 'connection';

export class DockerApi {
  readonly address: string;
  readonly #modem: Modem;

  /** `address`: the engine's address, for messages. */
  constructor(modem: Modem, address: string) {
    this.#modem = modem;
    this.address = address;
  }

  /** The response's JSON; undefined when it is empty. */
  async json<T>(request: ApiRequest): Promise<T> {
    return (await this.#dial(request, 'json')) as T;
  }

  /** The response as a stream; the request's signal ends it. */
  async stream(request: ApiRequest): Promise<IncomingMessage> {
    return (await this.#dial(request, 'stream')) as IncomingMessage;
  }

  /** The connection itself, which carries plain bytes after the response. */
  async hijack(request: ApiRequest): Promise<Duplex> {
    return (await this.#dial(request, 'connection')) as Duplex;
  }

  #dial(request: ApiRequest, shape: Shape): Promise<unknown> {
    const query: Record<string, string> = {};
    for (const [key, value] of Object.entries(request.query ?? {})) {
      if (value !== undefined) query[key] = String(value);
    }
    return new Promise((resolve, reject) => {
      if (request.signal?.aborted) {
        reject(request.signal.reason);
        return;
      }
      this.#modem.dial(
        {
          path: `${request.path}?`,
          method: request.method,
          statusCodes: accepted,
          isStream: shape !== 'json',
          ...(shape === 'connection' && { hijack: true }),
          options: { _query: query, _body: request.body ?? {} },
          headers: request.registryAuth
            ? { 'X-Registry-Auth': paddedRegistryAuth(request.registryAuth) }
            : {},
          ...(request.signal && { abortSignal: request.signal }),
        },
        (error, answer) => {
          if (request.signal?.aborted && error) reject(request.signal.reason);
          else if (error) reject(errorOf(error, this.address));
          else resolve(answer);
        },
      );
    });
  }
}

const codeOfStatus: Readonly<Record<number, ErrorCode>> = {
  404: 'not-found',
  409: 'already-exists',
  501: 'not-supported',
  503: 'unavailable',
};

/** The engine's error, or the failure to reach it, as a ShoalError. */
export function errorOf(error: unknown, address: string): ShoalError {
  const { statusCode, json } = error as { statusCode?: number; json?: { message?: string } | null };
  if (statusCode === undefined) {
    const message = `Cannot connect to the container engine at ${address}: ${messageOf(error)}. Is it running?`;
    return new ShoalError('unavailable', message, { cause: error });
  }
  const message =
    json?.message ?? messageOf(error).replace(/^\(HTTP code \d+\) (?:unexpected|server error) - /, '');
  return new ShoalError(codeOfStatus[statusCode] ?? 'invalid-argument', message.trim(), {
    cause: error,
    details: { status: String(statusCode) },
  });
}
