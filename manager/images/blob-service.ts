/** Answers the requests of agents and other managers for blobs (proto/images/blob-requests.ts), from this manager's own store. */
import type { Socket } from 'node:net';
import { pipeline } from 'node:stream/promises';
import { answerAndClose, type Line, serveConnection, writeLine } from '../../proto/bulk/connection.ts';
import type { ImageRequests } from '../../proto/images/blob-requests.ts';
import { clusterNameOf } from '../../proto/images/cluster-images.ts';
import { blobsOf, type ImageContent, pushAgain } from '../../proto/images/manifest.ts';
import type { PeerIdentity } from '../../proto/rpc/caller-identity.ts';
import { isShoalError, messageOf, ShoalError } from '../../proto/runtime/errors.ts';
import { imagesFor, needsImage } from '../model/images/image-use.ts';
import type { LocalBlobs } from './images.ts';

/** `callerOf` returns the node that the connection's certificate names, or throws. */
export function serveBlobs(local: LocalBlobs, socket: Socket, callerOf: () => PeerIdentity): Promise<void> {
  const { clock, files, members } = local.options;
  return serveConnection(socket, clock, callerOf, async (request, caller) => {
    const isManager = caller.role === 'manager' && members().some(({ nodeId }) => nodeId === caller.nodeId);
    const answer = (value: object) => answerAndClose(socket, clock, value);
    if (request.kind === 'content') return answer(await completeImage(local, request, caller));
    if (request.kind === 'read') {
      const blobs = isManager ? undefined : blobsOf(imageOfTask(local, request, caller));
      if (blobs?.every(({ Digest }) => Digest !== request.digest))
        throw new ShoalError('permission-denied', 'the image has no such blob');
      return send(local, socket, request);
    }
    if (!isManager) throw new ShoalError('permission-denied', `node ${caller.nodeId} is not a manager`);
    if (request.kind === 'list') return answer({ digests: await files.digests() });
    if (request.kind !== 'fetch')
      throw new ShoalError('not-supported', 'this type of image request is not supported');
    const { blobs, from } = request as ImageRequests['fetch']['request'];
    await local.obtainForPush(blobs, from);
    answer({});
  });
}

function imageOfTask(local: LocalBlobs, request: Line, { nodeId }: PeerIdentity): ImageContent {
  const { store } = local.options;
  const image = String(request.image);
  if (!needsImage(store, nodeId, image))
    throw new ShoalError('permission-denied', `node ${nodeId} has no task with this image`);
  const [{ Config, Layers } = lost(image, 'the cluster no longer keeps')] = imagesFor(store, image);
  return { Config, Layers };
}

async function completeImage(local: LocalBlobs, request: Line, caller: PeerIdentity): Promise<ImageContent> {
  const content = imageOfTask(local, request, caller);
  await local.obtain(blobsOf(content)).catch((error) => {
    if (isShoalError(error, 'not-found')) lost(String(request.image), 'no manager has all layers of');
    throw error;
  });
  return content;
}

function lost(image: string, what: string): never {
  const name = clusterNameOf(image) ?? image;
  throw new ShoalError('not-found', `${what} image ${name}: ${pushAgain(name)}`);
}

async function send(local: LocalBlobs, socket: Socket, { digest, offset }: Line): Promise<void> {
  const { files, log } = local.options;
  if (!Number.isSafeInteger(offset) || Number(offset) < 0)
    throw new ShoalError('invalid-argument', 'the offset must be a number of bytes');
  const pieces = await files.read(String(digest), Number(offset));
  writeLine(socket, {});
  // The socket must keep reading, or it would not notice that the peer has closed the connection.
  await pipeline(pieces, socket.resume()).catch((error) => {
    if (!isShoalError(error, 'corrupted')) return;
    log.warn({ reason: messageOf(error) }, 'fetching an image layer again from the other managers');
    local.sync();
  });
}
