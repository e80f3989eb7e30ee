/**
 * Gives the handlers of an upgrade the client's own socket, and all bytes after the request's head. Node parses such a request's body
 * itself, and wraps the socket if the body arrives later. But callers are known by their socket, and engines must get the body too.
 */
import type { IncomingMessage } from 'node:http';
import type { Duplex } from 'node:stream';
import { buffer } from 'node:stream/consumers';

const maximumBodyBytes = 1024 * 1024;

/** Whether the body may be kept in memory. Other requests are served as ordinary ones, because HTTP allows a server to ignore an upgrade. */
export function hasShortBody({ headers }: IncomingMessage): boolean {
  return (
    headers['transfer-encoding'] === undefined && Number(headers['content-length'] ?? 0) <= maximumBodyBytes
  );
}

/** Takes the arguments of the event `upgrade`. Returns the body and what has followed it. All later bytes come from `request.socket`. */
export async function bytesAfterHead(
  request: IncomingMessage,
  stream: Duplex,
  rest: Buffer,
): Promise<Buffer> {
  const { socket } = request;
  if (stream === socket) return Buffer.concat([buffered(request), rest]);
  // The socket has its own listener for errors.
  stream.on('error', () => {});
  socket.resume();
  const body = await buffer(request);
  const following = buffered(stream);
  socket.pause().removeAllListeners('data');
  return Buffer.concat([body, following]);
}

/** Each call of `read` returns only one chunk. */
function buffered(from: IncomingMessage | Duplex): Buffer {
  const chunks: Buffer[] = [];
  for (let chunk = from.read(); chunk !== null; chunk = from.read()) chunks.push(chunk);
  return Buffer.concat(chunks);
}
