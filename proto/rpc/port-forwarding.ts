/**
 * What both ends of `shoal service forward` share. The client and a program in the task's network namespace speak HTTP/2 inside one exec session, with
 * a CONNECT stream for each TCP connection. All connections thus need one ssh login, and each still has its own flow control and half-close.
 */
import type { Http2Stream } from 'node:http2';
import type { Socket } from 'node:net';

/** The default window of 64 KiB would limit a transfer to 1.3 MB/s at a round trip of 50 ms. A much larger one would delay pings on slow links. */
export const windowBytes = 512 * 1024;

/** The memory limit is in MB. Node's default of 10 would refuse new connections while a few others transfer data. */
export const sessionOptions = { settings: { initialWindowSize: windowBytes }, maxSessionMemory: 256 };

/** The response header with the system's error code when the program could not connect. */
export const connectErrorHeader = 'connect-error';

/** Copies data and half-closes in both directions. A failure resets the other side, so that nobody takes a truncated transfer as complete. */
export function joinConnection(stream: Http2Stream, socket: Socket): void {
  const reset = (): void => {
    // Node can't reset a socket while it closes the sending side.
    if (socket.writableEnded) socket.destroy();
    else socket.resetAndDestroy();
  };
  socket.on('error', (error) => stream.destroy(error));
  stream.on('error', reset);
  if (stream.destroyed) reset();
  else if (socket.destroyed) stream.destroy(new Error('the connection was reset'));
  else socket.pipe(stream).pipe(socket);
}
