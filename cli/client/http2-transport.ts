/** Lets Node's HTTP/2 run over streams that are not sockets. */
import { Duplex, type Readable, type Writable } from 'node:stream';

/**
 * Node's HTTP/2 reads nothing while it waits for a write, so transfers in both directions could block each other for ever. Writes to this stream never
 * wait, and HTTP/2's windows limit what is buffered.
 */
export function transportOver(input: Readable, output: Writable): Duplex {
  const transport = new Duplex({
    read: () => {},
    write: (chunk, _encoding, done) => {
      output.write(chunk);
      done();
    },
  });
  input.on('data', (chunk) => transport.push(chunk));
  return transport;
}
