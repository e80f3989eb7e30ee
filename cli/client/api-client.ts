/**
 * The client's side of the HTTP API of the daemon that -H or SHOAL_HOST names. Errors of the API become ShoalErrors with
 * the daemon's message.
 */

import { existsSync, readFileSync } from 'node:fs';
import {
  type ClientRequest,
  request as httpRequest,
  type IncomingMessage,
  type RequestOptions,
} from 'node:http';
import { request as httpsRequest } from 'node:https';
import { join } from 'node:path';
import type { Duplex } from 'node:stream';
import { text as readText } from 'node:stream/consumers';
import { errorCodeHeader, errorOfResponse } from '../../proto/api/http-errors.ts';
import { ShoalError } from '../../proto/runtime/errors.ts';
import type { Clock } from '../../proto/runtime/runtime.ts';
import { watchForSilence } from './silent-daemon.ts';
import { connectBySsh, parseSshHost, type SshHost } from './ssh-connection.ts';

export const defaultHost = 'unix:///run/shoal/shoal.sock';
/** The version of the API that the client speaks. */
export const clientApiVersion = '1.47';
const apiPrefix = `/v${clientApiVersion}`;

/**
 * Where a daemon listens: its socket, here or on another machine, or its TCP address with the directory of the client's
 * certificates (none: no TLS).
 */
export type Host =
  | SshHost
  | { readonly kind: 'unix'; readonly path: string }
  | {
      readonly kind: 'tcp';
      readonly hostname: string;
      readonly port: number;
      readonly certPath: string | undefined;
    };

/** Reads `unix:///path`, `tcp://host:port` or `ssh://user@host`; undefined for anything else. */
export function parseHost(text: string, certPath: string | undefined): Host | undefined {
  if (/^unix:\/\/.+/.test(text)) return { kind: 'unix', path: text.slice('unix://'.length) };
  const tcp = /^tcp:\/\/(\[[^\]]+\]|[^:/]+):(\d+)$/.exec(text);
  if (tcp) return { kind: 'tcp', hostname: tcp[1]!.replace(/^\[|\]$/g, ''), port: Number(tcp[2]), certPath };
  return parseSshHost(text);
}

export interface Answer<T> {
  readonly body: T;
  readonly headers: IncomingMessage['headers'];
}

/** How the client tells its user that it waits for a daemon that does not answer. */
export interface WaitNotice {
  readonly clock: Clock;
  readonly print: (line: string) => void;
}

export class ApiClient {
  readonly #host: Host;

  readonly #prefix: string;

  /** Undefined once the notice has been printed. */
  #notice: WaitNotice | undefined;

  /** `prefix` is the API's version in every path; other daemons than ours may need another one. */
  constructor(host: Host, prefix = apiPrefix, notice?: WaitNotice) {
    this.#host = host;
    this.#prefix = prefix;
    this.#notice = notice;
  }

