/**
 * GET /events: past and future events of the cluster and of this node's engine. Cluster events have the format of Docker's swarm events. The store keeps
 * the most recent cluster events (see EventLog).
 */
import type { Request, Router } from 'express';
import type { EngineClient } from '../../../proto/engine/engine-client.ts';
import { isShoalError, ShoalError } from '../../../proto/runtime/errors.ts';
import type { ClusterEvent, Commit } from '../../model/store-event.ts';
import { kinds, tables } from '../../model/tables.ts';
import type { ApiHost, ApiStore } from '../api-host.ts';
import {
  type EngineEventQuery,
  engineEvents,
  engineTime,
  wantsEngineEvents,
} from '../engine/engine-events.ts';
import { type Filters, filterValues, hasLabels, matchesExactly, readFilters } from '../http/filters.ts';
import { apiVersion, query, requestedVersion } from '../http/request.ts';
import { type ResponseStream, streamResponse, whenAborted } from '../http/response-stream.ts';
import { lastKnownCluster } from './last-known-cluster.ts';
import { readTime } from './logs.ts';

/** The events that a client requested. Times are in ms since the epoch. */
interface EventQuery {
  readonly filters: Filters;
  /** Start of the time range, limited by what the store keeps. Without sinceMs and untilMs, only future events are sent. */
  readonly sinceMs: number | undefined;
  /** End of the time range. If it is in the past, no future events are sent. */
  readonly untilMs: number | undefined;
}

/** Filters that name an object of a specific type. Events of other types never match these filters. */
const nameFilters = [
  ...kinds.filter((kind) => tables[kind].events),
  ...['container', 'image', 'volume', 'plugin', 'daemon'],
];

export function addEventHandlers(router: Router, host: ApiHost, engine: EngineClient): void {
  router.get('/events', (request, response) =>
    streamResponse(response, (stream) => sendEvents(host, engine, request, stream)),
  );
}

/**
 * Sends the past events of the cluster and the engine sorted by time, and then new events as they happen. A node that is not a manager sends only the
 * engine's events. A node without an engine sends only the cluster's events. The response ends when the engine's stream ends, so that the client doesn't
 * mistake a lost stream for an idle engine.
 */
async function sendEvents(
  host: ApiHost,
  engine: EngineClient,
  request: Request,
  stream: ResponseStream,
): Promise<void> {
  const asked = readEventQuery(request);
  const now = host.clock.now();
  const { sinceMs, untilMs } = asked;
  const isPast = untilMs !== undefined && untilMs <= now;
  // Stops the sources of events. Events that have already arrived are still sent.
  const sources = new AbortController();
  stream.onEnd(() => sources.abort());
  if (untilMs !== undefined && !isPast) {
    const timer = host.clock.after(untilMs - now, () => sources.abort());
    stream.onEnd(() => timer.cancel());
  }
  const filters = query(request, 'filters');
  const type = contentTypeOf(request);
  const local = (times: Omit<EngineEventQuery, 'filters'>) =>
    engineEvents(engine, requestedVersion(request), { filters, ...times }, sources.signal);
  const sendAll = async (lines: Iterable<string> | AsyncIterable<string>): Promise<void> => {
    // RFC 7464 puts a record separator before each event.
    for await (const text of lines)
      await stream.send(type === jsonSequence ? text.replace(/[^\n]+/g, '\x1e$&') : text);
  };
  if (host.membership().kind !== 'manager') {
    const [since, until] = [query(request, 'since'), query(request, 'until')];
    const lines = await local({ ...(since ? { since } : {}), ...(until ? { until } : {}) });
    stream.begin(type);
    return sendAll(lines);
  }
  const { store } = await lastKnownCluster(host, request);
  // Past events are read in the same turn of the event loop in which the watch begins, so that no event is missed.
  const past = pastClusterEvents(store, asked);
  const commits = store.watch();
  const future = futureClusterEvents(store, commits, store.index, asked.filters);
  whenAborted(sources.signal, () => commits.close());
  let enginePast: AsyncIterable<string> | undefined;
  let engineFuture: AsyncIterable<string> | undefined;
  if (wantsEngineEvents(asked.filters)) {
    const hasTimes = sinceMs !== undefined || untilMs !== undefined;
    try {
      const since = engineTime(sinceMs ?? 0);
      if (hasTimes) enginePast = await local({ since, until: engineTime(isPast ? untilMs + 1 : now, true) });
      if (!isPast) engineFuture = await local(hasTimes ? { since: engineTime(now) } : {});
    } catch (error) {
      const withoutEngine = ['unavailable', 'not-supported', 'permission-denied'];
      if (!isShoalError(error) || !withoutEngine.includes(error.code)) throw error;
    }
  }
  stream.begin(type);
  await sendAll(await inOrder(past, enginePast));
  if (!isPast) await Promise.race((engineFuture ? [future, engineFuture] : [future]).map(sendAll));
}

