/** Converts log queries and lines between the API and the worker protocol. Pure. */
import type { LogMessage__Output as WireLine } from '../../proto/generated/docker/swarmkit/v1/LogMessage.ts';
import type { LogStream__Output as WireLogStream } from '../../proto/generated/docker/swarmkit/v1/LogStream.ts';
import type { LogSubscriptionOptions__Output as WireLogOptions } from '../../proto/generated/docker/swarmkit/v1/LogSubscriptionOptions.ts';
import type { Timestamp__Output as WireTimestamp } from '../../proto/generated/google/protobuf/Timestamp.ts';
import { wireTime } from '../../proto/rpc/wire-values.ts';

/** The query of Docker's `GET /services/{id}/logs` and `GET /tasks/{id}/logs`. */
export interface LogOptions {
  readonly follow: boolean;
  readonly stdout: boolean;
  readonly stderr: boolean;
  /** Selects only lines from this time on, in ms since the epoch. */
  readonly sinceMs?: number;
  /** Selects only the last n lines of each task. When undefined, all lines are selected. */
  readonly tail?: number | undefined;
}

/** Converts to SwarmKit's options. There, a `tail` of 0 selects all lines, -1 selects none, and -(n+1) selects the last n lines. */
export function wireLogOptions(options: LogOptions): WireLogOptions {
  const streams: WireLogStream[] = [];
  if (options.stdout) streams.push('LOG_STREAM_STDOUT');
  if (options.stderr) streams.push('LOG_STREAM_STDERR');
  return {
    streams,
    follow: options.follow,
    tail: options.tail === undefined ? '0' : String(-(options.tail + 1)),
    since: options.sinceMs === undefined ? undefined : wireTime(options.sinceMs),
    accepts_joined_lines: true,
  };
}

/** Returns the single lines of a message in which an agent may have joined several. */
export function splitLines(message: WireLine): WireLine[] {
  const { context, stream, attrs, data, line_bytes: lengths = [], line_nanos: nanos = [] } = message;
  if (lengths.length === 0) return [message];
  const seconds = message.timestamp?.seconds;
  let end = 0;
  return lengths.map((length, at) => {
    end += length;
    const timestamp = { seconds, nanos: nanos[at] };
    return { context, stream, attrs, timestamp, data: data?.subarray(end - length, end) } as WireLine;
  });
}

/** Most lines are from the same second as the line before them. */
let lastSecond = { seconds: '', text: '' };

/** Formats a time as RFC 3339 with nanoseconds, so that the strings sort by time. */
export function textOfTime(time: WireTimestamp | null | undefined): string {
  const seconds = time?.seconds ?? '0';
  if (seconds !== lastSecond.seconds)
    lastSecond = { seconds, text: new Date(Number(seconds) * 1000).toISOString().slice(0, 19) };
  return `${lastSecond.text}.${String(time?.nanos ?? 0).padStart(9, '0')}Z`;
}

export function streamOf(line: WireLine): 'stdout' | 'stderr' {
  return line.stream === 'LOG_STREAM_STDERR' ? 'stderr' : 'stdout';
}

/** This attribute marks the notices that managers insert into the log for readers with `follow`. */
export const noticeAttribute = 'shoal.notice';
