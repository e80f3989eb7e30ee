/**
 * Serves routes on this node with HAProxy. In: the data plane's desired state, and updates of shoal.v1.Routes/Watch. Out: a running HAProxy whenever
 * this node has routes to serve, and status reports. This file decides when to act, and haproxy-sync.ts makes the changes. Without routes, no timer,
 * stream or process runs.
 */

import { existsSync } from 'node:fs';
import type { NodeRouteLog, NodeRouteLogQuery } from '../../proto/api/routes.ts';
import type { RoutesReport } from '../../proto/generated/shoal/v1/RoutesReport.ts';
import type { RoutesUpdate } from '../../proto/generated/shoal/v1/RoutesUpdate.ts';
import type { RepairRecorder } from '../../proto/objects/self-tests.ts';
import type { RouteFigures } from '../../proto/routes/figures.ts';
import { messageOf } from '../../proto/runtime/errors.ts';
import { type Clock, within } from '../../proto/runtime/runtime.ts';
import type { DesiredDataPlane } from '../network/desired-state.ts';
import { haproxyFolder } from './haproxy-process.ts';
import { HaproxySync } from './haproxy-sync.ts';
import { CannotServe, type HaproxyOptions } from './host-checks.ts';
import { figuresOf } from './route-counters.ts';
import { addressOfServer, noRoutes, type RouteProblem, taskAddressesOf, withDesired } from './route-table.ts';
import { RoutesWatch } from './routes-watch.ts';
import { ServedFile, type ServedFileOptions } from './served-file.ts';
import { type ServedState, withRoutesUpdate } from './served-state.ts';
import { StepQueue } from './step-queue.ts';
import { answersRequest, TaskProbes } from './task-probes.ts';

/** How often a running HAProxy is checked. */
const checkMs = 1_000;
const retryMs = 2_000;
/** The longest time that the leader waits for the confirmation of a drain. */
const longestConfirmationMs = 15_000;
/** How long requests may take to finish when HAProxy is no longer needed. */
const graceMs = 10_000;
const leaveGraceMs = 2_000;

export interface RouteServerOptions extends ServedFileOptions {
  readonly haproxy: HaproxyOptions;
  readonly runDir: string;
  readonly clock: Clock;
  /** Called when `sessions` has changed. */
  readonly onSessions?: () => void;
  readonly isImpaired?: () => boolean;
  readonly repairs?: RepairRecorder;
  /** Called when the task at ADDRESS:PORT gives no responses. `answers` sends it a request. */
  readonly onStalled?: (server: string, answers: () => Promise<boolean>) => void;
}

/** An open stream to the leader. Its revision numbers are valid only on this stream. */
interface Connection {
  readonly send: (report: RoutesReport) => void;
  receivedRevision: string;
  appliedRevision: string;
  lastReport: string;
}

export class RouteServer {
  readonly stream: RoutesWatch;
  /** The fields of EndpointsReport in data-plane.proto. */
  sessions = { busy_addresses: [] as string[], connected_addresses: [] as string[] };
  readonly #options: RouteServerOptions;
  readonly #haproxy: HaproxySync;
  readonly #probes: TaskProbes;
  readonly #file: ServedFile;
  readonly #steps: StepQueue;
  #routes = noRoutes;
  /** Undefined until the managers have sent the state or it has been read from disk. */
  #served: ServedState | undefined;
  #connection: Connection | undefined;
  /** Whether HAProxy or its files may exist. */
  #isInUse = false;
  /** Whether an attempt to serve routes has finished. Until then, it is unknown whether this node can serve routes. */
  #isKnown = false;
  #failure: RouteProblem | undefined;
  #drained: Promise<unknown> | undefined;
  /** The result of `isImpaired` at the last change of HAProxy. */
  #wasImpaired = false;
  /** The addresses of removed services' tasks. They are no endpoints any more, but may be finishing requests, as after a rename. */
  #leaving: readonly string[] = [];

  constructor(options: RouteServerOptions) {
    this.#options = options;
    this.#file = new ServedFile(options);
    this.#probes = new TaskProbes(options.clock, () => void this.#sync());
    const isAccepted = (server: string) => this.#probes.isAccepted(server);
    this.#haproxy = new HaproxySync({ ...options, folder: haproxyFolder(options.runDir), isAccepted });
    this.#steps = new StepQueue(options.clock);
    this.stream = new RoutesWatch(this, options);
  }

