/**
 * The rules for stopping isolated tasks. Agents and managers must share them, so that a slot never has two running tasks. An
 * agent that has had no contact with its managers for `limitMs` stops the task itself, within the task's grace period. The
 * managers start a replacement only after that time plus a margin for clocks and scheduling.
 *
 * Both sides use the labels that the task was created with, because those are the labels that its agent has received. A task
 * without the label may get a default limit from the managers (manager/dispatcher/README.md).
 */
import { parseDurationMs } from '../syntax/duration.ts';

/** The service option: `true`, `after:<duration>` or `false`. */
export const isolationLabel = 'shoal.partition.stop-on-isolation';

/** The isolation limit by default, and when the option is `true`. It is several times as long as a leader election. */
export const defaultIsolationMs = 10_000;
/** The minimum isolation limit. A shorter limit would stop tasks whenever the leader is lost. */
const shortestIsolationMs = 5_000;
/** How long the managers wait in addition to the isolation limit and the task's grace period. */
const isolationMarginMs = 5_000;
/** The minimum number of heartbeat periods without contact before an agent counts as isolated. */
export const silentPeriods = 3;
/** How long a restarted agent may take to reach its managers, unless its isolation limit expires first. */
export const restartedIsolationMs = isolationMarginMs;
/** How much of the managers' margin a restarted agent may use. The rest covers clock differences and scheduling. */
export const restartedMarginMs = isolationMarginMs - 1_000;
/** A manager tells agents that the quorum is lost after this time without a leader. By then, a leader elsewhere has noticed that manager's absence. */
export const quorumLostAfterMs = 3_000;
/** The `reason` in the details of the error with which a manager says so. */
export const quorumLost = 'quorum-lost';
/** The engine's stop grace period when a service sets none. */
export const defaultGraceMs = 10_000;

/** The allowed values, as the end of an error message. */
export const isolationForm = `must be true, false or after:<duration>, such as after:30s, with a duration of at least ${shortestIsolationMs / 1000} s`;

/** How long a task tolerates isolation, in ms; 'never-stops' for `false`, undefined for an invalid value. */
export function parseIsolation(value: string): number | 'never-stops' | undefined {
  if (value === 'false') return 'never-stops';
  if (value === 'true') return defaultIsolationMs;
  const limitMs = value.startsWith('after:') ? parseDurationMs(value.slice('after:'.length)) : undefined;
  return limitMs !== undefined && limitMs >= shortestIsolationMs ? limitMs : undefined;
}

/** How long a task with these service labels tolerates isolation, in ms; undefined without a limit. */
export function isolationLimitMs(labels: Readonly<Record<string, string>>): number | undefined {
  const limit = parseIsolation(labels[isolationLabel] ?? 'false');
  return limit === 'never-stops' ? undefined : limit;
}

/** Returns how many ms a task with this isolation limit and this stop grace period may still run after its node was found down. */
export function isolationHoldMs(limitMs: number, graceMs: number): number {
  return limitMs + graceMs + isolationMarginMs;
}
