/** The paths of the sockets of Docker and shoald on a host. deploy/host-socket/ and the programs of `shoal setup` name them too. */
import { posix } from 'node:path';

/** Where shoald listens by default. */
export const defaultSocket = '/run/shoal/shoal.sock';
export const defaultHost = `unix://${defaultSocket}`;
export const usualSocket = '/var/run/docker.sock';
/** Where the engine listens while shoal-relay serves the usual path. */
export const movedEngineSocket = '/run/docker-engine.sock';
/** Where shoald listens for that relay. A connection to shoald's usual socket would make systemd start a daemon that was stopped. */
export const hostRelaySocket = '/run/shoal/host-relay.sock';

/** /var/run is a link to /run. Many compose files have two slashes at the start, for Docker on Windows. */
export function isUsualSocket(path: string): boolean {
  return [usualSocket, '/run/docker.sock'].includes(posix.normalize(path));
}
