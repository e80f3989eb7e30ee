/** A simulated engine that a test can stop and start, and whose containers the test can inspect and terminate. */
import type { ContainerRequest, ContainerState } from '../../../agent/engine/engine.ts';
import { SimulatedEngine } from '../../../agent/engine/simulated/simulated-engine.ts';

export class ControlledEngine extends SimulatedEngine {
  /** Makes the container's main process exit with `exitCode`. */
  exit(containerId: string, exitCode: number): void {
    this.end(this.container(containerId), exitCode);
  }

  /** Simulates the kernel killing the container for lack of memory. */
  runOutOfMemory(containerId: string): void {
    const container = this.container(containerId);
    container.state = { ...container.state, oomKilled: true };
    this.emit({ kind: 'container', containerId: container.state.id, action: 'oom' });
    this.end(container, 137);
  }

  /** Simulates the kernel killing one of the container's processes, because the whole node has no memory left. */
  killProcessForNode(containerId: string): void {
    const container = this.container(containerId);
    container.state = { ...container.state, oomKilled: true, isKilledByNode: true };
    this.emit({ kind: 'container', containerId: container.state.id, action: 'oom' });
  }

  /** Simulates the kernel killing one of the container's processes at the container's own limit. */
  killProcessAtLimit(containerId: string): void {
    const container = this.container(containerId);
    container.state = { ...container.state, oomKilled: true, memoryKillAtMs: this.clock.now() };
    this.emit({ kind: 'container', containerId: container.state.id, action: 'oom' });
  }

  /** Makes the container write a log line. */
  write(containerId: string, text: string, stream: 'stdout' | 'stderr' = 'stdout'): void {
    this.container(containerId).lines.push({
      stream,
      timestamp: new Date(this.clock.now()).toISOString(),
      data: new TextEncoder().encode(`${text}\n`),
    });
    this.readers.notify();
  }

  /** Makes the engine stop answering. */
  crash(reason = 'the simulated engine was stopped'): void {
    this.crashReason = reason;
    this.crashes += 1;
    for (const watcher of [...this.watchers]) watcher({ kind: 'engine-lost', reason });
  }

  /** Makes the engine answer again. Unless `containersSurvive` is set, it kills all containers and sends no events for them. */
  recover(options: { containersSurvive: boolean; exitCode?: number }): void {
    if (!options.containersSurvive) {
      for (const container of this.containers.values()) {
        if (container.state.phase !== 'running') continue;
        container.run += 1;
        container.state = { ...container.state, phase: 'exited', pid: 0, exitCode: options.exitCode ?? 137 };
        container.endedWithEngine = true;
      }
    }
    this.crashReason = undefined;
    this.emit({ kind: 'engine-back' });
    this.readers.notify();
  }

  /** The creation request of each existing container, by container id. */
  requests(): ReadonlyMap<string, ContainerRequest> {
    return new Map([...this.containers].map(([id, { request }]) => [id, request]));
  }

  /** The states of all containers, even while the engine does not answer. */
  states(): readonly ContainerState[] {
    return [...this.containers.values()].map(({ state }) => state);
  }
}
