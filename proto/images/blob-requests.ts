/** What agents and other managers ask of a manager about the cluster's images, on connections for bulk data. */

import { type ConnectionOptions, openConnection } from '../bulk/connection.ts';
import { piecesOf } from '../bulk/pieces.ts';
import type { ImageBlob } from '../objects/image.ts';
import { imageProtocol } from '../rpc/link-version.ts';
import { messageOf, ShoalError } from '../runtime/errors.ts';
import { withTimeout } from '../runtime/runtime.ts';
import type { ImageContent } from './manifest.ts';

const readAnswerMs = 30_000;

/** `image` is the reference in a spec. A worker may ask only for the images of its tasks. */
export interface ImageRequests {
  /** Answered when the manager has all blobs of the image, which it may first fetch from other managers. */
  content: { request: { readonly image: string }; answer: ImageContent };
  /** The blob's bytes from `offset` on follow the answer. */
  read: {
    request: { readonly digest: string; readonly offset: number; readonly image?: string };
    answer: object;
  };
  /** For managers. Answered when the blobs are on the disk; the manager at `from` has them. */
  fetch: { request: { readonly blobs: readonly ImageBlob[]; readonly from: string }; answer: object };
  /** For managers: the blobs on the disk. */
  list: { request: object; answer: { readonly digests: readonly string[] } };
}

export async function askManager<Kind extends Exclude<keyof ImageRequests, 'read'>>(
  address: string,
  kind: Kind,
  request: ImageRequests[Kind]['request'],
  options: ConnectionOptions,
): Promise<ImageRequests[Kind]['answer']> {
  const { socket, answer } = await openConnection(address, imageProtocol, { ...request, kind }, options);
  socket.destroy();
  return answer as ImageRequests[Kind]['answer'];
}

/**
 * The bytes of a blob. When a manager fails, the next one continues at the same place. Throws 'not-found' when all of
 * them say that they lack it, and otherwise 'unavailable'. Addresses that fail are moved to the end of `addresses`.
 */
export async function* readBlob(
  addresses: string[],
  { Digest: digest, Size }: ImageBlob,
  image: string | undefined,
  options: ConnectionOptions,
): AsyncGenerator<Buffer> {
  let offset = 0;
  const failures: unknown[] = [];
  for (const address of [...addresses]) {
    try {
      const request = { kind: 'read', digest, offset, image };
      const { socket } = await withTimeout(
        options,
        readAnswerMs,
        `the manager at ${address} does not answer`,
        (signal) => openConnection(address, imageProtocol, request, { ...options, signal }),
      );
      try {
        for await (const piece of piecesOf(socket, options.clock)) {
          offset += piece.length;
          yield piece;
        }
      } finally {
        socket.destroy();
      }
      if (offset >= Size) return;
      throw new ShoalError('unavailable', `the manager at ${address} has closed the connection`);
    } catch (error) {
      options.signal.throwIfAborted();
      failures.push(error);
      addresses.push(...addresses.splice(addresses.indexOf(address), 1));
    }
  }
  const other = failures.find((error) => (error as ShoalError).code !== 'not-found');
  if (other === undefined) throw new ShoalError('not-found', `no manager has blob ${digest}`);
  throw new ShoalError('unavailable', messageOf(other));
}
