/** The demo's five daemons: starts, queries, kills and removes them. */
import { execFileSync, spawn } from 'node:child_process';
import { closeSync, existsSync, mkdirSync, openSync, readFileSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import colors from 'picocolors';
import { ApiClient } from '../../cli/client/api-client.ts';
import { clearRunDirectory } from '../../cli/daemon/directory/run-directory.ts';
import type { ListedTask } from '../../cli/output/task-table.ts';
import type { ClusterNode, Service } from '../../proto/objects/objects.ts';
import { ShoalError } from '../../proto/runtime/errors.ts';
import { daemonPids, freePort, waitFor } from './local-daemon.ts';
import { type DemoEngine, demoFolder, releaseEngine, repositoryRoot } from './machine.ts';

export const daemonNames = ['manager-1', 'manager-2', 'manager-3', 'worker-1', 'worker-2'] as const;
export type DaemonName = (typeof daemonNames)[number];

const program = (name: string): string => join(repositoryRoot, 'dist', 'cli', `${name}.js`);
const folderOf = (name: DaemonName): string => join(demoFolder, name);
const socketOf = (name: DaemonName): string => join(folderOf(name), 'shoal.sock');

/** The cluster's state at one moment. */
export interface Picture {
  readonly nodes: readonly ClusterNode[];
  readonly services: readonly Service[];
  readonly tasks: readonly ListedTask[];
}

function pidsOf(name: DaemonName): number[] {
  return daemonPids(folderOf(name));
}

function isManager(name: DaemonName): boolean {
  return name.startsWith('manager');
}

export class Cluster {
  readonly engine: DemoEngine;
  readonly #ports = new Map<DaemonName, number>();
  webPort = 0;

  constructor(engine: DemoEngine) {
    this.engine = engine;
  }

  async start(): Promise<void> {
    this.webPort = await freePort();
    for (const name of daemonNames) this.#ports.set(name, await freePort());
    await Promise.all(daemonNames.map((name) => this.startDaemon(name)));
  }

  /** Starts one daemon. A daemon that was killed resumes with its data. */
  async startDaemon(name: DaemonName): Promise<void> {
    mkdirSync(folderOf(name), { recursive: true });
    const log = openSync(join(folderOf(name), 'log'), 'a');
    const address = `127.0.0.1:${this.#ports.get(name)}`;
    const flags = {
      '--data-dir': folderOf(name),
      '--host': `unix://${socketOf(name)}`,
      '--listen-addr': address,
      '--advertise-addr': address,
      '--engine': this.engine.flag,
      '--data-plane': 'off',
      '--metrics-addr': '127.0.0.1:0',
      '--name': name,
    };
    const child = spawn(process.execPath, [program('shoald'), ...Object.entries(flags).flat()], {
      stdio: ['ignore', log, log],
      detached: true,
    });
    child.unref();
    closeSync(log);
    const answers = async (): Promise<boolean> => {
      if (child.exitCode !== null)
        throw new ShoalError('internal', `${name} ended; its log is ${folderOf(name)}/log`);
      return this.client(name)
        .get('/info')
        .then(
          () => true,
          () => false,
        );
    };
    await waitFor(`${name} (its log is ${folderOf(name)}/log)`, 60_000, answers);
  }

  /** Kills a daemon with SIGKILL. Its containers belong to the engine and keep running. */
  async kill(name: DaemonName): Promise<void> {
    for (const pid of pidsOf(name)) process.kill(pid, 'SIGKILL');
    await waitFor(`${name} to end`, 5_000, () => pidsOf(name).length === 0);
  }

  client(name: DaemonName): ApiClient {
    return new ApiClient({ kind: 'unix', path: socketOf(name) });
  }

  address(name: DaemonName): string {
    return `127.0.0.1:${this.#ports.get(name)}`;
  }

  /** Runs the shoal command against one of the daemons; returns its output. */
  shoal(name: DaemonName, ...args: string[]): string {
    return execFileSync(process.execPath, [program('shoal'), ...args], {
      encoding: 'utf8',
      stdio: ['ignore', 'pipe', 'pipe'],
      env: {
        ...process.env,
        SHOAL_HOST: `unix://${socketOf(name)}`,
        NO_COLOR: '1',
        DEMO_PORT: String(this.webPort),
      },
    });
  }

  /** The cluster's state, from the first manager that answers. */
  async picture(): Promise<Picture> {
    for (const name of this.managersUp()) {
      try {
        const client = this.client(name);
        const [nodes, services, tasks] = await Promise.all([
          client.get<ClusterNode[]>('/nodes'),
          client.get<Service[]>('/services'),
          client.get<ListedTask[]>('/tasks'),
        ]);
        return { nodes, services, tasks };
      } catch {
        // Try the next manager.
      }
    }
    throw new ShoalError('no-quorum', 'no manager answers');
  }

  managersUp(): DaemonName[] {
    return daemonNames.filter((name) => isManager(name) && pidsOf(name).length > 0);
  }

  /** Returns a running manager to send commands to. */
  anyManager(): DaemonName {
    const name = this.managersUp()[0];
    if (!name) throw new ShoalError('no-quorum', 'no manager is up');
    return name;
  }

  /** The end of each daemon's log, printed when the demo fails. */
  async logTails(): Promise<string> {
    const tails = daemonNames.flatMap((name) => {
      const path = join(folderOf(name), 'log');
      if (!existsSync(path)) return [];
      const lines = readFileSync(path, 'utf8').trimEnd().split('\n').slice(-5);
      return [colors.bold(path), ...lines];
    });
    return tails.join('\n');
  }

  whatToTry(): string {
    const shoal = `npx shoal -H unix://${socketOf(this.anyManager())}`;
    return [
      '',
      colors.bold('The cluster is still running. Try:'),
      `  ${shoal} node ls`,
      `  ${shoal} service ps app_web`,
      `  ${shoal} service scale app_web=12`,
      `  ${shoal} service logs app_worker`,
      ...(this.engine.kind === 'docker'
        ? [
            `  docker -H unix://${socketOf(this.anyManager())} service ls      ${colors.dim('the stock docker command works too')}`,
            `  curl http://127.0.0.1:${this.webPort}/`,
          ]
        : []),
      `  npm run demo -- --down      ${colors.dim('takes the cluster down')}`,
    ].join('\n');
  }

  /**
   * Stops the daemons and containers, and removes the networks, images, engine and files. This includes the leftovers of an
   * earlier demo that was killed or left running.
   */
  static async takeDown(): Promise<void> {
    if (!existsSync(demoFolder)) return;
    await takeDownDaemons();
    await releaseEngine();
    rmSync(demoFolder, { recursive: true, force: true });
  }
}

/**
 * Removes the stack, makes every node leave its cluster, and stops the daemons. The workers leave in parallel. The managers leave one at a time, because
 * the remaining managers must remove each manager that leaves.
 */
async function takeDownDaemons(): Promise<void> {
  const up = daemonNames.filter((name) => pidsOf(name).length > 0);
  const clientOf = (name: DaemonName): ApiClient => new ApiClient({ kind: 'unix', path: socketOf(name) });
  const leave = async (name: DaemonName): Promise<void> => {
    await clientOf(name)
      .post('/swarm/leave', undefined, { force: 'true' })
      .catch(() => undefined);
  };
  const [managers, workers] = [up.filter(isManager), up.filter((name) => !isManager(name))];
  if (managers[0])
    await clientOf(managers[0])
      .delete('/stacks/app')
      .catch(() => undefined);
  await Promise.all(workers.map(leave));
  for (const name of managers) await leave(name);
  for (const name of up) for (const pid of pidsOf(name)) process.kill(pid, 'SIGTERM');
  await waitFor('the daemons to end', 15_000, () => up.every((name) => pidsOf(name).length === 0));
  for (const name of daemonNames) clearRunDirectory(folderOf(name));
}
