/**
 * GET /events: past and future events of the cluster, in the format of Docker's swarm events, and of this node's
 * engine. Past events of the cluster come from the store, which keeps the most recent ones (see EventLog).
 */
import { type Request, type Response, Router } from 'express';
import type { EngineClient } from '../../../proto/engine/engine-client.ts';
import { isShoalError, ShoalError } from '../../../proto/runtime/errors.ts';
import type { ClusterEvent } from '../../model/store-event.ts';
import { kinds, tables } from '../../model/tables.ts';
import type { ApiHost, ApiStore } from '../api-host.ts';
import {
  type EngineEventQuery,
  engineEvents,
  engineTime,
  wantsEngineEvents,
} from '../engine/engine-events.ts';
import {
  checkFilters,
  type Filters,
  hasLabels,
  matchesExactly,
  readFilters,
  valuesOf,
} from '../http/filters.ts';
import { writeText } from '../http/json-stream.ts';
import { managedCluster, query, requestedVersion } from '../http/request.ts';
import { readTime } from './logs.ts';

/** The events that a client requested. Times are in ms since the epoch. */
interface EventQuery {
  readonly filters: Filters;
  /**
   * Past events from this time on, as far as the store keeps them. Without sinceMs and untilMs only future events are
   * sent.
   */
  readonly sinceMs?: number;
  /** When it is in the past, no future events are sent. */
  readonly untilMs?: number;
}

/** An event in Docker's format. */
interface EventMessage {
  readonly Type: string;
  readonly Action: string;
  readonly Actor: { readonly ID: string; readonly Attributes: Readonly<Record<string, string>> };
  readonly scope: 'swarm' | 'local';
  /** Seconds and nanoseconds since the epoch. */
  readonly time: number;
  readonly timeNano: number;
}

/** Filters that name an object of one type. Events of other types don't match them. */
const nameFilters = [
  ...kinds.filter((kind) => tables[kind].events),
  ...['container', 'image', 'volume', 'plugin', 'daemon'],
];

export function eventRoutes(host: ApiHost, engine: EngineClient): Router {
  const routes = Router();
  routes.get('/events', async (request, response) => {
    const asked = readEventQuery(request);
    const now = host.clock.now();
    const abort = new AbortController();
    response.on('close', () => abort.abort());
    const { untilMs } = asked;
    const timer =
      untilMs === undefined || untilMs <= now
        ? undefined
        : host.clock.after(untilMs - now, () => abort.abort());
    try {
      await tellEvents({ host, engine, request, response, asked, now, signal: abort.signal });
    } finally {
      timer?.cancel();
      abort.abort();
    }
  });
  return routes;
}

interface Telling {
  readonly host: ApiHost;
  readonly engine: EngineClient;
  readonly request: Request;
  readonly response: Response;
  readonly asked: EventQuery;
  readonly now: number;
  readonly signal: AbortSignal;
}

/**
 * Sends past events of the cluster and the engine in one order, then future events of both as they happen. On a node
 * that is no manager there are only the engine's events, and without an engine only the cluster's. When the engine's
 * stream ends, the response ends: a client must not assume that nothing happens there.
 */
async function tellEvents(telling: Telling): Promise<void> {
  const { host, engine, request, response, asked, now, signal } = telling;
  const isManager = host.membership().kind === 'manager';
  const filters = query(request, 'filters');
  const local = (times: Omit<EngineEventQuery, 'filters'>) =>
    engineEvents(engine, requestedVersion(request), { filters, ...times }, signal);
  if (!isManager) {
    const [since, until] = [query(request, 'since'), query(request, 'until')];
    const lines = await local({ ...(since ? { since } : {}), ...(until ? { until } : {}) });
    begin(response);
    await tellLines(response, lines);
    response.end();
    return;
  }
  const { store } = await managedCluster(host, request);
  const { sinceMs, untilMs } = asked;
  const isPast = untilMs !== undefined && untilMs <= now;
  // In one turn, so that nothing falls between what was and what comes.
  const past = pastClusterEvents(store, asked);
  const coming = clusterEventStream(store, { filters: asked.filters }, now, signal);
  const first = isPast ? undefined : coming.next();
  let told: AsyncIterable<string> | undefined;
  let before: AsyncIterable<string> | undefined;
  if (wantsEngineEvents(asked.filters)) {
    const matchesExactly = sinceMs !== undefined || untilMs !== undefined;
    try {
      const since = engineTime(sinceMs ?? 0);
      if (matchesExactly)
        before = await local({ since, until: engineTime(isPast ? untilMs + 1 : now, true) });
      if (!isPast) told = await local(matchesExactly ? { since: engineTime(now) } : {});
    } catch (error) {
      const withoutEngine = ['unavailable', 'not-supported', 'permission-denied'];
      if (!isShoalError(error) || !withoutEngine.includes(error.code)) throw error;
    }
  }
  begin(response);
  for (const line of await inOrder(past, before)) await writeText(response, line);
  if (first) {
    const cluster = tellCluster(response, first, coming);
    await (told ? Promise.race([cluster, tellLines(response, told)]) : cluster);
  }
  response.end();
}

