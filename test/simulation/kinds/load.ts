/**
 * Simulates the load of tasks in runs that test jobs and scaling. The processes of some jobs fail, and the work of an autoscaled service is divided
 * evenly among its running containers.
 */

import { autoscaleOptions } from '../../../manager/model/services/autoscaling.ts';
import { taskIdLabel } from '../../../proto/objects/container-labels.ts';
import type { Labels, Service } from '../../../proto/objects/objects.ts';
import type { ClusterView } from '../cluster/cluster-view.ts';
import type { Machine } from '../cluster/machine.ts';
import { type SeededRandom, seededRandom } from '../effects/random.ts';
import { flakyLabel, tookLabel } from './specs.ts';

const measureEveryMs = 500;
const changesEveryMs = 9_000;
const mostWork = 9;

/** A container on a machine. */
interface RunningContainer {
  readonly machine: Machine;
  readonly id: string;
}

export class Load {
  readonly #cluster: ClusterView;
  readonly #random: SeededRandom;
  /** The work of each service, expressed as the number of tasks needed to handle it at their target load. */
  readonly #work = new Map<string, number>();
  #isConstant = false;

  constructor(cluster: ClusterView) {
    this.#cluster = cluster;
    this.#random = seededRandom(cluster.seed + 0x60000000);
  }

  start(): void {
    this.#measureSoon();
    this.#changeSoon();
  }

  /** Keeps the amount of work constant from now on. */
  hold(): void {
    this.#isConstant = true;
  }

  /** Returns a service's work, expressed as the number of tasks needed to handle it at their target load. */
  workOf({ ID }: Service): number {
    const known = this.#work.get(ID) ?? this.#draw();
    this.#work.set(ID, known);
    return known;
  }

  #draw(): number {
    return this.#random.integer(6) === 0 ? 0 : Math.round(this.#random.float() * mostWork * 100) / 100;
  }

  #changeSoon(): void {
    this.#cluster.clock.after(this.#random.float() * changesEveryMs, () => {
      if (this.#isConstant) return;
      const ids = [...this.#work.keys()];
      const id = ids[this.#random.integer(ids.length)];
      if (id !== undefined) this.#work.set(id, this.#draw());
      this.#changeSoon();
    });
  }

  #measureSoon(): void {
    this.#cluster.clock.after(measureEveryMs, () => {
      this.#measure();
      this.#measureSoon();
    });
  }

  #measure(): void {
    const store = this.#cluster.leader()?.manager.store;
    if (store === undefined) return;
    const containers = this.#running();
    for (const service of store.list('service')) {
      const options = autoscaleOptions(service.Spec.Labels);
      if (options === undefined) continue;
      const tasks = store.find('task', 'service', service.ID);
      const running = tasks.flatMap((task) => containers.get(task.ID) ?? []);
      const share = this.workOf(service) / Math.max(1, running.length);
      for (const { machine, id } of running) {
        const { used } = machine.engine.meter;
        const cpuNanos = used.get(id)?.cpuNanos ?? 0;
        const busyNanos = share * (options.target.value / 100) * measureEveryMs * 1e6;
        const memoryBytes = Math.round(share * options.target.value);
        used.set(id, { cpuNanos: cpuNanos + busyNanos, memoryBytes });
      }
    }
  }

  /** Running containers by their task. */
  #running(): Map<string, RunningContainer> {
    const containers = new Map<string, RunningContainer>();
    for (const machine of this.#cluster.machines) {
      for (const { id, labels, phase } of machine.engine.states()) {
        if (phase === 'running') containers.set(labels[taskIdLabel] ?? '', { machine, id });
      }
    }
    return containers;
  }

  /** Called when a container was started. Makes the processes of some jobs fail before they finish. */
  mayFail(machine: Machine, id: string, labels: Labels): void {
    const percent = Number(labels[flakyLabel] ?? 0);
    if (percent === 0 || this.#random.float() * 100 >= percent) return;
    const afterMs = this.#random.float() * Number(labels[tookLabel] ?? 0) * 0.9;
    const exitCode = 1 + this.#random.integer(3);
    const stateOf = () => machine.engine.states().find((state) => state.id === id);
    const pid = stateOf()?.pid;
    this.#cluster.clock.after(afterMs, () => {
      const state = stateOf();
      if (state?.phase === 'running' && state.pid === pid) machine.engine.exit(id, exitCode);
    });
  }
}
