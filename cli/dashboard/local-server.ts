/** Serves the dashboard on the loopback address, to the browser that opened a link with a one-time token. */
import { timingSafeEqual } from 'node:crypto';
import { once } from 'node:events';
import { createServer, type IncomingMessage, type ServerResponse } from 'node:http';
import type { AddressInfo, Socket } from 'node:net';
import type { Duplex } from 'node:stream';
import { messageOf, ShoalError } from '../../proto/runtime/errors.ts';
import type { Identity } from '../client/cluster-checks.ts';
import type { ClusterClient } from '../client/cluster-client.ts';
import { isOwnUser } from '../client/socket-owner.ts';
import { realRandom } from '../runtime.ts';
import { forwardRequest, forwardWebSocket } from './api-forwarding.ts';
import { isApiPath, originFault, protect, refuse, refuseUpgrade } from './browser-requests.ts';
import type { Connection } from './connection-header.ts';
import { loadPage } from './page-files.ts';

const noSession =
  'This browser has no session, and a link works only once. To get a new link, press Enter in the terminal that runs "shoal dashboard".';

export class LocalServer {
  readonly #client: ClusterClient;
  /** The page shows this, because the daemon knows neither the cluster's names on this machine nor how it was reached. */
  readonly #connection: () => Connection;
  readonly #servePage = loadPage();
  readonly #cookie = `shoal=${newSecret()}`;
  /** A secret cookie path hides the session from other local users' servers, because browsers send cookies to every port of a host. */
  readonly #base = `/${newSecret()}`;
  readonly #isOwnUser = new WeakMap<Socket, boolean>();
  #login: string | undefined;
  #host = '';

  constructor(client: ClusterClient, { name, aliases }: Identity) {
    const { flags } = client;
    this.#client = client;
    this.#connection = () => ({ name, aliases, url: client.url, flags });
  }

  /** Port 0 selects any free port. */
  async listen(port: number): Promise<void> {
    const server = createServer((request, response) => {
      this.#respond(request, response).catch((error) => refuse(response, 500, messageOf(error)));
    });
    server.on('upgrade', (request, connection) => {
      connection.on('error', () => connection.destroy());
      this.#upgrade(request, connection).catch((error) => refuseUpgrade(connection, 500, messageOf(error)));
    });
    await once(server.listen(port, '127.0.0.1'), 'listening').catch((error) => {
      throw new ShoalError(
        'unavailable',
        `can't serve the dashboard: ${messageOf(error)}; choose another --port`,
      );
    });
    this.#host = new URL(`http://127.0.0.1:${(server.address() as AddressInfo).port}`).host;
  }

  /** Creates a one-time link. Any earlier unused link becomes invalid. */
  newLink(): string {
    this.#login = `/?token=${newSecret()}`;
    return `http://${this.#host}${this.#login}`;
  }

  async #respond(request: IncomingMessage, response: ServerResponse): Promise<void> {
    protect(response);
    const fault = await this.#callerFault(request);
    if (fault) return refuse(response, 403, fault);
    if (this.#login && isSame(request.url ?? '', this.#login)) {
      this.#login = undefined;
      // SameSite is Lax, so that the link also works from a terminal inside a web page.
      const cookie = `${this.#cookie}; Path=${this.#base}/; HttpOnly; SameSite=Lax`;
      response.writeHead(303, { 'Set-Cookie': cookie, Location: `${this.#base}/` }).end();
      return;
    }
    const path = this.#sessionPath(request);
    if (!path) return refuse(response, 401, noSession);
    if (!isApiPath(path)) return this.#servePage(path, request, response);
    const foreign = originFault(request.headers, 'http');
    if (foreign) refuse(response, 403, foreign);
    else await forwardRequest(this.#client, path, request, response, this.#connection);
  }

  async #upgrade(request: IncomingMessage, connection: Duplex): Promise<void> {
    const fault = (await this.#callerFault(request)) ?? originFault(request.headers, 'http');
    const path = this.#sessionPath(request);
    if (fault) refuseUpgrade(connection, 403, fault);
    else if (!path) refuseUpgrade(connection, 401, noSession);
    else await forwardWebSocket(this.#client, path, request, connection);
  }

  async #callerFault({ headers, socket }: IncomingMessage): Promise<string | undefined> {
    // Check the Host header, because another site can make its own name resolve to the loopback address (DNS rebinding).
    if (headers.host !== this.#host) return `the dashboard is served as http://${this.#host} only`;
    // Check who connects, because other local users can read the link in the browser's command line.
    if (!this.#isOwnUser.has(socket)) this.#isOwnUser.set(socket, await isOwnUser(socket));
    return this.#isOwnUser.get(socket)
      ? undefined
      : 'this dashboard belongs to another user of this machine; run "shoal dashboard" yourself';
  }

  /** Returns the request's path below the base path, or undefined when the request lacks the session cookie. */
  #sessionPath({ url = '', headers }: IncomingMessage): string | undefined {
    const hasCookie = headers.cookie?.split(/; */).some((cookie) => isSame(cookie, this.#cookie));
    return hasCookie && url.startsWith(`${this.#base}/`) ? url.slice(this.#base.length) : undefined;
  }
}

function newSecret(): string {
  return Buffer.from(realRandom.bytes(16)).toString('hex');
}

function isSame(given: string, secret: string): boolean {
  const [left, right] = [Buffer.from(given), Buffer.from(secret)];
  return left.length === right.length && timingSafeEqual(left, right);
}