const jsonSequence = 'application/json-seq';

/** Since API 1.52, a client can choose the format. A client that names none gets the type that all versions have sent. */
function contentTypeOf(request: Request): string {
  const types = ['application/json', 'application/x-ndjson', 'application/jsonl', jsonSequence];
  return (apiVersion(request) >= 52 && request.accepts(types)) || types[0]!;
}

/** Merges the past events into lines sorted by time. */
async function inOrder(
  cluster: readonly ClusterEvent[],
  engine: AsyncIterable<string> | undefined,
): Promise<string[]> {
  const all = cluster.map((event) => ({ timeNano: event.timeMs * 1e6, line: lineOf(event) }));
  for await (const lines of engine ?? []) {
    for (const line of lines.split('\n')) {
      if (line === '') continue;
      const { timeNano = 0 } = JSON.parse(line) as { timeNano?: number };
      all.push({ timeNano, line: `${line}\n` });
    }
  }
  return all.sort((a, b) => a.timeNano - b.timeNano).map(({ line }) => line);
}

/** Parses the query of GET /events. Throws ShoalError 'invalid-argument', with Docker's message where Docker has one. */
function readEventQuery(request: Request): EventQuery {
  // Docker ignores unknown filters only here.
  const filters = readFilters(request);
  const [since, until] = [query(request, 'since'), query(request, 'until')];
  const [sinceMs, untilMs] = [readTime('since', since), readTime('until', until)];
  if (sinceMs !== undefined && untilMs !== undefined && untilMs < sinceMs) {
    throw new ShoalError(
      'invalid-argument',
      `\`since\` time (${since}) cannot be after \`until\` time (${until})`,
    );
  }
  return { filters, sinceMs, untilMs };
}

/**
 * Yields the matching events after `index` as lines, until `commits` is closed. If this manager fell behind and caught up from a snapshot, it sends the
 * missed events that the snapshot contains.
 */
async function* futureClusterEvents(
  store: ApiStore,
  commits: AsyncIterable<Commit>,
  index: number,
  filters: Filters,
): AsyncGenerator<string> {
  let last = index;
  for await (const commit of commits) {
    const events =
      commit.kind === 'changed'
        ? commit.swarmEvents
        : store.recentEvents().filter((event) => event.index > last && event.index <= commit.index);
    last = commit.index;
    for (const event of events) if (isWanted(filters, event)) yield lineOf(event);
  }
}

/** Returns the past events that match the query, in order. Returns none when the query has neither `since` nor `until`. */
function pastClusterEvents(store: ApiStore, asked: EventQuery): ClusterEvent[] {
  const { filters, sinceMs, untilMs } = asked;
  if (sinceMs === undefined && untilMs === undefined) return [];
  return store
    .recentEvents()
    .filter(({ timeMs }) => timeMs >= (sinceMs ?? 0) && timeMs <= (untilMs ?? Number.POSITIVE_INFINITY))
    .filter((event) => isWanted(filters, event));
}

/** Writes an event in Docker's format. */
function lineOf({ type, action, id, attributes, timeMs }: ClusterEvent): string {
  const message = {
    Type: type,
    Action: action,
    Actor: { ID: id, Attributes: attributes },
    scope: 'swarm',
    time: Math.floor(timeMs / 1000),
    timeNano: timeMs * 1e6,
  };
  return `${JSON.stringify(message)}\n`;
}

function isWanted(filters: Filters, event: ClusterEvent): boolean {
  const isCalled = (filter: string): boolean => {
    const wanted = filterValues(filters, filter);
    if (wanted.length === 0) return true;
    if (filter !== event.type) return false;
    return wanted.some((one) => event.attributes.name?.startsWith(one) || event.id.startsWith(one));
  };
  return (
    nameFilters.every(isCalled) &&
    matchesExactly(filters, 'type', event.type) &&
    matchesExactly(filters, 'event', event.action) &&
    matchesExactly(filters, 'scope', 'swarm') &&
    hasLabels(filters, 'label', event.labels)
  );
}
