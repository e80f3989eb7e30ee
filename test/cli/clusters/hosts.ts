/** Runs daemons inside this process, with simulated engines and real ports, TLS and disks. */
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { SimulatedEngine } from '../../../agent/engine/simulated/simulated-engine.ts';
import { Daemon } from '../../../cli/daemon/daemon.ts';
import type { DaemonOptions } from '../../../cli/daemon/daemon-options.ts';
import { realClock, realRandom } from '../../../cli/runtime.ts';
import type { ManagedCluster } from '../../../manager/api/api-host.ts';
import { type Clock, silentLog } from '../../../proto/runtime/runtime.ts';

/** Each daemon has an engine of its own. */
export class Hosts {
  #folder: string | undefined;
  readonly running = new Map<number, Daemon>();
  readonly failures: unknown[] = [];
  /** The engine of each daemon's last start. */
  readonly engines = new Map<number, SimulatedEngine>();

  get folder(): string {
    this.#folder ??= mkdtempSync(join(tmpdir(), 'shoal-daemons-'));
    return this.#folder;
  }

  async start(
    port: number,
    clock: Clock = realClock,
    log = silentLog,
    options: Partial<DaemonOptions> = {},
  ): Promise<Daemon> {
    const engine = new SimulatedEngine({ clock: realClock, random: realRandom, engineId: `engine-${port}` });
    this.engines.set(port, engine);
    const daemon = new Daemon({
      dataDir: this.dataDir(port),
      runDir: join(this.folder, `${port}-run`),
      listenAddress: `127.0.0.1:${port}`,
      advertiseAddress: undefined,
      hostname: `host-${port}`,
      engine,
      clock,
      random: realRandom,
      log,
      onFatal: (error) => this.failures.push(error),
      ...options,
    });
    await daemon.start();
    this.running.set(port, daemon);
    return daemon;
  }

  dataDir(port: number): string {
    return join(this.folder, String(port));
  }

  raftFolder(port: number): string {
    return join(this.dataDir(port), 'raft');
  }

  async stop(port: number, end?: Parameters<Daemon['stop']>[0]): Promise<void> {
    const daemon = this.running.get(port);
    this.running.delete(port);
    await daemon?.stop(end);
  }

  async close(): Promise<void> {
    for (const port of [...this.running.keys()]) await this.stop(port);
    if (this.#folder) rmSync(this.#folder, { recursive: true, force: true });
  }
}

/** The cluster of a manager; throws when the node is not a manager. */
export function clusterOf(daemon: Daemon): ManagedCluster {
  const membership = daemon.membership();
  if (membership.kind !== 'manager') throw new Error(`it is not a manager: ${JSON.stringify(membership)}`);
  return membership.cluster;
}
