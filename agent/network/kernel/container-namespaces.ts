/**
 * Changes routes and rules in the network namespaces of running containers, where they end with the container. In: a
 * container's process and shell commands. Failures are only logged, because the container may have ended meanwhile.
 */
import pLimit from 'p-limit';
import { messageOf } from '../../../proto/runtime/errors.ts';
import type { Log } from '../../../proto/runtime/runtime.ts';
import type { Kernel } from './kernel.ts';

export class ContainerNamespaces {
  readonly #kernel: Kernel;
  readonly #log: Log;
  /** One change at a time: it keeps their order, and leaves the processors to containers that are starting. */
  readonly #inTurn = pLimit(1);

  constructor(kernel: Kernel, log: Log) {
    this.#kernel = kernel;
    this.#log = log;
  }

  /**
   * Runs `commands` until one fails. The first one must fail in any other namespace, because `pid` may have been used
   * again: the kernel rejects a route whose source is no local address.
   */
  run(pid: number, commands: readonly string[]): void {
    const enter = [`--net=/proc/${Math.trunc(pid)}/ns/net`, 'sh', '-c', commands.join(' && ')];
    this.#inTurn(() => this.#kernel.run('nsenter', enter)).catch((error: unknown) =>
      this.#log.debug(
        { pid, reason: messageOf(error) },
        'the network namespace of a container was not changed',
      ),
    );
  }
}
