/**
 * Answers the leader's queries about this node's requests. In: the rings of HAProxy's workers, the kept errors, and the names of tasks. Out: the
 * matching requests, and how far back the log reaches. The rings of all requests are read only for a query, and before a replaced worker exits.
 */

import { passesFilter } from '../../proto/api/route-log-filter.ts';
import type { NodeRouteLog, NodeRouteLogQuery } from '../../proto/api/routes.ts';
import { wildcardOf } from '../../proto/routes/route.ts';
import type { Clock } from '../../proto/runtime/runtime.ts';
import type { HaproxyProcess } from './haproxy-process.ts';
import type { KeptRequest } from './kept-errors.ts';
import { RequestFeed, type RequestFeedOptions } from './request-feed.ts';
import { hasOverwritten, type LoggedRequest, linesAfter, parseLine, showRing } from './request-log.ts';
import { addressOfServer, type DesiredRoutes } from './route-table.ts';
import { StepQueue } from './step-queue.ts';

const maxRequests = 3_000;
/** How many names of ended tasks are remembered. */
const maxFormerNames = 2_000;

export class RecentRequests {
  readonly #process: HaproxyProcess;
  readonly #clock: Clock;
  readonly #reads: StepQueue;
  readonly #feed: RequestFeed;
  readonly #startMicros: number;
  #requests: (KeptRequest & { readonly position: number })[] = [];
  /** Requests before this time were dropped. */
  #droppedUntilMicros = 0;
  /** A worker's pid → the last line that was read from its ring. */
  #lastLines = new Map<number, string | undefined>();
  #currentPid: number | undefined;
  /** The host names and wildcards of the routes. */
  #sites = new Set<string>();
  /** `SERVICE/ADDRESS` → a task's name. An address may be reused, so the name before is kept too. */
  readonly #names = new Map<string, { name: string; sinceMs: number; before: string | undefined }>();

