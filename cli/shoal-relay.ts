/**
 * shoal-relay keeps a Docker socket open while shoald restarts or is upgraded. With `--directory PATH`, shoald starts it for the node's tasks
 * (agent/docker-socket/relay.ts). With `--host`, systemd starts it for the host's socket (daemon/host-socket/host-relay.ts).
 */
import { createServer } from 'node:net';
import { parseArgs } from 'node:util';
import { startRelay } from '../agent/docker-socket/relay.ts';
import { hostRelaySocket, movedEngineSocket } from '../proto/engine/socket-paths.ts';
import { limitDeadBytes } from '../proto/runtime/dead-buffers.ts';
import { moveToOwnScope } from '../proto/runtime/detached-process.ts';
import { hostRelay } from './daemon/host-socket/host-relay.ts';
import { setProcessName } from './daemon/service/process-name.ts';
import { realClock } from './runtime.ts';

/** The file descriptor of the socket that systemd passes on. */
const inheritedSocket = 3;

async function serveTasks(directory: string): Promise<void> {
  void moveToOwnScope('shoal-relay', "Docker socket of Shoal's tasks");
  // Only root may use the sockets until shoald has set the group of the tasks' socket.
  process.umask(0o177);
  await startRelay({ directory, clock: realClock, onEnd: () => process.exit(0) });
}

/** After SIGHUP, the process exits once it has no client, so that an upgrade ends no session. systemd starts the new release for the next client. */
function serveHost(): void {
  limitDeadBytes(2 ** 20);
  const relay = hostRelay({ enginePath: movedEngineSocket, shoaldPath: hostRelaySocket, clock: realClock });
  let clients = 0;
  let isOutdated = false;
  const exitIfDue = () => isOutdated && clients === 0 && process.exit(0);
  process.on('SIGHUP', () => {
    isOutdated = true;
    exitIfDue();
  });
  const server = createServer({ allowHalfOpen: true }, (client) => {
    clients += 1;
    client.once('close', () => {
      clients -= 1;
      exitIfDue();
    });
    relay(client);
  });
  server.listen({ fd: inheritedSocket });
}

const { values } = parseArgs({ options: { directory: { type: 'string' }, host: { type: 'boolean' } } });
setProcessName('shoal-relay');
if (values.host) serveHost();
else if (values.directory !== undefined) await serveTasks(values.directory);
else {
  process.stderr.write(
    'shoal-relay: shoald starts this program with --directory PATH, and systemd with --host\n',
  );
  process.exit(2);
}
// Once containers have mounted the socket, an error in one connection must not crash the relay for all containers.
process.on('uncaughtException', () => {});
