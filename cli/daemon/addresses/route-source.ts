/** Asks the kernel which of this host's addresses it uses to reach a manager. */
import { createSocket } from 'node:dgram';
import { hostOf, isLoopback, portOf } from '../host-addresses.ts';

/**
 * The source address of the first of `remotes` (host:port) that has an IPv4 route; undefined when none has. A loopback
 * address does not count, because other hosts can't reach it.
 */
export async function sourceAddressTowards(remotes: readonly string[]): Promise<string | undefined> {
  for (const remote of remotes) {
    const source = await sourceOf(remote);
    if (source !== undefined && !isLoopback(source)) return source;
  }
  return undefined;
}

/** Connecting a UDP socket chooses the route and sends nothing. */
function sourceOf(remote: string): Promise<string | undefined> {
  return new Promise((resolve) => {
    const socket = createSocket('udp4');
    const finish = (error?: Error): void => {
      resolve(error ? undefined : socket.address().address);
      socket.close();
    };
    socket.once('error', finish);
    socket.connect(portOf(remote), hostOf(remote), finish);
  });
}
