/**
 * Changes routes and rules in the network namespaces of running containers. The changes disappear with the container. In: a
 * container's process and shell commands. Failures are only logged, because the container may have exited in the meantime.
 */
import pLimit from 'p-limit';
import { messageOf } from '../../../proto/runtime/errors.ts';
import type { Log } from '../../../proto/runtime/runtime.ts';
import type { Kernel } from './kernel.ts';

export class ContainerNamespaces {
  readonly #kernel: Kernel;
  readonly #log: Log;
  /** Changes run one at a time, which keeps their order and leaves CPU time for starting containers. */
  readonly #inTurn = pLimit(1);

  constructor(kernel: Kernel, log: Log) {
    this.#kernel = kernel;
    this.#log = log;
  }

  /**
   * Runs `commands` until one fails. `pid` may have been reused, so the first command must fail in any other namespace. Adding a route is suitable,
   * because the kernel rejects a route whose source is not a local address.
   */
  async run(pid: number, commands: readonly string[]): Promise<void> {
    const enter = [`--net=/proc/${Math.trunc(pid)}/ns/net`, 'sh', '-c', commands.join(' && ')];
    await this.#inTurn(() => this.#kernel.run('nsenter', enter)).catch((error: unknown) =>
      this.#log.debug(
        { pid, reason: messageOf(error) },
        'the network namespace of a container could not be configured',
      ),
    );
  }
}
