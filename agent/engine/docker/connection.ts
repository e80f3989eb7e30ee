/**
 * Opens connections to the engine. An engine may send its response and close the connection while the client is still writing, for example a build
 * context. As with plain sockets, the failed write must not discard the response: the reader still gets all received data, followed by EOF.
 */
import { existsSync } from 'node:fs';
import net from 'node:net';
import { isUsualSocket, movedEngineSocket } from '../../../proto/engine/socket-paths.ts';
import { messageOf, ShoalError } from '../../../proto/runtime/errors.ts';

class EngineConnection extends net.Socket {
  override _write(chunk: unknown, encoding: BufferEncoding, callback: (error?: Error | null) => void): void {
    super._write(chunk, encoding, () => callback());
  }

  override _writev(
    chunks: { chunk: unknown; encoding: BufferEncoding }[],
    callback: (error?: Error | null) => void,
  ): void {
    super._writev!(chunks, () => callback());
  }

  override destroy(error?: Error): this {
    const { code, syscall } = (error ?? {}) as NodeJS.ErrnoException;
    if (code !== 'ECONNRESET' || syscall !== 'read') return super.destroy(error);
    // End the stream only after all received data has been delivered.
    this.push(null);
    this.read(0);
    return this;
  }
}

/** Connects to `unix:///path`, a plain path, or `tcp://host:port`. */
export function connectEngine(address: string): Promise<net.Socket> {
  const socket = new EngineConnection({ allowHalfOpen: true });
  return new Promise((resolve, reject) => {
    socket.once('error', (error) => {
      const message = `Cannot connect to the container engine at ${address}: ${messageOf(error)}. Is it running?`;
      reject(new ShoalError('unavailable', message, { cause: error }));
    });
    socket.connect(endpointOf(address), () => resolve(socket));
  });
}

export function isLocalSocket(address: string): boolean {
  return !/^(tcp|http):\/\//.test(address);
}

/** Returns where the engine of `path` listens now. `shoal setup` moves the usual socket, and gives it back, while shoald runs. */
export function currentEnginePath(path: string): string {
  return isUsualSocket(path) && existsSync(movedEngineSocket) ? movedEngineSocket : path;
}

function endpointOf(address: string): net.NetConnectOpts {
  const url = isLocalSocket(address) ? undefined : new URL(address.replace(/^tcp:/, 'http:'));
  if (url === undefined) return { path: currentEnginePath(address.replace(/^unix:\/\//, '')) };
  return { host: url.hostname, port: Number(url.port || 2375), noDelay: true };
}
