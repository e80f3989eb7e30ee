/**
 * A registry on 127.0.0.1 that lasts for one push. In: the requests of the engine's `docker push`. Out: the manifests and
 * blobs that the engine sent, under the digests of their bytes.
 *
 * It has no route that returns content, and answers only root, as whom the engine runs. A secret name would show in the
 * list of processes, and with a new password for each push the classic store would forget where else it has pushed a layer.
 */
import { createHash } from 'node:crypto';
import { once } from 'node:events';
import { readFile } from 'node:fs/promises';
import { createServer, type IncomingMessage, type OutgoingHttpHeaders } from 'node:http';
import type { AddressInfo, Socket } from 'node:net';
import { endianness } from 'node:os';
import { buffer } from 'node:stream/consumers';
import { countDeadBytes } from '../../../proto/runtime/dead-buffers.ts';
import { type Bytes, Spool, type Spooled } from './spool.ts';

/** The classic store offers a layer below 10 MB by its digest only to a repository that had it, so the name should not change. */
const usualPort = 23_771;
const repository = 'shoal-push';
const manifestBytes = 4 * 2 ** 20;

type Answer = readonly [status: number, headers?: OutgoingHttpHeaders];

export class PushListener {
  readonly blobs = new Map<string, Spooled>();
  readonly manifests = new Map<string, Buffer>();
  /** The digest of the manifest or index that the pushed tag names. */
  root: string | undefined;
  /** Says which blobs the engine need not send. */
  claims: (digest: string) => boolean = () => true;
  /** Called for each request and each piece of a blob. */
  onProgress = (): void => {};
  /** Called when a request fails. The engine would repeat it for a minute. */
  onFailure = (): void => {};

  readonly #server = createServer({ requestTimeout: 0 });
  readonly #spools: Spool[] = [];
  /** The digests of uploads that have their bytes and are not finished yet. */
  readonly #uploads = new Map<string, string>();
  #uploadCount = 0;

  /** Returns the repository to push to. */
  async listen(engineUser = 0): Promise<string> {
    const server = this.#server;
    const users = new WeakMap<Socket, Promise<number | undefined>>();
    server.on('request', async (request, response) => {
      const { socket } = request;
      if (!users.has(socket)) users.set(socket, userOf(socket));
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

  /** The blobs can't be read afterwards. */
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
        if (digest !== searchParams.get('digest')) throw new Error('the blob has another digest');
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
    // The tag comes last. Refusing it keeps the engine from recording a digest reference to this registry.
    return [403];
  }
}

function uploadAt(id: string, size: number): Answer {
  const Location = `/v2/${repository}/blobs/uploads/${id}`;
  return [202, { Location, 'Docker-Upload-UUID': id, Range: `0-${Math.max(0, size - 1)}` }];
}

/** The user who owns the other end of a connection on 127.0.0.1, as Linux lists it. */
async function userOf({ remotePort = 0, localPort = 0, remoteAddress }: Socket): Promise<number | undefined> {
  if (remoteAddress !== '127.0.0.1') return undefined;
  const loopback = endianness() === 'LE' ? '0100007F' : '7F000001';
  const end = (port: number) => `${loopback}:${port.toString(16).toUpperCase().padStart(4, '0')}`;
  // Only an established connection (01) counts: one that its owner has closed is listed as root's.
  const start = `: ${end(remotePort)} ${end(localPort)} 01 `;
  const table = await readFile('/proc/net/tcp', 'latin1').catch(() => '');
  const line = table.split('\n').find((one) => one.includes(start));
  return line === undefined ? undefined : Number(line.trim().split(/\s+/)[7]);
}
