/**
 * The container engine's part of /events. In: a client's query. Out: the engine's events as lines, unchanged. Past and future
 * events are requested separately, so that past events can be sorted together with the cluster's events.
 */
import type { IncomingMessage } from 'node:http';
import { type EngineClient, engineUnavailable } from '../../../proto/engine/engine-client.ts';
import { type Filters, filterValues } from '../http/filters.ts';

/** Event types that only the cluster has. */
const clusterTypes: readonly string[] = ['config', 'node', 'secret', 'service'];

/** Whether the engine may have events that match the filters. */
export function wantsEngineEvents(filters: Filters): boolean {
  const scopes = filterValues(filters, 'scope');
  const types = filterValues(filters, 'type');
  return (
    (scopes.length === 0 || scopes.includes('local')) &&
    (types.length === 0 || types.some((type) => !clusterTypes.includes(type)))
  );
}

export interface EngineEventQuery {
  /** The client's filters, as JSON; empty when there are none. */
  readonly filters: string;
  /** Seconds since the epoch, with a fraction. */
  readonly since?: string;
  readonly until?: string;
}

/** Formats a time (ms since the epoch) for the engine. With `isBefore`, the result is one nanosecond earlier. */
export function engineTime(ms: number, isBefore = false): string {
  const nanoseconds = BigInt(Math.floor(ms)) * 1_000_000n - (isBefore ? 1n : 0n);
  const fraction = String(nanoseconds % 1_000_000_000n).padStart(9, '0');
  return `${nanoseconds / 1_000_000_000n}.${fraction}`;
}

/** The engine's events as chunks of whole lines. Rejects with the engine's error. */
export async function engineEvents(
  engine: EngineClient,
  requestedMinor: number | undefined,
  { filters, since, until }: EngineEventQuery,
  signal: AbortSignal,
): Promise<AsyncIterable<string>> {
  const path = await engine.versionedPath(requestedMinor, '/events');
  const query = { since, until, filters: filters || undefined };
  const response = await engine
    .stream({ method: 'GET', path, query, signal }, 'internal')
    .catch((error: unknown) => {
      throw engineUnavailable(error);
    });
  return wholeLines(response, signal);
}

async function* wholeLines(response: IncomingMessage, signal: AbortSignal): AsyncGenerator<string> {
  let rest = '';
  response.setEncoding('utf8');
  try {
    for await (const chunk of response) {
      const text = rest + String(chunk);
      const end = text.lastIndexOf('\n') + 1;
      rest = text.slice(end);
      if (end > 0) yield text.slice(0, end);
    }
  } catch (error) {
    if (!signal.aborted) throw error;
  }
}
