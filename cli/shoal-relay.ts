/**
 * shoal-relay keeps the Docker socket for a node's tasks open. shoald starts this process, which keeps running while shoald restarts or is upgraded. In:
 * `--directory PATH`. Out: see agent/docker-socket/relay.ts.
 */
import { parseArgs } from 'node:util';
import { startRelay } from '../agent/docker-socket/relay.ts';
import { moveToOwnScope } from '../proto/runtime/detached-process.ts';
import { setProcessName } from './daemon/service/process-name.ts';
import { realClock } from './runtime.ts';

const { directory } = parseArgs({ options: { directory: { type: 'string' } } }).values;
if (directory === undefined) {
  process.stderr.write('shoal-relay: shoald starts this program, with --directory PATH\n');
  process.exit(2);
}
setProcessName('shoal-relay');
void moveToOwnScope('shoal-relay', "Docker socket of Shoal's tasks");
// Only root may use the sockets until shoald has set the group of the tasks' socket.
process.umask(0o177);
await startRelay({ directory, clock: realClock, onEnd: () => process.exit(0) });
// Once containers have mounted the socket, an error in one connection must not crash the relay for all containers.
process.on('uncaughtException', () => {});
