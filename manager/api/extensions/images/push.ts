/**
 * The steps of an image push. A user who is limited to stacks must upload every blob that those stacks don't have yet. Otherwise, knowing a digest would
 * be enough to detect or access another user's layer.
 */
import { createHash } from 'node:crypto';
import type { ServerResponse } from 'node:http';
import type { Readable } from 'node:stream';
import { text } from 'node:stream/consumers';
import { createGunzip } from 'node:zlib';
import type { Request, Router } from 'express';
import { retryOnConflict } from '../../../../proto/api/conflict-retry.ts';
import type { ImagePush } from '../../../../proto/api/images.ts';
import { checkStackName } from '../../../../proto/api/stacks.ts';
import { readPieces } from '../../../../proto/bulk/pieces.ts';
import { blobsOf, formatManifest } from '../../../../proto/images/manifest.ts';
import type { Caller } from '../../../../proto/objects/access.ts';
import type { ImageId } from '../../../../proto/objects/ids.ts';
import { type Image, type ImageBlob, stackLabel } from '../../../../proto/objects/objects.ts';
import { isStackPattern } from '../../../../proto/objects/stack-patterns.ts';
import { countDeadBytes } from '../../../../proto/runtime/dead-buffers.ts';
import { messageOf, ShoalError } from '../../../../proto/runtime/errors.ts';
import { hasStack } from '../../../model/access/ownership.ts';
import { newMeta } from '../../../model/change.ts';
import { pushChanges, readImageConfig } from '../../../model/images/image-changes.ts';
import { stackByLabel } from '../../../model/kinds/kind.ts';
import type { ApiHost, ManagedCluster } from '../../api-host.ts';
import {
  commit,
  idMaker,
  managedCluster,
  pathParameter,
  query,
  requireOwnStack,
  scopeOf,
} from '../../http/request.ts';
import { whenClosed } from '../../http/response-stream.ts';

const maxConfigBytes = 4 * 2 ** 20;
const unpackedPieceBytes = 256 * 1024;

/** These handlers must be installed before the middleware that limits and reads request bodies. */
export function addBlobUploadHandlers(router: Router, host: ApiHost): void {
  router.put('/swarm/images/blobs/:digest', async (request, response) => {
    try {
      const { images } = await managedCluster(host, request);
      const size = query(request, 'size');
      if (!/^\d{1,15}$/.test(size))
        throw new ShoalError('invalid-argument', 'size: expected the uncompressed size of the blob in bytes');
      const blob = { Digest: pathParameter(request, 'digest'), Size: Number(size) };
      await images.upload(blob, readPieces(unpacked(request), host.clock), scopeOf(request).caller.Name);
    } catch (error) {
      if (String((error as NodeJS.ErrnoException).code).startsWith('Z_'))
        throw new ShoalError('invalid-argument', `the body is not valid gzip data: ${messageOf(error)}`);
      if (request.readableAborted) return;
      throw error;
    } finally {
      // Most clients read the response only after they have sent everything.
      request
        .unpipe()
        .on('data', ({ length }: Buffer) => countDeadBytes(length))
        .resume();
    }
    response.status(201).json({});
  });
}

export async function missingBlobs(host: ApiHost, request: Request, digests: readonly string[]) {
  const sizeOf = sizesFor(await managedCluster(host, request), scopeOf(request).caller);
  const sizes = await Promise.all(digests.map(sizeOf));
  return digests.filter((_, at) => sizes[at] === undefined);
}

/** Stores the pushed image in the cluster under the name in `push`. */
export async function storeImage(
  host: ApiHost,
  request: Request,
  response: ServerResponse,
  push: ImagePush,
): Promise<{ cluster: ManagedCluster; image: Image }> {
  const cluster = await managedCluster(host, request);
  const { caller } = scopeOf(request);
  const Spec = { Name: push.Name, Labels: labelsOf(push, caller) };
  requireOwnStack(request, 'image', Spec);
  const content = await contentOf(cluster, caller, push.Config);
  const left = new AbortController();
  whenClosed(response, () => left.abort());
  await cluster.images.replicate(blobsOf(content), left.signal);
  const pushed: Image = {
    ...newMeta(idMaker(host)<ImageId>()),
    ...content,
    Spec,
    Digest: `sha256:${createHash('sha256').update(formatManifest(content)).digest('hex')}`,
    IsTagged: push.IsTagged,
    PushedAt: new Date(host.clock.now()).toISOString(),
    PushedBy: caller.Role === 'admin' ? '' : caller.Name,
  };
  return retryOnConflict(async () => {
    await cluster.readBarrier();
    const { image, changes } = pushChanges(cluster.store, pushed);
    await commit(cluster, changes);
    return { cluster, image };
  });
}

function unpacked(request: Request): Readable {
  const encoding = request.headers['content-encoding'] ?? 'identity';
  if (encoding === 'identity') return request;
  if (encoding !== 'gzip')
    throw new ShoalError('invalid-argument', 'Content-Encoding must be gzip, or absent');
  const gunzip = createGunzip({ chunkSize: unpackedPieceBytes }).on('error', () => {});
  request.on('data', ({ length }: Buffer) => countDeadBytes(length));
  return request.on('error', (error) => gunzip.destroy(error)).pipe(gunzip);
}

function labelsOf({ Stack }: ImagePush, { Name, Stacks }: Caller): Record<string, string> {
  if (Stack === undefined && (Stacks.length > 1 || Stacks.some(isStackPattern))) {
    throw new ShoalError(
      'invalid-argument',
      `user ${Name} has several stacks: use --stack to specify which of ${Stacks.join(', ')} the image belongs to`,
    );
  }
  const stack = Stack ?? Stacks[0];
  if (stack === undefined) return {};
  checkStackName(stack);
  return { [stackLabel]: stack };
}

/** Returns a function that leases a blob for the push and returns its size. Blobs that the caller may not use count as missing. */
function sizesFor({ store, images }: ManagedCluster, caller: Caller) {
  const own = store.list('image').filter((image) => hasStack(caller, stackByLabel(image)));
  const known = new Set(own.flatMap(blobsOf).map(({ Digest }) => Digest));
  return async (digest: string): Promise<number | undefined> => {
    const mayUse = caller.Stacks.length === 0 || known.has(digest) || images.wasSentBy(digest, caller.Name);
    return mayUse ? images.lease(digest) : undefined;
  };
}

async function contentOf(cluster: ManagedCluster, caller: Caller, config: string) {
  const sizeOf = sizesFor(cluster, caller);
  const blobOf = async (Digest: string): Promise<ImageBlob> => {
    const Size = await sizeOf(Digest);
    if (Size !== undefined) return { Digest, Size };
    throw new ShoalError('failed-precondition', `blob ${Digest} has not arrived at this manager: push again`);
  };
  const Config = await blobOf(config);
  if (Config.Size > maxConfigBytes)
    throw new ShoalError(
      'too-large',
      `the configuration of an image must not be larger than ${maxConfigBytes} bytes`,
    );
  const { layers, ...described } = readImageConfig(await text(await cluster.images.read(config)));
  return { ...described, Config, Layers: await Promise.all(layers.map(blobOf)) };
}
