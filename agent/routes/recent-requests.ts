/**
 * Keeps this node's most recent requests. In: the rings of HAProxy's workers, and the names of tasks. Out: answers to the leader's queries. The rings
 * are read only for a query, and before a replaced worker exits.
 */
import type { Socket } from 'node:net';
import type { NodeRouteLog, NodeRouteLogQuery } from '../../proto/api/routes.ts';
import { wildcardOf } from '../../proto/routes/route.ts';
import type { Clock } from '../../proto/runtime/runtime.ts';
import type { HaproxyProcess } from './haproxy-process.ts';
import { type LoggedRequest, linesAfter, parseLine, showRing } from './request-log.ts';
import { addressOfServer, type DesiredRoutes } from './route-table.ts';
import { StepQueue } from './step-queue.ts';

const maxRequests = 3_000;
/** How many names of ended tasks are remembered. */
const maxFormerNames = 2_000;

export class RecentRequests {
  readonly #process: HaproxyProcess;
  readonly #clock: Clock;
  readonly #reads: StepQueue;
  #requests: { position: number; request: NodeRouteLog['requests'][number] }[] = [];
  /** A worker's pid → the last line that was read from its ring. */
  #lastLines = new Map<number, string | undefined>();
  /** A replaced worker's pid → the connection that keeps the worker from exiting with an unread ring. */
  readonly #held = new Map<number, Socket | undefined>();
  /** `SERVICE/ADDRESS` → a task's name. An address may be reused, so the name before is kept too. */
  readonly #names = new Map<string, { name: string; sinceMs: number; before: string | undefined }>();

  constructor(process: HaproxyProcess, clock: Clock) {
    this.#process = process;
    this.#clock = clock;
    this.#reads = new StepQueue(clock);
  }

  /** To be called with each new table, because a request may be read after its task is gone. */
  remember({ services }: DesiredRoutes): void {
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

  async read({ host, serviceIds, tail, after }: NodeRouteLogQuery): Promise<NodeRouteLog> {
    await this.#reads.addOnce(() => this.#readRings());
    const services = serviceIds && new Set(serviceIds);
    const found = this.#requests.filter(
      ({ position, request: { Host, ServiceID } }) =>
        position > after &&
        [undefined, Host, wildcardOf(Host)].includes(host) &&
        (services?.has(ServiceID) ?? true),
    );
    const requests = found.slice(Math.max(0, found.length - tail)).map(({ request }) => request);
    return { requests, position: found.at(-1)?.position ?? after };
  }

  /** Runs `reload`, which replaces the worker `pid`. Reads wait for it, because HAProxy 3.2 never answers a command that its master relays meanwhile. */
  async keepDuring(pid: number, reload: () => Promise<void>): Promise<void> {
    await this.releaseFinished();
    if (!this.#held.has(pid)) this.#held.set(pid, await this.#process.holdWorker());
    await this.#reads.add(reload);
  }

  /** Reads the rings of the replaced workers that have no clients left, and lets those workers exit. It never fails, because routes matter more. */
  async releaseFinished(): Promise<void> {
    const finished: number[] = [];
    for (const pid of this.#held.keys()) {
      const info = await this.#process.askReplaced(pid, 'show info');
      if (!/^CurrConns: [1-9]/m.test(info)) finished.push(pid);
    }
    if (finished.length === 0) return;
    await this.#reads.add(() => this.#readRings(finished)).catch(() => {});
    this.release(finished);
  }

  release(pids = [...this.#held.keys()]): void {
    for (const pid of pids) {
      this.#held.get(pid)?.destroy();
      this.#held.delete(pid);
    }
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
      if (lines.length > 0) lastLines.set(pid, lines.at(-1));
      logged = logged.concat(lines.flatMap(parseLine));
    }
    this.#lastLines = lastLines;
    // Positions follow the time where they can, so that a cursor is still right after shoald restarts.
    let position = this.#requests.at(-1)?.position ?? 0;
    const added = logged
      .sort((a, b) => a.endMicros - b.endMicros)
      .slice(-maxRequests)
      .map((one) => {
        position = Math.max(position + 1, one.endMicros);
        return { position, request: this.#withTask(one) };
      });
    this.#requests = [...this.#requests, ...added].slice(-maxRequests);
  }

  #withTask({ endMicros, server, ...request }: LoggedRequest) {
    const endMs = endMicros / 1000;
    const task = this.#names.get(`${request.ServiceID}/${addressOfServer(server)}`);
    const name = task && (endMs < task.sinceMs ? (task.before ?? task.name) : task.name);
    return { Time: new Date(endMs).toISOString(), ...request, Task: name || server };
  }
}
