/**
 * What `shoal` runs behind sshd for a client with an ssh:// host. It relays standard input and output to this machine's daemon, until the
 * daemon closes the connection. It is a program of its own, because each of that client's commands waits for its start.
 */
import { connect } from 'node:net';
import { defaultHost } from '../proto/engine/socket-paths.ts';
import { countDeadBytes } from '../proto/runtime/dead-buffers.ts';

// The saved connection is never used, because it would forward the client to yet another machine.
const path = (process.env.SHOAL_HOST || defaultHost).replace('unix://', '');
const socket = connect(path);
socket.once('error', (error) => {
  process.stderr.write(`Error: cannot connect to the Shoal daemon at ${path}: ${error.message}\n`);
  process.exitCode = 1;
});
// The client learns that the connection is closed only when this process exits.
socket.once('close', () => process.stdin.destroy());
process.stdout.on('error', (error: NodeJS.ErrnoException) => process.exit(error.code === 'EPIPE' ? 0 : 1));
process.stdin.on('data', ({ length }: Buffer) => countDeadBytes(length)).pipe(socket);
socket.pipe(process.stdout);
