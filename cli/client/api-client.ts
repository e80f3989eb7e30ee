/** The HTTP client for one daemon. API errors become ShoalErrors with the daemon's message. */

import {
  type ClientRequest,
  request as httpRequest,
  type IncomingMessage,
  type RequestOptions,
} from 'node:http';
import { request as httpsRequest } from 'node:https';
import { type Duplex, Readable } from 'node:stream';
import { text as readText } from 'node:stream/consumers';
import { clientHeader, placeholdersHeader } from '../../proto/api/client-header.ts';
import type { ListedNode } from '../../proto/api/docker.ts';
import { errorCodeHeader, errorOfResponse } from '../../proto/api/http-errors.ts';
import { ShoalError } from '../../proto/runtime/errors.ts';
import { type Clock, delay, within, withTimeout } from '../../proto/runtime/runtime.ts';
import { packageVersion } from '../../proto/runtime/version.ts';
import { isSupportedBy } from '../../proto/syntax/release.ts';
import { realClock } from '../runtime.ts';
import { ConnectionError, type Host, isService, nameOf, readCertificate, reasonOf } from './hosts.ts';
import { livenessTimeoutMs, watchForDeath, watchForSilence } from './silent-daemons.ts';
import { SshAgent, SshError } from './ssh-connection.ts';

export const clientApiVersion = '1.47';
const apiPrefix = `/v${clientApiVersion}`;

/** Without a version in the path, a Docker Engine uses its newest API version. */
export const enginePrefix = '';

type Query = Record<string, string | undefined>;
type Headers = Record<string, string>;

/** Settings for the notice that the client prints while it waits for an unresponsive daemon. */
export interface WaitNotice {
  readonly clock: Clock;
  readonly print: (line: string) => void;
}

export class ApiClient {
  readonly #host: Host;

  readonly #prefix: string;

  /** The pending notice, or undefined once it has been printed. */
  #notice: WaitNotice | undefined;

  /** Makes the connections over ssh. Node's global agents make the other kinds. */
  readonly #ssh: SshAgent | undefined;

  /** Resolves when the next request over ssh may begin. */
  #lastTurn: Promise<unknown> | undefined;

  /** True until a response has shown that the daemon's release is supported. */
  #mustCheckRelease: boolean;

  /** The end of connection errors, which says where the host came from. */
  readonly #origin: string;

  readonly #ownHeaders: Headers;

  #hasFailed = false;

  /** It is forgotten when a connection fails, because another release may answer next. */
  #release: Promise<string | undefined> | undefined;

