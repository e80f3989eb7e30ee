/**
 * What `shoal` runs behind sshd for a client with an ssh:// host. It relays standard input and output to this machine's daemon, as
 * client/relay-protocol.ts describes. It is a program of its own, because each of that client's commands waits for its start.
 */
import { performServerHandshake, type ServerHttp2Stream } from 'node:http2';
import { connect } from 'node:net';
import { defaultHost } from '../proto/engine/socket-paths.ts';
import { countDeadBytes } from '../proto/runtime/dead-buffers.ts';
import { transportOver } from './client/http2-transport.ts';
import { acceptance, errorTrailer, greeting, sessionOptions, windowBytes } from './client/relay-protocol.ts';

// The saved connection is never used, because it would forward the client to yet another machine.
const path = (process.env.SHOAL_HOST || defaultHost).replace('unix://', '');
const { stdin, stdout } = process;

/** The client resets each stream after its request. Node's default would take 1,000 quick requests for an attack. */
const resetLimits = { streamResetBurst: 2 ** 31 - 1, streamResetRate: 2 ** 31 - 1 };

function describe({ message }: Error): string {
  return `Error: cannot connect to the Shoal daemon at ${path}: ${message}`;
}

/** The client learns that the connection is closed only when this process exits. */
function exit(): void {
  stdin.destroy();
}

function relayMany(): void {
  stdout.write(acceptance);
  const session = performServerHandshake(transportOver(stdin, stdout), { ...sessionOptions, ...resetLimits });
  session.setLocalWindowSize(windowBytes);
  session.on('stream', relayStream).once('close', exit);
  stdin.once('end', () => session.destroy());
}

function relayStream(stream: ServerHttp2Stream): void {
  stream.on('error', () => {});
  if (stream.closed) return;
  const socket = connect(path);
  stream.respond({}, { waitForTrailers: true });
  stream.once('wantTrailers', () =>
    stream.sendTrailers({
      [errorTrailer]: socket.errored ? encodeURIComponent(describe(socket.errored)) : '',
    }),
  );
  stream.once('close', () => socket.destroy());
  socket.on('error', () => {}).once('close', () => stream.end().resume());
  stream.pipe(socket).pipe(stream);
}

// Connecting first tells a client without access at once, so that it can try a new login.
const first = connect(path).once('close', exit);
first.once('error', (error) => {
  process.stderr.write(`${describe(error)}\n`);
  process.exitCode = 1;
});
first.once('connect', () =>
  stdin.once('readable', () => {
    const start: Buffer | null = stdin.read();
    if (start?.toString('latin1') === greeting) {
      first.off('close', exit).destroy();
      relayMany();
    } else {
      if (start) first.write(start);
      stdin.pipe(first).pipe(stdout);
    }
    stdin.on('data', ({ length }: Buffer) => countDeadBytes(length));
  }),
);
stdout.on('error', (error: NodeJS.ErrnoException) => process.exit(error.code === 'EPIPE' ? 0 : 1));