  /** Continues with the state that the previous process saved. */
  async restore(desired: DesiredDataPlane): Promise<void> {
    this.#isInUse = this.#file.exists() || existsSync(haproxyFolder(this.#options.runDir));
    if (this.#isInUse) this.#served = await this.#file.read();
    this.#routes = withDesired(this.#routes, desired);
    this.#haproxy.requests.remember(this.#routes);
    this.stream.setWanted(this.#hasRoutes);
    if (this.#isInUse) void this.#sync();
  }

  /** To be called with each state of the data plane that a manager sends. */
  follow(desired: DesiredDataPlane): void {
    const before = this.#routes;
    this.#routes = { ...withDesired(before, desired), isCurrent: true };
    if (before.table !== this.#routes.table) this.#haproxy.requests.remember(this.#routes);
    this.stream.setWanted(this.#hasRoutes);
    if (!this.#hasRoutes) this.#served = undefined;
    if (!this.#isInUse || (before.isCurrent && before.table === this.#routes.table)) return;
    const ids = new Set(this.#routes.services.map(({ id }) => id));
    this.#leaving = [...this.#leaving, ...taskAddressesOf(before.services.filter(({ id }) => !ids.has(id)))];
    const synced = this.#sync();
    // The data plane doesn't wait for an HAProxy that is known to be broken or is shutting down.
    if (this.#isUnwanted || (this.#failure && !this.#haproxy.isServing)) return;
    const read = () => this.#steps.add(() => this.#readSessions());
    const finished = synced.then(() => this.#haproxy.awaitRequestsInProgress(read)).catch(() => {});
    const drained = Promise.all([
      this.#drained,
      within(this.#options.clock, longestConfirmationMs, finished),
    ]).then(() => {
      if (this.#drained === drained) this.#drained = undefined;
    });
    this.#drained = drained;
  }

  /** Resolves when the currently draining tasks get no more requests. Returns undefined when there is nothing to wait for. */
  drained(): Promise<unknown> | undefined {
    return this.#drained;
  }

  /** Ends the requests and websockets of the lost or stopping tasks at `addresses`. */
  endSessions(addresses: readonly string[]): void {
    if (!this.#haproxy.isServing) return;
    // The next check reports an HAProxy that doesn't respond.
    void this.#steps.add(() => this.#haproxy.endSessions(new Set(addresses)).catch(() => {}));
  }

  connect(send: ((report: RoutesReport) => void) | undefined): void {
    this.#connection = send && { send, receivedRevision: '', appliedRevision: '', lastReport: '' };
    this.#report();
  }

  receive(update: RoutesUpdate): void {
    this.#served = withRoutesUpdate(this.#served, update);
    if (this.#connection) this.#connection.receivedRevision = update.revision ?? '';
    this.#isInUse = true;
    void this.#sync();
  }

  /** Saves the state file again, encrypted with the node's new key. */
  onNewIdentity(): void {
    if (this.#file.hasState) void this.#steps.add(() => this.#save());
  }

  async figures(): Promise<RouteFigures[]> {
    if (!this.#haproxy.isServing) return [];
    return figuresOf(this.#routes.table.backends, await this.#haproxy.counters().catch(() => ({})));
  }

  /** Whether there are routes that this node doesn't answer. */
  get lacksRoutes(): boolean {
    return this.#hasRoutes && !this.#haproxy.isServing;
  }

  readLog(query: NodeRouteLogQuery): Promise<NodeRouteLog> {
    return this.#haproxy.requests.read(query);
  }

  /** Stops managing HAProxy, but leaves it running. */
  async stop(): Promise<void> {
    await this.#steps.stop();
    await this.#haproxy.requests.release();
    this.#probe();
    await this.#save();
  }

  /** Stops HAProxy and deletes the keys. Resolves with messages about anything that could not be removed. */
  async leave(): Promise<string[]> {
    this.#served = undefined;
    await this.stop();
    try {
      if (this.#isInUse) await this.#end(leaveGraceMs, () => false);
      return [];
    } catch (error) {
      return [`HAProxy or its files could not be removed: ${messageOf(error)}`];
    }
  }

  get #hasRoutes(): boolean {
    return this.#routes.services.length > 0;
  }

  get #isUnwanted(): boolean {
    return (this.#routes.isCurrent && !this.#hasRoutes) || this.#served?.serves === false;
  }

  /** Changes that arrive while HAProxy is being changed are applied together afterwards. */
  #sync(): Promise<void> {
    return this.#steps.addOnce(() => this.#run(() => this.#apply()));
  }

  /** Runs a step, reports its result, and sets the timer for the next check or attempt. */
  async #run(step: () => Promise<void>): Promise<void> {
    const steps = this.#steps;
    if (steps.isStopped) return;
    steps.cancelTimer();
    this.#probe();
    await step().catch((error: unknown) => this.#onFailure(error));
    await this.#boundMemory().catch((error: unknown) => this.#onFailure(error));
    this.#report();
    this.#probe();
    const { repairs } = this.#options;
    if (this.#failure && repairs?.isAllowed && (await this.#haproxy.killIfHung())) repairs.record('haproxy');
    if (steps.isStopped || !this.#isInUse) return;
    steps.setTimer(this.#failure ? retryMs : checkMs, () => {
      void (this.#failure ? this.#sync() : steps.add(() => this.#run(() => this.#check())));
    });
  }

  /** This follows every step, because changes or failures may keep the checks from running. */
  async #boundMemory(): Promise<void> {
    if (await this.#haproxy.boundMemory(this.#routes.table.backends)) void this.#sync();
  }

  /** The next step reports the result of the probes. */
  #probe(): void {
    const isActive = this.#haproxy.isServing && !this.#steps.isStopped;
    this.#probes.follow(isActive ? this.#routes.table.backends : []);
  }

  async #apply(): Promise<void> {
    const [served, connection] = [this.#served, this.#connection];
    const revision = connection?.receivedRevision ?? '';
    this.#wasImpaired = this.#options.isImpaired?.() ?? false;
    if (this.#isUnwanted) {
      await this.#end(graceMs, () => this.#steps.isStopped || this.#served?.serves === true);
    } else if (this.#routes.isCurrent || (this.#hasRoutes && (await this.#haproxy.look()) === undefined)) {
      try {
        await this.#haproxy.apply(this.#routes.table.backends, served, this.#routes.desired.services);
      } finally {
        await this.#save();
        await this.#readSessions();
      }
      this.#isKnown ||= served !== undefined;
      this.#haproxy.scheduleCleanUp();
    } else {
      this.#failure = undefined;
      return;
    }
    this.#failure = undefined;
    if (connection) connection.appliedRevision = revision;
  }

  async #check(): Promise<void> {
    const { isImpaired, onStalled, clock } = this.#options;
    if ((await this.#haproxy.hasChanged()) || this.#wasImpaired !== (isImpaired?.() ?? false))
      return this.#apply();
    for (const { backend, server } of await this.#haproxy.stalled.find(this.#routes.table.backends))
      onStalled?.(server, () => answersRequest(server, backend.definition, clock));
    await this.#save();
    await this.#haproxy.requests.releaseFinished();
    if (this.sessions.connected_addresses.length > 0) await this.#readSessions();
    await this.#haproxy.cleanUpIfDue(this.#routes.services, this.#leaving);
  }

  async #readSessions(): Promise<void> {
    const [{ sessions }, { table }] = [this.#haproxy, this.#routes];
    await sessions.read(table.backends);
    this.#setSessions(sessions.busy, sessions.connected);
    if (table === this.#routes.table)
      this.#leaving = this.#leaving.filter((address) => this.sessions.connected_addresses.includes(address));
  }

  #setSessions(busy: readonly string[], connected: readonly string[]): void {
    const addressesOf = (servers: readonly string[]) => [...new Set(servers.map(addressOfServer))];
    const before = JSON.stringify(this.sessions);
    this.sessions = { busy_addresses: addressesOf(busy), connected_addresses: addressesOf(connected) };
    if (JSON.stringify(this.sessions) !== before) this.#options.onSessions?.();
  }

  async #end(waitMs: number, isUrgent: () => boolean): Promise<void> {
    const { clock } = this.#options;
    const untilMs = clock.monotonicMs() + waitMs;
    this.#isKnown = false;
    this.#setSessions([], []);
    await this.#file.remove();
    await this.#haproxy.end(() => !isUrgent() && clock.monotonicMs() < untilMs);
    this.#isInUse = this.#served?.serves === true;
  }

  #save(): Promise<void> {
    return this.#file.save(this.#served);
  }

  #onFailure(error: unknown): void {
    const failure =
      error instanceof CannotServe
        ? error.problem
        : { message: `HAProxy can't be set up: ${messageOf(error)}` };
    if (failure.message !== this.#failure?.message)
      this.#options.log.warn(
        { reason: failure.message, remedy: failure.remedy },
        "routes can't be served; trying again",
      );
    this.#failure = failure;
    this.#isKnown = true;
  }

  #report(): void {
    const [connection, served] = [this.#connection, this.#served];
    if (connection === undefined) return;
    const report = {
      revision: connection.appliedRevision,
      is_known: this.#isKnown,
      is_serving: this.#haproxy.isServing,
      problems: [
        ...[this.#failure, this.#file.problem].filter((problem) => problem !== undefined),
        ...this.#routes.table.problems,
        ...(served
          ? [...served.certificates.flatMap(({ problems }) => problems), ...this.#haproxy.refusals(served)]
          : []),
        ...this.#probes.problems(this.#routes.table.backends),
      ],
      closed_addresses: this.#probes.closedAddresses(this.#routes.table.backends),
    };
    const text = JSON.stringify(report);
    if (text !== connection.lastReport) connection.send(report);
    connection.lastReport = text;
  }
}
