/**
 * Reconciles the existing tasks with the desired ones.
 *
 * In: the store's objects, the time, and a source of ids. Out: changes, and when to reconcile again. It decides how
 * many tasks a service has and which of them run, stop or are removed: by scale and mode (replicated.ts, global.ts,
 * jobs.ts), schedules (cron.ts), time limits (run-limits.ts), failures and lost nodes (slot-repair.ts, restart-policy.ts, lost-tasks.ts,
 * isolation.ts), updates and rollbacks (rolling-update.ts), shrunken nodes (eviction.ts), and age (reaper.ts). manager/leader/reconcile-loop.ts
 * runs the reconcilers and proposes their changes.
 *
 * It does not choose nodes (except for global services, whose slots are nodes), does not communicate with them, and
 * has no state: everything is in the store, so that a new leader continues where the old one stopped.
 */

import type { Reconciler } from '../model/reconciler-interface.ts';
import { cron } from './cron.ts';
import { evictor } from './eviction.ts';
import { global } from './global.ts';
import { isolation } from './isolation.ts';
import { globalJobs, replicatedJobs } from './jobs.ts';
import { lostTasks } from './lost-tasks.ts';
import { oneOffLeases } from './one-off-leases.ts';
import { reaper } from './reaper.ts';
import { reboots } from './reboots.ts';
import { replicated } from './replicated.ts';
import { runLimits } from './run-limits.ts';

/** The reconcilers that decide which tasks a service has. Each accepts a service's id as its key. */
export const serviceReconcilers: readonly Reconciler[] = [replicated, global, replicatedJobs, globalJobs];

/** The orchestrator's reconcilers, in the order in which the loop runs them. They all run before the scheduler. */
export const reconcilers: readonly Reconciler[] = [
  isolation,
  lostTasks,
  ...serviceReconcilers,
  runLimits,
  cron,
  oneOffLeases,
  evictor,
  reaper,
  reboots,
];
