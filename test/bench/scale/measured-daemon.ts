/** Starts shoald as in production, but with a simulated engine, and measures its CPU time and memory. */
import { readdirSync, readFileSync } from 'node:fs';
import { fileURLToPath } from 'node:url';
import { ApiClient } from '../../../cli/client/api-client.ts';
import { realClock } from '../../../cli/runtime.ts';
import type { Cluster, NodeRole } from '../../../proto/objects/objects.ts';
import { delay } from '../../../proto/runtime/runtime.ts';
import { TestDaemon } from '../../cli/clusters/daemon.ts';

const runDaemon = fileURLToPath(new URL('../../../../deploy/run-daemon', import.meta.url));

export class MeasuredDaemon {
  readonly process: TestDaemon;
  readonly api: ApiClient;
  readonly #threadNanos = new Map<string, number>();

  private constructor(daemon: TestDaemon) {
    this.process = daemon;
    this.api = new ApiClient({ kind: 'unix', path: daemon.socket });
  }

  static async start(name: string, env: Record<string, string> = {}): Promise<MeasuredDaemon> {
    return new MeasuredDaemon(await TestDaemon.start(name, ['--log-level', 'info'], env, runDaemon));
  }

  /** Joins the cluster of `manager`, or creates one. Managers get no tasks. */
  async enter(role: NodeRole, manager: MeasuredDaemon | undefined): Promise<void> {
    const request = {
      ListenAddr: this.process.address,
      Availability: role === 'manager' ? 'drain' : 'active',
    };
    if (manager === undefined) return this.api.post('/swarm/init', request);
    const JoinToken = await manager.joinToken(role);
    return this.api.post('/swarm/join', { ...request, JoinToken, RemoteAddrs: [manager.process.address] });
  }

  async joinToken(role: NodeRole): Promise<string> {
    const { JoinTokens } = await this.api.get<Cluster>('/swarm');
    return role === 'manager' ? JoinTokens.Manager : JoinTokens.Worker;
  }

  /** Returns the CPU time of all threads of the daemon. /proc/PID/stat counts in steps of 10 ms, too coarse for an idle daemon. */
  processorMs(): number {
    const threads = `/proc/${this.process.pid}/task`;
    for (const thread of readdirSync(threads)) {
      try {
        this.#threadNanos.set(
          thread,
          Number.parseInt(readFileSync(`${threads}/${thread}/schedstat`, 'utf8'), 10),
        );
      } catch {
        // The thread has exited, so its last reading is used.
      }
    }
    return [...this.#threadNanos.values()].reduce((sum, one) => sum + one, 0) / 1e6;
  }

  /** Returns the current and the peak resident memory in MB. */
  memory(): { resident: number; peak: number } {
    const status = readFileSync(`/proc/${this.process.pid}/status`, 'utf8');
    const megabytes = (field: string) => Number(new RegExp(`${field}:\\s*(\\d+)`).exec(status)![1]) / 1024;
    return { resident: megabytes('VmRSS'), peak: megabytes('VmHWM') };
  }

  /** Returns the nodes that this daemon has marked as down. They are read from its log, so nodes that came back are included. */
  markedDown(): string[] {
    const lines = this.process.log.split('\n').slice(0, -1);
    return lines.filter((line) => line.includes('"node is down"')).map((line) => JSON.parse(line).node);
  }
}

/** The share of one core, in percent, that the daemon uses during the next `durationMs`. */
export async function percentOfCore(daemon: MeasuredDaemon, durationMs: number): Promise<number> {
  const before = daemon.processorMs();
  const startMs = performance.now();
  await delay(realClock, durationMs);
  return (100 * (daemon.processorMs() - before)) / (performance.now() - startMs);
}

/** Calls `measure` with a new cluster, and removes the cluster afterwards or on a signal. The first daemon is the leader. */
export async function withDaemons<T>(
  cluster: { readonly managers: number; readonly workers: number; readonly env?: Record<string, string> },
  measure: (daemons: readonly MeasuredDaemon[]) => Promise<T>,
): Promise<T> {
  const daemons: MeasuredDaemon[] = [];
  const remove = () => Promise.all(daemons.map((daemon) => daemon.process.destroy()));
  const interrupted = (): void => void remove().finally(() => process.exit(2));
  for (const signal of ['SIGINT', 'SIGTERM'] as const) process.once(signal, interrupted);
  try {
    for (let at = 0; at < cluster.managers + cluster.workers; at += 1) {
      const role = at < cluster.managers ? 'manager' : 'worker';
      const [first] = daemons;
      const daemon = await MeasuredDaemon.start(`${role}${at}`, cluster.env);
      daemons.push(daemon);
      await daemon.enter(role, first);
    }
    return await measure(daemons);
  } finally {
    for (const signal of ['SIGINT', 'SIGTERM'] as const) process.off(signal, interrupted);
    await remove();
  }
}
