/** The image requests that agents and managers send to a manager over bulk data connections. */

import { type ConnectionOptions, openConnection } from '../bulk/connection.ts';
import { readPieces } from '../bulk/pieces.ts';
import type { ImageBlob } from '../objects/image.ts';
import { imageProtocol } from '../rpc/link-version.ts';
import { messageOf, ShoalError } from '../runtime/errors.ts';
import { withTimeout } from '../runtime/runtime.ts';
import type { ImageContent } from './manifest.ts';

const readAnswerMs = 30_000;

/** The image requests by kind. `image` is the reference from a spec. A worker may request only the images of its own tasks. */
export interface ImageRequests {
  /** The manager answers once it has all blobs of the image. It may first fetch them from other managers. */
  content: { request: { readonly image: string }; answer: ImageContent };
  /** The answer is followed by the blob's bytes, starting at `offset`. */
  read: {
    request: { readonly digest: string; readonly offset: number; readonly image?: string };
    answer: object;
  };
  /** Makes the manager fetch the blobs from the manager at `from`, and answer once they are on disk. Only managers may send this. */
  fetch: { request: { readonly blobs: readonly ImageBlob[]; readonly from: string }; answer: object };
  /** Lists the blobs on the manager's disk. Only managers may send this. */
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
 * Streams a blob from the managers. When one manager fails, the next continues at the same offset. Throws 'not-found' when all
 * managers report that they lack the blob, and otherwise 'unavailable'. Failed addresses are moved to the end of `addresses`.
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
        for await (const piece of readPieces(socket, options.clock)) {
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