  async get<T>(path: string, query: Record<string, string | undefined> = {}): Promise<T> {
    return (await this.#call<T>('GET', path, query)).body;
  }

  async post<T>(
    path: string,
    body?: unknown,
    query: Record<string, string | undefined> = {},
    headers: Record<string, string> = {},
  ): Promise<T> {
    return (await this.#call<T>('POST', path, query, body, headers)).body;
  }

  /** Sends bytes as they are. */
  async postBytes<T>(
    path: string,
    bytes: Uint8Array,
    query: Record<string, string>,
    headers: Record<string, string>,
  ): Promise<T> {
    const response = await this.open('POST', path, query, bytes, headers);
    return JSON.parse(await readText(response)) as T;
  }

  async put<T>(path: string, body: unknown, query: Record<string, string | undefined> = {}): Promise<T> {
    return (await this.#call<T>('PUT', path, query, body)).body;
  }

  async delete<T>(path: string, query: Record<string, string | undefined> = {}): Promise<T> {
    return (await this.#call<T>('DELETE', path, query)).body;
  }

  async #call<T>(
    method: string,
    path: string,
    query: Record<string, string | undefined>,
    body?: unknown,
    headers: Record<string, string> = {},
  ): Promise<Answer<T>> {
    const response = await this.open(method, path, query, body, headers);
    const text = await readText(response);
    return { body: (text === '' ? undefined : JSON.parse(text)) as T, headers: response.headers };
  }

  /** Sends a request. Resolves with the response once its headers report success. */
  async open(
    method: string,
    path: string,
    query: Record<string, string | undefined> = {},
    body?: unknown,
    headers: Record<string, string> = {},
  ): Promise<IncomingMessage> {
    const given = Object.entries(query).filter((pair): pair is [string, string] => pair[1] !== undefined);
    const search = given.length > 0 ? `?${new URLSearchParams(given)}` : '';
    const payload = payloadOf(body);
    const response = await this.#send(method, `${this.#prefix}${path}${search}`, payload, headers);
    const status = response.statusCode ?? 0;
    if (status >= 200 && status < 300) return response;
    throw await errorOf(response);
  }

  /** Posts JSON and hijacks the connection, which then carries plain bytes both ways. */
  upgrade(path: string, body: unknown): Promise<Duplex> {
    const payload = payloadOf(body);
    const headers = { 'Content-Type': payload!.type, 'Content-Length': payload!.bytes.length };
    const options: RequestOptions = {
      method: 'POST',
      path: `${this.#prefix}${path}`,
      headers: { ...headers, Connection: 'Upgrade', Upgrade: 'tcp' },
    };
    return new Promise((resolve, reject) => {
      const request = this.#request(options, (response) => {
        void errorOf(response).then(reject, reject);
      });
      request.on('upgrade', (_response, socket, head) => {
        socket.unshift(head);
        resolve(socket);
      });
      request.on('error', (error) => reject(this.#unreachable(error)));
      request.end(payload!.bytes);
    });
  }

  /** Begins a request whose path, headers and response are passed on unchanged. */
  forward(
    options: RequestOptions,
    onResponse: (response: IncomingMessage) => void,
    onError: (error: ShoalError) => void,
  ): ClientRequest {
    return this.#request(options, onResponse).on('error', (error) => onError(this.#unreachable(error)));
  }

  #send(
    method: string,
    path: string,
    payload: Payload | undefined,
    extra: Record<string, string>,
  ): Promise<IncomingMessage> {
    const options: RequestOptions = {
      method,
      path,
      headers: {
        ...(payload ? { 'Content-Type': payload.type, 'Content-Length': payload.bytes.length } : {}),
        ...extra,
      },
    };
    return new Promise((resolve, reject) => {
      const request = this.#request(options, resolve);
      request.on('error', (error) => reject(this.#unreachable(error)));
      request.end(payload?.bytes);
      this.#noticeSilence(request);
    });
  }

  #noticeSilence(request: ClientRequest): void {
    // Over ssh the time may pass at a password prompt, and a ping would log in again.
    if (!this.#notice || this.#host.kind === 'ssh') return;
    const startPing = () => this.#request({ path: '/_ping' }, () => {});
    watchForSilence(request, this.#notice.clock, startPing, () => {
      const advice = isService(this.#host)
        ? 'It may be starting, or failing to start: see "systemctl status shoald".'
        : 'Check that it is running and can be reached.';
      this.#notice?.print(
        `Waiting for the Shoal daemon at ${nameOf(this.#host)}, which does not answer. ${advice}`,
      );
      this.#notice = undefined;
    });
  }

  #request(options: RequestOptions, onResponse: (response: IncomingMessage) => void) {
    if (this.#host.kind === 'unix')
      return httpRequest({ ...options, socketPath: this.#host.path }, onResponse);
    if (this.#host.kind === 'ssh') {
      const connection = connectBySsh(this.#host);
      return httpRequest({ ...options, createConnection: () => connection }, onResponse);
    }
    const { hostname, port, certPath } = this.#host;
    if (certPath === undefined) return httpRequest({ ...options, hostname, port }, onResponse);
    const pem = (name: string) => readCertificate(certPath, name);
    const tls = { ca: pem('ca.pem'), cert: pem('cert.pem'), key: pem('key.pem') };
    return httpsRequest({ ...options, hostname, port, ...tls }, onResponse);
  }

  #unreachable(error: Error & { code?: string }): ShoalError {
    const message = `cannot connect to the Shoal daemon at ${nameOf(this.#host)}: ${reasonOf(error, this.#host)}`;
    return new ShoalError('unavailable', message, { cause: error });
  }
}

function nameOf(host: Host): string {
  if (host.kind === 'unix') return host.path;
  return host.kind === 'ssh' ? host.destination : `${host.hostname}:${host.port}`;
}

/** Whether `host` is the socket of shoald.socket on a machine that runs systemd. */
function isService(host: Host): boolean {
  return host.kind === 'unix' && `unix://${host.path}` === defaultHost && existsSync('/run/systemd/system');
}

function reasonOf({ code, message }: Error & { code?: string }, host: Host): string {
  if (code === 'ENOENT' || code === 'ECONNREFUSED') {
    const advice = isService(host)
      ? 'See "systemctl status shoald" and start it with "systemctl start shoald"'
      : 'Start it with "shoald"';
    return `nothing listens there. Is shoald running? ${advice}, or name another daemon with -H or SHOAL_HOST`;
  }
  if (code === 'EACCES')
    return 'permission denied. Run as root, or as a member of the group that owns the socket';
  if ((code === 'ECONNRESET' || code === 'EPIPE') && isService(host)) {
    return `${message}. The daemon has stopped or failed to start: see "systemctl status shoald"`;
  }
  return message;
}

interface Payload {
  readonly type: string;
  readonly bytes: Uint8Array;
}

/** Bytes are sent unchanged, everything else as JSON. */
function payloadOf(body: unknown): Payload | undefined {
  if (body === undefined) return undefined;
  if (body instanceof Uint8Array) return { type: 'application/octet-stream', bytes: body };
  return { type: 'application/json', bytes: Buffer.from(JSON.stringify(body)) };
}

function readCertificate(directory: string, name: string): Buffer {
  try {
    return readFileSync(join(directory, name));
  } catch (error) {
    throw new ShoalError(
      'invalid-argument',
      `a tcp:// host needs client certificates: ${join(directory, name)} can't be read; set SHOAL_CERT_PATH to a directory with ca.pem, cert.pem and key.pem`,
      { cause: error },
    );
  }
}

/** The error that a response reports. */
async function errorOf(response: IncomingMessage): Promise<ShoalError> {
  const { statusCode = 0, headers } = response;
  const { code, message } = errorOfResponse(statusCode, headers[errorCodeHeader], await readText(response));
  return new ShoalError(code, withShoalCommands(message));
}

/** The daemon's messages quote commands of `docker`; the user of this program types `shoal`. */
function withShoalCommands(message: string): string {
  return message.replace(/(?<=["'`])docker (?=(?:swarm|node|service|stack|info|secret|config)\b)/g, 'shoal ');
}
