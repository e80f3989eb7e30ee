/**
 * A read-only registry on 127.0.0.1 that serves one image for one pull by this node's engine. Engines need neither TLS nor
 * configuration for that address. The registry requires a password, because local users and tasks on the host network can reach
 * it too.
 */
import { timingSafeEqual } from 'node:crypto';
import { once } from 'node:events';
import { createServer, type IncomingMessage, type ServerResponse } from 'node:http';
import type { AddressInfo } from 'node:net';
import { pipeline } from 'node:stream/promises';
import { blobsOf, formatManifest, type ImageContent, manifestType } from '../../proto/images/manifest.ts';
import type { ImageBlob } from '../../proto/objects/image.ts';
import type { Random } from '../../proto/runtime/runtime.ts';

const repository = 'shoal';
const username = 'engine';

export interface ServedImage {
  readonly digest: string;
  readonly content: ImageContent;
  readonly read: (blob: ImageBlob) => AsyncIterable<Uint8Array>;
}

export interface LoopbackRegistry {
  /** The reference that the engine pulls, and the X-Registry-Auth value for that pull. */
  readonly source: string;
  readonly registryAuth: string;
  close(): void;
}

export async function openRegistry(image: ServedImage, random: Random): Promise<LoopbackRegistry> {
  const password = Buffer.from(random.bytes(24)).toString('hex');
  const expected = Buffer.from(`Basic ${Buffer.from(`${username}:${password}`).toString('base64')}`);
  const server = createServer((request, response) => {
    const given = Buffer.from(request.headers.authorization ?? '');
    response.setHeader('Docker-Distribution-Api-Version', 'registry/2.0');
    if (given.length === expected.length && timingSafeEqual(given, expected))
      respond(image, request, response);
    else response.writeHead(401, { 'WWW-Authenticate': 'Basic realm="shoal"' }).end();
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  const serveraddress = `127.0.0.1:${(server.address() as AddressInfo).port}`;
  return {
    source: `${serveraddress}/${repository}@${image.digest}`,
    registryAuth: Buffer.from(JSON.stringify({ username, password, serveraddress })).toString('base64url'),
    close: () => server.close().closeAllConnections(),
  };
}

function respond(
  { digest, content, read }: ServedImage,
  { method, url }: IncomingMessage,
  response: ServerResponse,
): void {
  const path = url?.split('?')[0];
  const blob = blobsOf(content).find(({ Digest }) => path === `/v2/${repository}/blobs/${Digest}`);
  const begin = (type: string, bytes: number, of: string) =>
    response.writeHead(200, { 'Content-Type': type, 'Content-Length': bytes, 'Docker-Content-Digest': of });
  if (method !== 'GET' && method !== 'HEAD') response.writeHead(405).end();
  else if (path === '/v2/') response.end();
  else if (path === `/v2/${repository}/manifests/${digest}`) {
    const manifest = formatManifest(content);
    begin(manifestType, manifest.length, digest).end(manifest);
  } else if (blob) {
    begin('application/octet-stream', blob.Size, blob.Digest);
    if (method === 'HEAD') response.end();
    // A failure truncates the response, which the engine detects.
    else pipeline(read(blob), response).catch(() => {});
  } else response.writeHead(404).end();
}