function begin(response: Response): void {
  response.type('application/json');
  response.flushHeaders();
}

/** Past events as lines, sorted by time. */
async function inOrder(
  cluster: readonly EventMessage[],
  engine: AsyncIterable<string> | undefined,
): Promise<string[]> {
  const all = cluster.map((message) => ({ timeNano: message.timeNano, line: lineOf(message) }));
  for await (const lines of engine ?? []) {
    for (const line of lines.split('\n')) {
      if (line === '') continue;
      const { timeNano = 0 } = JSON.parse(line) as { timeNano?: number };
      all.push({ timeNano, line: `${line}\n` });
    }
  }
  return all.sort((a, b) => a.timeNano - b.timeNano).map(({ line }) => line);
}

async function tellCluster(
  response: Response,
  first: Promise<IteratorResult<EventMessage, void>>,
  coming: AsyncGenerator<EventMessage, void, undefined>,
): Promise<void> {
  for (let next = await first; !next.done; next = await coming.next()) {
    await writeText(response, lineOf(next.value));
  }
}

async function tellLines(response: Response, lines: AsyncIterable<string>): Promise<void> {
  for await (const text of lines) await writeText(response, text);
}

function lineOf(message: EventMessage): string {
  return `${JSON.stringify(message)}\n`;
}

/**
 * Reads the query of GET /events. Throws ShoalError 'invalid-argument', in Docker's words where Docker has a message.
 */
function readEventQuery(request: Request): EventQuery {
  const filters = readFilters(request);
  checkFilters(filters, ['type', 'event', 'scope', 'label', ...nameFilters]);
  const [since, until] = [query(request, 'since'), query(request, 'until')];
  const [sinceMs, untilMs] = [readTime('since', since), readTime('until', until)];
  if (sinceMs !== undefined && untilMs !== undefined && untilMs < sinceMs) {
    throw new ShoalError(
      'invalid-argument',
      `\`since\` time (${since}) cannot be after \`until\` time (${until})`,
    );
  }
  return {
    filters,
    ...(sinceMs === undefined ? {} : { sinceMs }),
    ...(untilMs === undefined ? {} : { untilMs }),
  };
}

/**
 * The cluster's events that match `query`, in order: past ones as far as the store keeps them, then future ones until
 * `signal` aborts. Ends by itself when `query` covers the past only. When this manager fell behind and was updated by
 * a snapshot, the missed events come from the snapshot, as far as it has them.
 */
async function* clusterEventStream(
  store: ApiStore,
  asked: EventQuery,
  now: number,
  signal: AbortSignal,
): AsyncGenerator<EventMessage, void, undefined> {
  // In one turn, so that nothing falls between what was and what comes.
  const queue = store.watch();
  const past = pastClusterEvents(store, asked);
  let last = store.index;
  const close = (): void => queue.close();
  signal.addEventListener('abort', close);
  try {
    yield* past;
    if (signal.aborted || (asked.untilMs !== undefined && asked.untilMs <= now)) return;
    for await (const commit of queue) {
      const events =
        commit.kind === 'changed'
          ? commit.swarmEvents
          : store.recentEvents().filter(({ index }) => index > last && index <= commit.index);
      last = commit.index;
      for (const event of events) if (isWanted(asked.filters, event)) yield messageOf(event);
    }
  } finally {
    signal.removeEventListener('abort', close);
    queue.close();
  }
}

/** Past events that match `query`, in order; none when it has neither since nor until. */
function pastClusterEvents(store: ApiStore, asked: EventQuery): EventMessage[] {
  const { filters, sinceMs, untilMs } = asked;
  if (sinceMs === undefined && untilMs === undefined) return [];
  return store
    .recentEvents()
    .filter(({ timeMs }) => timeMs >= (sinceMs ?? 0) && timeMs <= (untilMs ?? Number.POSITIVE_INFINITY))
    .filter((event) => isWanted(filters, event))
    .map(messageOf);
}

function messageOf({ type, action, id, attributes, timeMs }: ClusterEvent): EventMessage {
  return {
    Type: type,
    Action: action,
    Actor: { ID: id, Attributes: attributes },
    scope: 'swarm',
    time: Math.floor(timeMs / 1000),
    timeNano: timeMs * 1e6,
  };
}

function isWanted(filters: Filters, event: ClusterEvent): boolean {
  const isCalled = (filter: string): boolean => {
    const wanted = valuesOf(filters, filter);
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
