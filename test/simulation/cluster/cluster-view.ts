/** Defines the interface that a simulated cluster offers to its components. */
import type { Manager } from '../../../manager/manager.ts';
import type { VirtualClock } from '../effects/clock.ts';
import type { SeededRandom } from '../effects/random.ts';
import type { Trace } from '../effects/trace.ts';
import type { Invariants } from '../invariants/invariants.ts';
import type { Scope } from '../scope.ts';
import type { Machine } from './machine.ts';
import type { RunningManager } from './manager-directory.ts';

export interface ClusterView {
  readonly seed: number;
  readonly scope: Scope;
  readonly clock: VirtualClock;
  readonly random: SeededRandom;
  readonly trace: Trace;
  readonly invariants: Invariants;
  readonly machines: readonly Machine[];
  /** True until a manager is started with force-new-cluster, which drops acknowledged entries. */
  readonly hasOneHistory: boolean;
  machine(name: string): Machine;
  managers(): RunningManager[];
  /** The leader with the highest term. */
  leader(): RunningManager | undefined;
  /** Sends a request to the manager on `machine`, like a client on that machine. */
  ask<T>(machine: Machine, work: (manager: Manager) => Promise<T>): Promise<T>;
  /** Lets time pass until `condition` holds or `boundMs` have passed. */
  passUntil(condition: () => boolean, boundMs: number): Promise<boolean>;
  startAgent(machine: Machine): void;
}
