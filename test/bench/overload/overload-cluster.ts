/** Runs a manager and many agents in separate processes, for the overload bench and the overload test. */
import { type ChildProcess, fork } from 'node:child_process';
import { once } from 'node:events';
import { constants, setPriority } from 'node:os';
import { fileURLToPath } from 'node:url';
import { ask, endProcess } from '../child-process.ts';
import { forkAsDaemon } from '../raft/raft-member.ts';
import { CpuLimit } from './cpu-limit.ts';
import type { AgentsOrder, NodeOfBench } from './simulated-agents.ts';

export type ManagerOrder =
  | { readonly kind: 'nodes'; readonly count: number }
  | { readonly kind: 'service'; readonly replicas: number }
  /** Requests the cluster's state. `lost` lists the nodes whose agents were killed. */
  | { readonly kind: 'state'; readonly lost: readonly string[] }
  | { readonly kind: 'block'; readonly ms: number }
  /** Stops the manager and removes its files. */
  | { readonly kind: 'stop' };

export interface ClusterState {
  readonly address: string;
  readonly ready: number;
  /** Nodes that were marked down at any time, with the reason. */
  readonly everDown: ReadonlyMap<string, string>;
  readonly tasksCreated: number;
  /** The number of running tasks on nodes that were not lost. */
  readonly running: number;
  /** The number of tasks on lost nodes whose desired state is still running. */
  readonly onLost: number;
  /** The manager's processor time so far. */
  readonly processorMs: number;
}

const program = fileURLToPath(new URL('./overload-program.js', import.meta.url));

/** Starts a process that runs simulated agents and accepts AgentsOrder messages. */
export async function forkAgents(): Promise<ChildProcess> {
  const child = fork(program, ['agents'], { serialization: 'advanced' });
  await once(child, 'message');
  return child;
}

/** Raises the child's priority, because real agents run on separate hosts and would not compete for CPU time. */
function raisePriority(child: ChildProcess): void {
  try {
    setPriority(child.pid!, constants.priority.PRIORITY_HIGH);
  } catch {
    // Only root may raise a priority, and a machine with idle processors doesn't need it.
  }
}

export class OverloadCluster {
  readonly #manager: ChildProcess;
  readonly #agents: { readonly child: ChildProcess; readonly nodes: readonly NodeOfBench[] }[] = [];
  readonly #lost: string[] = [];
  #limit: CpuLimit | undefined;

  private constructor(manager: ChildProcess) {
    this.#manager = manager;
  }

  static async start(): Promise<OverloadCluster> {
    const manager = forkAsDaemon(program, 'manager');
    await once(manager, 'message');
    return new OverloadCluster(manager);
  }

  /** Limits the manager to `share` of one processor; undefined removes the limit. */
  limit(share: number | undefined): void {
    this.#limit ??= new CpuLimit(this.#manager.pid!);
    this.#limit.set(share);
  }

  makeNodes(count: number): Promise<NodeOfBench[]> {
    return this.#order({ kind: 'nodes', count });
  }

  /** Starts the agents of all nodes at once, spread over `processes` processes. */
  async startAgents(nodes: readonly NodeOfBench[], processes: number): Promise<void> {
    const { address } = await this.state();
    const size = Math.ceil(nodes.length / processes);
    const parts = Array.from({ length: processes }, (_, at) => nodes.slice(at * size, (at + 1) * size));
    const started = await Promise.all(
      parts.map(async (part) => {
        const child = await forkAgents();
        this.#agents.push({ child, nodes: part });
        raisePriority(child);
        return { child, part };
      }),
    );
    await Promise.all(
      started.map(({ child, part }) =>
        ask(child, { kind: 'start', address, nodes: part } satisfies AgentsOrder),
      ),
    );
  }

  async makeService(replicas: number): Promise<void> {
    await this.#order({ kind: 'service', replicas });
  }

  /** Blocks the manager's event loop for `ms` milliseconds. */
  async block(ms: number): Promise<void> {
    await this.#order({ kind: 'block', ms });
  }

  /** Kills the given number of agent processes. */
  async lose(processes: number): Promise<void> {
    for (const { child, nodes } of this.#agents.splice(0, processes)) {
      this.#lost.push(...nodes.map(({ nodeId }) => nodeId));
      await endProcess(child);
    }
  }

  state(): Promise<ClusterState> {
    return this.#order({ kind: 'state', lost: this.#lost });
  }

  /** Returns the nodes that were marked down although their agents were running. */
  async healthyMarkedDown(): Promise<string[]> {
    const lost = new Set(this.#lost);
    return [...(await this.state()).everDown.keys()].filter((nodeId) => !lost.has(nodeId));
  }

  async stop(): Promise<void> {
    for (const { child } of this.#agents) await endProcess(child);
    this.#limit?.set(undefined);
    await this.#order({ kind: 'stop' }).finally(() => endProcess(this.#manager));
    await this.#limit?.remove();
  }

  #order<T>(order: ManagerOrder): Promise<T> {
    return ask<T>(this.#manager, order);
  }
}
