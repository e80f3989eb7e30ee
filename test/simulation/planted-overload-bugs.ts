/** Bugs that show only under overload or with wrong clocks, one for each kind of fault in events/overload.ts. */
import { type Decisions, decisions } from '../../manager/leader/leader.ts';
import type { Reconciler } from '../../manager/model/reconciler-interface.ts';
import type { Clock } from '../../proto/runtime/runtime.ts';
import type { Plant, PlantedMachine } from './cluster/machine-context.ts';
import type { SimulatedProcess } from './effects/process.ts';

const lostAfterMs = 250;
const slowStartMs = 5_000;
const manyTasks = 900;

/** Drops timers that fire too late. */
function loseLateTimers(process: SimulatedProcess): Clock {
  return {
    now: () => process.now(),
    monotonicMs: () => process.monotonicMs(),
    after(delayMs, action) {
      const dueMs = process.monotonicMs() + delayMs;
      return process.after(delayMs, () => {
        if (process.monotonicMs() - dueMs < lostAfterMs) action();
      });
    },
  };
}

/** Runs no reconcilers on a leader that took long to apply its log. */
function idleAfterSlowStart(machine: PlantedMachine): Decisions {
  const real = decisions(() => undefined);
  return machine.appliedInMs > slowStartMs ? { ...real, reconcilers: [] } : real;
}

/** After the clock is set back, makes no decisions until the clock reaches its highest earlier value again. */
function waitForLatestTime(): Decisions {
  let latest = 0;
  return changed((reconciler) => ({
    ...reconciler,
    reconcile(view, key, now, newId, steadySince) {
      latest = Math.max(latest, now);
      return now < latest
        ? { changes: [], wakeAt: latest }
        : reconciler.reconcile(view, key, now, newId, steadySince);
    },
  }));
}

/** Ignores services while the cluster has very many tasks. */
function giveUpOnMany(): Decisions {
  return changed((reconciler) => ({
    ...reconciler,
    reconcile: (view, key, now, newId, steadySince) =>
      reconciler.name === 'replicated' && view.count('task') > manyTasks
        ? { changes: [] }
        : reconciler.reconcile(view, key, now, newId, steadySince),
  }));
}

function changed(change: (reconciler: Reconciler) => Reconciler): Decisions {
  const real = decisions(() => undefined);
  return { ...real, reconcilers: real.reconcilers.map(change) };
}

export const plantsOfOverload: Readonly<Record<string, Plant>> = {
  'late-tick': {
    what: 'a manager loses timers that fire 250 ms late',
    overload: true,
    only: 'late-leader',
    managerClock: loseLateTimers,
  },
  'late-heartbeat': {
    what: 'an agent loses timers that fire 250 ms late',
    overload: true,
    only: 'late-agent',
    agentClock: loseLateTimers,
  },
  'idle-after-slow-start': {
    what: 'a leader that took 5 s to apply its log decides nothing',
    overload: true,
    only: 'slow-start',
    decide: (_, machine) => idleAfterSlowStart(machine),
  },
  'latest-time': {
    what: 'after a clock was set back, nothing is decided until it reaches its latest time again',
    overload: true,
    only: 'clock-jump',
    decide: waitForLatestTime,
  },
  'too-many-tasks-to-count': {
    what: 'services are left as they are while there are more than 900 tasks',
    overload: true,
    only: 'large-service',
    decide: giveUpOnMany,
  },
};
