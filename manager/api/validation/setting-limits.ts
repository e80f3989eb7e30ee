/**
 * Limits for the cluster's settings where a typing error could overload managers or mark all nodes as down. Docker
 * has no such limits. Numbers of services are checked in service-schema.ts and spec-validation.ts.
 */
import type { SwarmSpec } from '../../../proto/objects/objects.ts';
import { ShoalError } from '../../../proto/runtime/errors.ts';
import { formatDurationMs } from '../../../proto/syntax/duration.ts';

/** The parts of a swarm spec with limits, as far as a request has them. */
type SettingNumbers = {
  readonly [Part in 'Orchestration' | 'Raft' | 'Dispatcher']?: Partial<SwarmSpec[Part]> | undefined;
};

interface Setting {
  /** The field's path in the API. */
  readonly field: string;
  readonly read: (spec: SettingNumbers) => number | undefined;
  readonly lowest: number;
  readonly highest: number;
  readonly write?: (value: number) => string;
  /** The reason for the limits, for the error message. */
  readonly because: string;
}

const settings: readonly Setting[] = [
  {
    field: 'Dispatcher.HeartbeatPeriod',
    read: ({ Dispatcher }) => Dispatcher?.HeartbeatPeriod,
    lowest: 100e6,
    highest: 24 * 3600e9,
    write: (ns) => (ns < 1e6 ? `${ns}ns` : formatDurationMs(ns / 1e6)),
    because: 'a node is marked as down after three periods without a heartbeat',
  },
  {
    field: 'Orchestration.TaskHistoryRetentionLimit',
    read: ({ Orchestration }) => Orchestration?.TaskHistoryRetentionLimit,
    lowest: 0,
    highest: 1_000,
    because: 'managers keep this many finished tasks of each slot in memory',
  },
  {
    field: 'Raft.KeepOldSnapshots',
    read: ({ Raft }) => Raft?.KeepOldSnapshots,
    lowest: 0,
    highest: 1_000,
    because: "each is a copy of the cluster's state on the disk of each manager",
  },
  {
    field: 'Raft.LogEntriesForSlowFollowers',
    read: ({ Raft }) => Raft?.LogEntriesForSlowFollowers,
    lowest: 0,
    highest: 100_000,
    because: 'managers keep this many log entries in memory',
  },
];

/**
 * Throws 'invalid-argument' for a number outside of its setting's limits. The present value stays allowed, so that
 * other settings can still be changed. 0 means the default.
 */
export function checkSettingNumbers(after: SettingNumbers, before: SettingNumbers = {}): void {
  for (const { field, read, lowest, highest, write = String, because } of settings) {
    const value = read(after);
    if (!value || value === read(before) || (value >= lowest && value <= highest)) continue;
    throw new ShoalError(
      'invalid-argument',
      `Spec.${field} must be from ${write(lowest)} to ${write(highest)}, not ${write(value)}: ${because}`,
    );
  }
}