  constructor(process: HaproxyProcess, options: RequestFeedOptions) {
    this.#process = process;
    this.#clock = options.clock;
    this.#reads = new StepQueue(options.clock);
    this.#startMicros = 1000 * options.clock.now();
    const names = { siteOf: this.#siteOf.bind(this), withTask: this.#withTask.bind(this) };
    this.#feed = new RequestFeed(process, names, options);
  }

  /** To be called with each new table, because a request may be read after its task is gone. */
  remember({ services, table }: DesiredRoutes): void {
    this.#sites = new Set(table.backends.map(({ definition }) => definition.host));
    const current = new Map<string, string>();
    for (const { id, endpoints } of services)
      for (const { name, addresses } of endpoints)
        for (const address of Object.values(addresses).flat()) current.set(`${id}/${address}`, name);
    for (const [key, name] of current) {
      const known = this.#names.get(key);
      // Inserting the key again moves it to the end, so the names that have been gone longest come first.
      this.#names.delete(key);
      this.#names.set(
        key,
        known?.name === name ? known : { name, sinceMs: this.#clock.now(), before: known?.name },
      );
    }
    for (const key of this.#names.keys()) {
      if (this.#names.size <= current.size + maxFormerNames) break;
      this.#names.delete(key);
    }
  }

  async read({ host, serviceIds, tail, after, ...filter }: NodeRouteLogQuery): Promise<NodeRouteLog> {
    const errors = await this.#feed.errors();
    // An error that arrives after the rings were read must wait for the next query, or the cursor would skip the requests before it.
    const keptErrors = errors.all;
    await this.#reads.addOnce(() => this.#readRings());
    const recentIds = new Set(this.#requests.map(({ id }) => id));
    const olderErrors = keptErrors
      .filter(({ id, endMicros }) => endMicros > after && !recentIds.has(id))
      .map((error) => ({ ...error, position: error.endMicros }));
    const services = serviceIds && new Set(serviceIds);
    const isVisible = (serviceId: string) => services?.has(serviceId) ?? true;
    const isAskedFor = (name: string) => [undefined, name, wildcardOf(name)].includes(host);
    const found = [...olderErrors, ...this.#requests]
      .filter(({ position, request }) => position > after && isAskedFor(request.Host))
      .filter(
        ({ request, isError }) => isVisible(request.ServiceID) && passesFilter(filter, request, isError),
      )
      .sort((a, b) => a.position - b.position);
    // After a restart of shoald, the ring has requests from before it.
    const firstMicros = Math.min(this.#startMicros, this.#requests[0]?.endMicros ?? Infinity);
    const requestsMicros = Math.max(firstMicros, this.#droppedUntilMicros);
    const askedSite = host && this.#siteOf(host);
    const errorsMicros = errors.completeSinceMicros(
      ({ site, serviceId }) => isVisible(serviceId) && (isAskedFor(site) || site === askedSite),
    );
    return {
      requests: found.slice(Math.max(0, found.length - tail)).map(({ request }) => request),
      position: found.at(-1)?.position ?? after,
      reach: { Requests: timeOf(requestsMicros), Errors: timeOf(Math.min(errorsMicros, requestsMicros)) },
    };
  }

  /** To be called with the worker that accepts connections. After a reload, that worker waits for `releaseFinished` before it exits. */
  follow(pid: number): Promise<void> {
    this.#currentPid = pid;
    return this.#feed.follow(pid);
  }

  /** Reads wait for `reload`, because HAProxy 3.2 never answers a command that its master relays meanwhile. */
  async pauseDuring(reload: () => Promise<void>): Promise<void> {
    await this.releaseFinished();
    await this.#reads.add(reload);
  }

  /** Reads the rings of the replaced workers that have no clients left, and lets those workers exit. It never fails, because routes matter more. */
  async releaseFinished(): Promise<void> {
    await this.#feed.saveIfDue();
    const finished: number[] = [];
    for (const pid of this.#feed.pids.filter((pid) => pid !== this.#currentPid)) {
      const info = await this.#process.askReplaced(pid, 'show info');
      if (!/^CurrConns: [1-9]/m.test(info)) finished.push(pid);
    }
    if (finished.length === 0) return;
    await this.#reads.add(() => this.#readRings(finished)).catch(() => {});
    await this.#feed.release(finished);
  }

  /** Lets all workers exit, and saves the errors for the next shoald. */
  async release(): Promise<void> {
    if (this.#feed.pids.length === 0) return;
    await this.#feed.release(this.#feed.pids);
    await this.#feed.save();
  }

  async #readRings(only?: readonly number[]): Promise<void> {
    const workers = await this.#process.workerPids();
    if (workers.length === 0) return;
    const lastLines = new Map(workers.map((pid) => [pid, this.#lastLines.get(pid)]));
    let logged: LoggedRequest[] = [];
    for (const pid of only ?? workers) {
      const ring = await (pid === workers[0]
        ? this.#process.ask(showRing)
        : this.#process.askReplaced(pid, showRing));
      const lines = linesAfter(ring, lastLines.get(pid));
      if (hasOverwritten(ring, lastLines.get(pid))) this.#noteDropped(Number.parseInt(lines[0] ?? '0', 10));
      if (lines.length > 0) lastLines.set(pid, lines.at(-1));
      logged = logged.concat(lines.flatMap(parseLine));
    }
    this.#lastLines = lastLines;
    // Positions follow the time where they can, so that a cursor is still right after shoald restarts.
    let position = this.#requests.at(-1)?.position ?? 0;
    const total = this.#requests.length + logged.length;
    const added = logged
      .sort((a, b) => a.endMicros - b.endMicros)
      .slice(-maxRequests)
      .map((one) => {
        position = Math.max(position + 1, one.endMicros);
        return { ...this.#withTask(one), position };
      });
    this.#requests = [...this.#requests, ...added].slice(-maxRequests);
    if (total > maxRequests) this.#noteDropped(this.#requests[0]!.endMicros);
  }

  #noteDropped(untilMicros: number): void {
    this.#droppedUntilMicros = Math.max(this.#droppedUntilMicros, untilMicros);
  }

  #siteOf(host: string): string {
    return [host, wildcardOf(host)].find((site) => this.#sites.has(site)) ?? '';
  }

  #withTask({ id, endMicros, isError, server, ...request }: LoggedRequest): KeptRequest {
    const task = this.#names.get(`${request.ServiceID}/${addressOfServer(server)}`);
    const name = task && (endMicros / 1000 < task.sinceMs ? (task.before ?? task.name) : task.name);
    return { id, endMicros, isError, request: { Time: timeOf(endMicros), ...request, Task: name || server } };
  }
}

function timeOf(micros: number): string {
  return new Date(micros / 1000).toISOString();
}
