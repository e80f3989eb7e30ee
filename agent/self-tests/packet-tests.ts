/** The tests that send packets to tasks: one for each of the node's own tasks, and one for the path to each other node that has tasks. */
import type { Clock } from '../../proto/runtime/runtime.ts';
import { probeTask, type Reach } from './packet-probes.ts';
import type { ProbeTarget } from './probe-targets.ts';
import { roundMs, type SelfTest } from './test-runner.ts';

export interface PacketTestsOptions {
  readonly clock: Clock;
  readonly checkKernel: () => void;
  readonly restartHungTunnels: () => Promise<void>;
}

export class PacketTests {
  readonly #options: PacketTestsOptions;
  /** The services of which a task has answered. The silence of other tasks proves nothing, because they may have a firewall of their own. */
  #answering = new Set<string>();
  /** How often each test has run, so that its targets take turns. */
  readonly #turns = new Map<string, number>();

  constructor(options: PacketTestsOptions) {
    this.#options = options;
  }

  /** Returns the tests of the node's own tasks, and those of paths. */
  groups(own: readonly ProbeTarget[], others: readonly ProbeTarget[]): SelfTest[][] {
    const present = [...own, ...others].map(({ service }) => service.id);
    this.#answering = new Set(present.filter((id) => this.#answering.has(id)));
    const tasks = Map.groupBy(own, ({ taskId }) => `task ${taskId}`);
    // Encrypted networks use other ports.
    const paths = Map.groupBy(
      others,
      ({ nodeId, network }) => `path ${nodeId}${network.isEncrypted ? ' encrypted' : ''}`,
    );
    for (const id of this.#turns.keys()) if (!tasks.has(id) && !paths.has(id)) this.#turns.delete(id);
    return [
      [...tasks].map(([id, targets]) => this.#taskTest(id, targets)),
      [...paths].map(([id, targets]) => this.#pathTest(id, targets)),
    ];
  }

  #taskTest(id: string, targets: readonly ProbeTarget[]): SelfTest {
    return {
      id,
      everyMs: roundMs,
      repair: this.#options.checkKernel,
      run: async () => {
        const { target, reach } = await this.#probeNext(id, targets);
        return reach === 'answers' ? undefined : { test: 'task', subject: target.taskId, detail: '' };
      },
    };
  }

  #pathTest(id: string, targets: readonly ProbeTarget[]): SelfTest {
    return {
      id,
      everyMs: roundMs,
      repair: async () => {
        if (targets[0]!.network.isEncrypted) await this.#options.restartHungTunnels();
        this.#options.checkKernel();
      },
      run: async () => {
        const known = targets.filter(({ service }) => this.#answering.has(service.id));
        const { target, reach } = await this.#probeNext(id, known.length > 0 ? known : targets);
        if (reach === 'answers') return undefined;
        if (reach !== 'loses-large-packets') return { test: 'path', subject: target.nodeId, detail: '' };
        const detail = `${target.packetBytes} bytes on network ${target.network.name}`;
        return { test: 'large-packets', subject: target.nodeId, detail };
      },
    };
  }

  async #probeNext(
    id: string,
    targets: readonly ProbeTarget[],
  ): Promise<{ target: ProbeTarget; reach: Reach }> {
    const turn = this.#turns.get(id) ?? 0;
    this.#turns.set(id, turn + 1);
    const target = targets[turn % targets.length]!;
    const reach = await probeTask(target, this.#options.clock);
    if (reach === 'answers') this.#answering.add(target.service.id);
    const provesNothing = reach === 'silent' && !this.#answering.has(target.service.id);
    return { target, reach: provesNothing ? 'answers' : reach };
  }
}