  /**
   * `prefix` is the API version at the start of every path. Daemons other than Shoal's may need a different prefix. With
   * `checksRelease`, the client sends no writes to a daemon that is too old for it. With `keepsPlaceholders`, the daemon leaves the
   * commands in its messages for the caller to fill in.
   */
  constructor(
    host: Host,
    prefix = apiPrefix,
    notice?: WaitNotice,
    { checksRelease = false, origin = '', keepsPlaceholders = false } = {},
  ) {
    this.#origin = origin;
    this.#ownHeaders = {
      [clientHeader]: packageVersion(),
      ...(keepsPlaceholders && { [placeholdersHeader]: '1' }),
    };
    this.#mustCheckRelease = checksRelease;
    this.#host = host;
    this.#prefix = prefix;
    this.#notice = notice;
    this.#ssh = host.kind === 'ssh' ? new SshAgent(host) : undefined;
  }

  /** Whether requests stay on this machine. */
  get isLocal(): boolean {
    return this.#host.kind === 'unix';
  }

  /** Whether a connection has failed, or the daemon has answered with 503, since the last call of `ping`. */
  get hasFailed(): boolean {
    return this.#hasFailed;
  }

  /** Returns the node's state, such as `active/manager` or `locked`. Time spent at a password prompt does not count. */
  async ping(timeoutMs: number): Promise<string> {
    if (this.#ssh) this.#ssh.connectTimeoutMs = timeoutMs;
    this.#hasFailed = false;
    return this.#inTurn(() => this.#ping(timeoutMs));
  }

  async #ping(timeoutMs: number): Promise<string> {
    const late = new AbortController();
    const sent = this.#send('GET', '/_ping', undefined, {}, late.signal).then(readResponse);
    await Promise.race([sent, this.#ssh?.login]);
    let receivedBytes: number;
    // On a slow link, the answer may be queued behind the data of the session's other connections.
    do {
      receivedBytes = this.#ssh?.session?.receivedBytes ?? 0;
      const answer = await within(realClock, timeoutMs, sent);
      if (answer) return String(answer.response.headers.swarm);
    } while ((this.#ssh?.session?.receivedBytes ?? 0) > receivedBytes);
    late.abort();
    throw this.#unreachable(new Error(`no answer within ${timeoutMs / 1000} s`));
  }

  /** Every request passes through here, so that a subclass can choose the daemon that gets it. */
  protected via<T>(_isWrite: boolean, work: (client: ApiClient) => Promise<T>): Promise<T> {
    return work(this);
  }

  #exchange<T>(method: string, work: (client: ApiClient) => Promise<T>, body?: unknown): Promise<T> {
    return this.via(method !== 'GET', (client) => client.#inTurn(() => work(client), body));
  }

  /** Returns the daemon's version of Shoal. Call it before a setting that Docker's daemon would store as a label and ignore. */
  async requireShoal(): Promise<string> {
    const { Components } = await this.get<{ Components?: { Name: string; Version: string }[] }>('/version');
    const shoal = Components?.find(({ Name }) => Name === 'Shoal');
    if (!shoal) throw this.#notShoalError();
    return shoal.Version;
  }

  /** Returns the release of the daemon that answers, or undefined if that is not Shoal's. */
  release(): Promise<string | undefined> {
    return this.via(false, (client) => {
      client.#release ??= client.#askForRelease().catch((error) => {
        client.#release = undefined;
        throw error;
      });
      return client.#release;
    });
  }

  async #askForRelease(): Promise<string | undefined> {
    const { response } = await this.#inTurn(() => this.#send('GET', '/_ping').then(readResponse));
    return releaseOf(response);
  }

  #notShoalError(): ShoalError {
    return new ShoalError(
      'not-supported',
      `the daemon at ${nameOf(this.#host)} is not Shoal, which this command needs: select a Shoal manager with -H or SHOAL_HOST${this.#origin}`,
    );
  }

  get<T>(path: string, query: Query = {}): Promise<T> {
    return this.#call('GET', path, query);
  }

  /** Sends a GET request that the daemon forwards to a server that may never answer. Rejects with 'timeout' after `timeoutMs`. */
  async getWithin<T>(timeoutMs: number, path: string, headers: Headers): Promise<T> {
    const late = `no answer within ${timeoutMs / 1000} s`;
    const exchange = async (client: ApiClient, signal: AbortSignal) => {
      try {
        return await readResponse(
          await client.#send('GET', this.#urlOf(path, {}), undefined, headers, signal),
        );
      } catch (error) {
        throw signal.reason ?? error;
      }
    };
    const answer = await this.#exchange('GET', (client) =>
      withTimeout({ clock: realClock }, timeoutMs, late, (signal) => exchange(client, signal)),
    );
    return jsonOf(path, answer);
  }

  /** Sends a POST request. Bytes and streams are sent unchanged. If the body's stream fails, the request is aborted. */
  post<T>(path: string, body?: unknown, query: Query = {}, headers: Headers = {}): Promise<T> {
    return this.#call('POST', path, query, body, headers);
  }

  put<T>(path: string, body: unknown, query: Query = {}, headers: Headers = {}): Promise<T> {
    return this.#call('PUT', path, query, body, headers);
  }

  delete<T>(path: string, query: Query = {}): Promise<T> {
    return this.#call('DELETE', path, query);
  }

  async #call<T>(
    method: string,
    path: string,
    query: Query,
    body?: unknown,
    headers: Headers = {},
  ): Promise<T> {
    const url = this.#urlOf(path, query);
    const exchange = async (client: ApiClient) =>
      readResponse(await client.#send(method, url, body, headers));
    return jsonOf(path, await this.#exchange(method, exchange, body));
  }

  /** Sends a request whose response is a stream. Resolves with the response once its headers report success. */
  open(
    method: string,
    path: string,
    query: Query = {},
    body?: unknown,
    headers: Headers = {},
  ): Promise<IncomingMessage> {
    return this.via(method !== 'GET', async (client) => {
      const response = await client.#inTurn(
        () => client.#send(method, this.#urlOf(path, query), body, headers),
        body,
      );
      if (!isSuccess(response)) throw errorOf(response, await readText(response));
      return response;
    });
  }

  /** Posts JSON and hijacks the connection, which then carries raw bytes in both directions. */
  async upgrade(path: string, body: unknown): Promise<Duplex> {
    const headers = { Connection: 'Upgrade', Upgrade: 'tcp' };
    const response = await this.#exchange('POST', (client) =>
      client.#send('POST', this.#urlOf(path, {}), body, headers),
    );
    if (response.statusCode !== 101) throw errorOf(response, await readText(response));
    return response.socket;
  }

  /** Begins a request whose path, headers and response are passed on unchanged. */
  forward(
    options: RequestOptions,
    onResponse: (response: IncomingMessage) => void,
    onError: (error: ShoalError) => void,
  ): Promise<ClientRequest> {
    return this.via(options.method !== 'GET' && options.method !== 'HEAD', async (client) =>
      client.#watched(options, onResponse).on('error', (error) => onError(client.#unreachable(error))),
    );
  }

  #urlOf(path: string, query: Query): string {
    const given = Object.entries(query).filter((pair): pair is [string, string] => pair[1] !== undefined);
    return `${this.#prefix}${path}${given.length > 0 ? `?${new URLSearchParams(given)}` : ''}`;
  }

  /**
   * Over ssh, a request waits for an earlier upload, behind which it could time out. With a plain relay it waits for all earlier requests, because
   * it would need another session. If the connection fails, all waiting requests fail.
   */
  #inTurn<T>(exchange: () => Promise<T>, body?: unknown): Promise<T> {
    const ssh = this.#ssh;
    if (!ssh) return exchange();
    const start = this.#lastTurn ?? Promise.resolve();
    const result = start.then(exchange);
    const isUpload = body instanceof Readable || body instanceof Uint8Array;
    const turn = isUpload ? result : Promise.race([result, start.then(() => ssh.multiplexed)]);
    this.#lastTurn = turn;
    turn.catch(() => {
      if (this.#lastTurn === turn) this.#lastTurn = undefined;
    });
    return result;
  }

  /**
   * Repeats a read if the daemon had closed the keep-alive connection. A write is never repeated, because the daemon may have
   * carried it out.
   */
  async #send(
    method: string,
    path: string,
    body?: unknown,
    headers: Headers = {},
    signal?: AbortSignal,
  ): Promise<IncomingMessage> {
    if (method !== 'GET') await this.#prepareWrite();
    const payload = payloadOf(body);
    const options = { method, path, headers: { ...payload?.headers, ...headers }, signal };
    return new Promise((resolve, reject) => {
      let isAnswered = false;
      const startMs = realClock.monotonicMs();
      const session = this.#ssh?.session;
      const request = this.#watched(options, (response) => {
        isAnswered = true;
        const unsupported = this.#unsupportedDaemon(path, response);
        if (!unsupported) return resolve(response);
        reject(unsupported);
        response.destroy();
      });
      request.on('upgrade', (response, socket, head) => {
        socket.unshift(head);
        resolve(response);
      });
      request.on('error', (error) => {
        const wasReused = request.reusedSocket || session?.acceptsConnections === false;
        // A closed connection fails at once. After a longer silence, a second attempt would only double the wait.
        const wasClosed = wasReused && realClock.monotonicMs() - startMs < livenessTimeoutMs;
        if (method === 'GET' && wasClosed && !isAnswered && !signal?.aborted)
          resolve(this.#send(method, path, body, headers, signal));
        else reject(this.#unreachable(error));
      });
      if (body instanceof Readable) sendStream(body, request, reject);
      else request.end(payload?.bytes);
      this.#noticeSilence(request);
    });
  }

  /** Detects a closed connection or an unsupported daemon before a write is sent. */
  async #prepareWrite(): Promise<void> {
    if (this.#mustCheckRelease || this.#ssh?.mayBeClosed) await readText(await this.#send('GET', '/_ping'));
    // The kernel already knows whether a direct connection is closed, but this process may have been too busy to notice.
    else await delay(realClock, 1);
  }

  #unsupportedDaemon(path: string, response: IncomingMessage): ShoalError | undefined {
    const { headers, statusCode } = response;
    const release = releaseOf(response);
    if (release !== undefined && !isSupportedBy(packageVersion(), release)) {
      return new ShoalError(
        'not-supported',
        `the daemon at ${nameOf(this.#host)} runs Shoal ${release}, which is too old for this client of Shoal ${packageVersion()}: use the client of Shoal ${release}, or upgrade the cluster one release at a time, each with its own client (docs/upgrade.md)${this.#origin}`,
      );
    }
    this.#mustCheckRelease = false;
    // Shoal sends a code with every error, so a missing code on a /swarm path means that the daemon is Docker's.
    const isDocker =
      statusCode === 404 && !headers[errorCodeHeader] && path.startsWith(`${this.#prefix}/swarm/`);
    return isDocker ? this.#notShoalError() : undefined;
  }

  #noticeSilence(request: ClientRequest): void {
    // Skip the notice over ssh: the delay may come from a password prompt.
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

  /** Begins a request that ends with an error if the daemon dies, even if its host can no longer close the connection. */
  #watched(options: RequestOptions, onResponse: (response: IncomingMessage) => void): ClientRequest {
    const headers = { ...options.headers, ...this.#ownHeaders };
    const request = this.#request({ ...options, headers }, (response) => {
      if (response.statusCode === 503) this.#hasFailed = true;
      // Node's own error for a response that ends early is just "aborted".
      const { socket } = response;
      const onClose = () => {
        if (response.complete || response.destroyed) return;
        const cause = socket.errored ?? new Error('the connection was closed');
        response.destroy(this.#unreachable(cause, 'lost the connection to'));
      };
      socket.prependOnceListener('close', onClose);
      response.once('close', () => socket.off('close', onClose));
      onResponse(response);
    });
    const hasTimeout = options.path === '/_ping' && options.signal !== undefined;
    if (!this.isLocal && !hasTimeout) watchForDeath(request, () => this.#checkLiveness());
    return request;
  }

  /** On a login that the client has made, ssh checks the host itself. */
  async #checkLiveness(): Promise<void> {
    if (this.#ssh && !this.#ssh.isOnUsersLogin) return;
    await this.#ping(livenessTimeoutMs).catch((error) => {
      // A host that refuses a further session is alive.
      if (!(error.cause instanceof SshError)) throw error;
    });
  }

  #request(options: RequestOptions, onResponse: (response: IncomingMessage) => void) {
    if (this.#host.kind === 'unix')
      return httpRequest({ ...options, socketPath: this.#host.path }, onResponse);
    if (this.#host.kind === 'ssh') return httpRequest({ ...options, agent: this.#ssh }, onResponse);
    const { hostname, port, certPath } = this.#host;
    if (certPath === undefined) return httpRequest({ ...options, hostname, port }, onResponse);
    const pem = (name: string) => readCertificate(certPath, name, this.#origin);
    const tls = { ca: pem('ca.pem'), cert: pem('cert.pem'), key: pem('key.pem') };
    return httpsRequest({ ...options, hostname, port, ...tls }, onResponse);
  }

  #unreachable(error: Error, what = 'cannot connect to'): ConnectionError {
    this.#hasFailed = true;
    this.#release = undefined;
    const daemon = this.#prefix === enginePrefix ? 'Docker' : 'the Shoal daemon';
    const message = `${what} ${daemon} at ${nameOf(this.#host)}: ${reasonOf(error, this.#host)}`;
    return new ConnectionError(`${message}${this.#origin}`, error);
  }
}

/** Encodes a request body. Bytes are sent unchanged, and everything else as JSON. */
function payloadOf(body: unknown) {
  if (body === undefined) return undefined;
  if (body instanceof Readable)
    return { bytes: undefined, headers: { 'Content-Type': 'application/octet-stream' } };
  const bytes = body instanceof Uint8Array ? body : Buffer.from(JSON.stringify(body));
  const type = bytes === body ? 'application/octet-stream' : 'application/json';
  return { bytes, headers: { 'Content-Type': type, 'Content-Length': bytes.length } };
}

/** The daemon may refuse the request before it has read the whole body. The rest of the body is then not sent. */
function sendStream(body: Readable, request: ClientRequest, fail: (error: unknown) => void): void {
  request.flushHeaders();
  body.on('error', (error) => {
    fail(error);
    request.destroy();
  });
  request.on('response', (response) => {
    if (request.writableEnded) return;
    body.unpipe(request);
    response.on('end', () => request.destroy());
  });
  request.on('close', () => body.destroy());
  body.pipe(request);
}

async function readResponse(response: IncomingMessage) {
  return { response, text: await readText(response) };
}

function jsonOf<T>(path: string, { response, text }: { response: IncomingMessage; text: string }): T {
  if (!isSuccess(response)) throw errorOf(response, text);
  const value = text === '' ? undefined : JSON.parse(text);
  return path === '/nodes' && Array.isArray(value) ? (value.map(withEngineLabels) as T) : value;
}

/**
 * Like Docker's API, Shoal's omits empty engine labels: those of most stock engines, and of nodes that have never registered. The rules that clients
 * share with managers expect them.
 */
function withEngineLabels(node: ListedNode): ListedNode {
  const Engine = node.Description?.Engine;
  return {
    ...node,
    Description: { ...node.Description, Engine: { ...Engine, Labels: Engine?.Labels ?? {} } },
  };
}

function releaseOf({ headers }: IncomingMessage): string | undefined {
  return /^Shoal\/(\S+)/.exec(String(headers.server))?.[1];
}

function isSuccess({ statusCode = 0 }: IncomingMessage): boolean {
  return statusCode >= 200 && statusCode < 300;
}

function errorOf({ statusCode = 0, headers }: IncomingMessage, body: string): ShoalError {
  return errorOfResponse(statusCode, headers[errorCodeHeader], body);
}
