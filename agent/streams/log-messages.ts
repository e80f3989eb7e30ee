/** Converts the engine's log lines to messages for the managers. Pure. */
import type { LogContext } from '../../proto/generated/docker/swarmkit/v1/LogContext.ts';
import type { LogMessage } from '../../proto/generated/docker/swarmkit/v1/LogMessage.ts';
import { nanosOf, wireTimestamp } from '../../proto/rpc/wire-values.ts';
import type { EngineLogLine } from '../engine/engine.ts';

export interface TaskLine {
  /** All lines of a task have the same object. */
  readonly context: LogContext;
  readonly line: EngineLogLine;
}

const secondLength = '2026-01-02T03:04:05'.length;

export function logMessage({ context, line }: TaskLine): LogMessage {
  return {
    context,
    timestamp: wireTimestamp(line.timestamp),
    stream: line.stream === 'stderr' ? 'LOG_STREAM_STDERR' : 'LOG_STREAM_STDOUT',
    data: line.data,
    ...(line.attributes
      ? { attrs: Object.entries(line.attributes).map(([key, value]) => ({ key, value })) }
      : {}),
  };
}

/** Returns one message for each run of similar lines, because encoding and checking a message costs far more than its text. */
export function joinedMessages(lines: readonly TaskLine[]): LogMessage[] {
  const runs: TaskLine[][] = [];
  for (const line of lines) {
    const run = runs.at(-1);
    if (run && areSimilar(run[0]!, line)) run.push(line);
    else runs.push([line]);
  }
  return runs.map((run) => ({
    ...logMessage(run[0]!),
    data: Buffer.concat(run.map(({ line }) => line.data)),
    line_bytes: run.map(({ line }) => line.data.length),
    line_nanos: run.map(({ line }) => nanosOf(line.timestamp)),
  }));
}

/** Whether the lines differ only in their text, and in their time within one second. */
function areSimilar(one: TaskLine, other: TaskLine): boolean {
  return (
    one.context === other.context &&
    one.line.stream === other.line.stream &&
    one.line.timestamp.slice(0, secondLength) === other.line.timestamp.slice(0, secondLength) &&
    JSON.stringify(one.line.attributes) === JSON.stringify(other.line.attributes)
  );
}
