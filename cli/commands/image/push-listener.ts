/**
 * A registry on 127.0.0.1 that lasts for one push. In: the requests of the engine's `docker push`. Out: the manifests and blobs
 * that the engine sent, keyed by their digests.
 *
 * The registry never returns content, and accepts only connections from root, which is the engine's user. A secret repository
 * name would not protect it, because the name shows in the process list. A new password for each push would make the classic
 * store forget where else it has pushed a layer.
 */
import { createHash } from 'node:crypto';
import { once } from 'node:events';
import { createServer, type IncomingMessage, type OutgoingHttpHeaders } from 'node:http';
import type { AddressInfo, Socket } from 'node:net';
import { buffer } from 'node:stream/consumers';
import { countDeadBytes } from '../../../proto/runtime/dead-buffers.ts';
import { peerUser } from '../../client/socket-owner.ts';
import { type Bytes, Spool, type Spooled } from './spool.ts';

/**
 * A fixed port keeps the repository's name the same. For a layer under 10 MB, the classic store asks whether a repository has the layer only if that
 * repository had it before.
 */
const usualPort = 23_771;
const repository = 'shoal-push';
const manifestBytes = 4 * 2 ** 20;

type Answer = readonly [status: number, headers?: OutgoingHttpHeaders];

export class PushListener {
  readonly blobs = new Map<string, Spooled>();
  readonly manifests = new Map<string, Buffer>();
  /** The digest of the manifest or index that the pushed tag names. */
  root: string | undefined;
  /** Whether the listener claims to have a blob already, so that the engine doesn't send it. */
  claims: (digest: string) => boolean = () => true;
  /** Called for each request and each piece of a blob. */
  onProgress = (): void => {};
  /** Called when a request fails, because the engine would otherwise retry the request for a minute. */
  onFailure = (): void => {};

  readonly #server = createServer({ requestTimeout: 0 });
  readonly #spools: Spool[] = [];
  /** The digests of uploads that are fully received but not yet committed by the engine. */
  readonly #uploads = new Map<string, string>();
  #uploadCount = 0;

  /** Returns the repository to push to. */
  async listen(engineUser = 0): Promise<string> {
    const server = this.#server;
    const users = new WeakMap<Socket, Promise<number | undefined>>();
    server.on('request', async (request, response) => {
      const { socket } = request;
      if (!users.has(socket)) users.set(socket, peerUser(socket));
      if ((await users.get(socket)) !== engineUser) return void socket.destroy();
      this.onProgress();
      try {
        const [status, headers] = await this.#answer(request);
        response.writeHead(status, { 'Docker-Distribution-Api-Version': 'registry/2.0', ...headers }).end();
      } catch {
        socket.destroy();
        this.onFailure();
      }
    });
    const listenOn = (port: number) => once(server.listen(port, '127.0.0.1'), 'listening');
    await listenOn(usualPort).catch(() => listenOn(0));
    return `127.0.0.1:${(server.address() as AddressInfo).port}/${repository}`;
  }

  /** Closes the listener. The received blobs can't be read afterwards. */
  async close(): Promise<void> {
    this.#server.close().closeAllConnections();
    await Promise.allSettled(this.#spools.map((spool) => spool.close()));
  }

  async #answer(request: IncomingMessage): Promise<Answer> {
    const { pathname, searchParams } = new URL(request.url!, 'http://127.0.0.1');
    if (pathname === '/v2/') return [200];
    const [, kind, name = ''] =
      new RegExp(`^/v2/${repository}/(blobs/uploads|blobs|manifests)/([^/]*)$`).exec(pathname) ?? [];
    switch (`${request.method} ${kind}`) {
      case 'HEAD blobs': {
        const blob = this.blobs.get(name);
        if (!blob && !this.claims(name)) return [404];
        const headers = { 'Content-Type': 'application/octet-stream', 'Content-Length': blob?.size ?? 1 };
        return [200, { ...headers, 'Docker-Content-Digest': name }];
      }
      case 'POST blobs/uploads':
        return uploadAt(String(++this.#uploadCount), 0);
      // The classic store sends the whole blob with PATCH, and the containerd store with PUT.
      case 'PATCH blobs/uploads':
        this.#uploads.set(name, await this.#keep(request));
        return uploadAt(name, this.blobs.get(this.#uploads.get(name)!)!.size);
      case 'PUT blobs/uploads': {
        const digest = this.#uploads.get(name) ?? (await this.#keep(request));
        if (digest !== searchParams.get('digest')) throw new Error('the blob does not match its digest');
        return [201, { 'Docker-Content-Digest': digest }];
      }
      case 'PUT manifests':
        return this.#keepManifest(name, request);
      default:
        return [404];
    }
  }

  async #keep(request: Bytes): Promise<string> {
    const hash = createHash('sha256');
    const { onProgress } = this;
    async function* hashed(): Bytes {
      for await (const chunk of request) {
        hash.update(chunk);
        countDeadBytes(chunk.length);
        onProgress();
        yield chunk;
      }
    }
    // Uploads run in parallel, so each has a file of its own.
    const spool = new Spool();
    this.#spools.push(spool);
    const blob = await spool.add(hashed());
    const digest = `sha256:${hash.digest('hex')}`;
    this.blobs.set(digest, blob);
    return digest;
  }

  async #keepManifest(name: string, request: IncomingMessage): Promise<Answer> {
    if (Number(request.headers['content-length']) > manifestBytes) return [413];
    const bytes = await buffer(request);
    const digest = `sha256:${createHash('sha256').update(bytes).digest('hex')}`;
    this.manifests.set(digest, bytes);
    if (name === digest) return [201, { 'Docker-Content-Digest': digest }];
    this.root ??= digest;
    // The engine pushes the tag last. Refusing the tag keeps the engine from recording a digest reference to this registry.
    return [403];
  }
}

function uploadAt(id: string, size: number): Answer {
  const Location = `/v2/${repository}/blobs/uploads/${id}`;
  return [202, { Location, 'Docker-Upload-UUID': id, Range: `0-${Math.max(0, size - 1)}` }];
}
