/**
 * Sends a running container's DNS queries straight to the node's server. The engine's resolver would forward them there,
 * but opens a socket for each, which takes several times as long as the answer. In: a container's process. Out: a route
 * and a rule in its network namespace, which end with it. Before that, and when it fails, the engine's resolver forwards.
 */
import { messageOf } from '../../../proto/runtime/errors.ts';
import type { Log } from '../../../proto/runtime/runtime.ts';
import type { Kernel } from '../kernel/kernel.ts';
import { engineResolver } from './resolver-settings.ts';

/** IPv4 addresses of the container and of the node's server on one network. */
export interface DirectPath {
  readonly source: string;
  readonly server: string;
}

export class DirectQueries {
  readonly #kernel: Kernel;
  readonly #log: Log;
  /** One change at a time: it keeps their order, and leaves the processors to containers that are starting. */
  #last: Promise<unknown> = Promise.resolve();

  constructor(kernel: Kernel, log: Log) {
    this.#kernel = kernel;
    this.#log = log;
  }

  enable(pid: number, { source, server }: DirectPath): void {
    const rules = [
      'add table ip shoal',
      'add chain ip shoal shoal_dns { type nat hook output priority -110; }',
      `add rule ip shoal shoal_dns ip saddr ${source} ip daddr ${engineResolver} udp dport 53 dnat to ${server}`,
    ];
    // The kernel rejects the route where `source` is no local address, so a pid that was used again does no harm.
    this.#run(pid, `ip route add ${routeOf(source)} && exec nft "${rules.join('; ')}"`);
  }

  /** Without the route, queries come from 127.0.0.1 again, and the rule does not match. */
  disable(pid: number, source: string): void {
    this.#run(pid, `ip route delete ${routeOf(source)} 2>/dev/null || true`);
  }

  #run(pid: number, script: string): void {
    const enter = `exec nsenter --net=/proc/${Math.trunc(pid)}/ns/net sh -c "$0"`;
    this.#last = this.#last
      .then(() => this.#kernel.run('sh', ['-c', enter, script]))
      .catch((error: unknown) =>
        this.#log.debug(
          { pid, reason: messageOf(error) },
          'the path of a container’s DNS queries was not changed',
        ),
      );
  }
}

/** Gives queries the container's own address as their source, because packets from 127.0.0.1 can't leave it. */
function routeOf(source: string): string {
  return `local ${engineResolver} dev lo src ${source} table local`;
}
