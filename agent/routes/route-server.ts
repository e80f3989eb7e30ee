/**
 * Serves routes on this node with HAProxy. In: the data plane's desired state, and updates of shoal.v1.Routes/Watch.
 * Out: HAProxy running while there are routes and this node is to serve them, and reports about that. This file decides
 * when to act; haproxy-sync.ts does it. Without routes it has no timer, stream or process.
 */

import { existsSync } from 'node:fs';
import { join } from 'node:path';
import type { RoutesReport } from '../../proto/generated/shoal/v1/RoutesReport.ts';
import type { RoutesUpdate } from '../../proto/generated/shoal/v1/RoutesUpdate.ts';
import type { RouteFigures } from '../../proto/routes/figures.ts';
import { messageOf } from '../../proto/runtime/errors.ts';
import { type Clock, type Log, type Random, type Timer, within } from '../../proto/runtime/runtime.ts';
import { type DesiredDataPlane, type DesiredService, emptyDataPlane } from '../network/desired-state.ts';
import { haproxyFolder } from './haproxy-process.ts';
import { HaproxySync } from './haproxy-sync.ts';
import { CannotServe, type HaproxyOptions } from './host-checks.ts';
import { figuresOf } from './route-counters.ts';
import {
  type RouteProblem,
  type RouteTable,
  routedServices,
  routeTableOf,
  taskAddressesOf,
} from './route-table.ts';
import { RoutesWatch } from './routes-watch.ts';
import { readServedFile, removeServedFile, writeServedFile } from './served-file.ts';
import { type ServedState, withRoutesUpdate } from './served-state.ts';
import { TaskProbes } from './task-probes.ts';

/** How often a running HAProxy is checked. */
const checkMs = 1_000;
const retryMs = 2_000;
const cleanUpMs = 10_000;
/** The leader waits no longer for a drain. */
const longestConfirmationMs = 15_000;
/** How long requests may take to finish when HAProxy is no longer needed. */
const graceMs = 10_000;
const leaveGraceMs = 2_000;

export interface RouteServerOptions {
  readonly haproxy: HaproxyOptions;
  readonly dataDir: string;
  readonly runDir: string;
  /** The node's private key (PEM). */
  readonly nodeKey: () => string;
  readonly clock: Clock;
  readonly random: Random;
  readonly log: Log;
}

export class RouteServer {
  readonly stream: RoutesWatch;
  readonly #options: RouteServerOptions;
  readonly #haproxy: HaproxySync;
  readonly #probes: TaskProbes;
  readonly #file: string;
  readonly #folder: string;
  #desired = emptyDataPlane;
  #routed: readonly DesiredService[] = [];
  #table: RouteTable = { backends: [], problems: [] };
  /** Whether `#desired` is from a manager. The saved state may be older than what a running HAProxy has. */
  #isCurrent = false;
  /** Undefined until the managers or the file have told. */
  #served: ServedState | undefined;
  #saved: { readonly state: ServedState; readonly key: string } | undefined;
  /** Whether HAProxy or its files may exist. */
  #isInUse = false;
  #isStopped = false;
  #send: ((report: RoutesReport) => void) | undefined;
  /** Of the open stream. */
  #revision = { received: '', applied: '' };
  #lastReport = '';
  #isKnown = false;
  #failure: RouteProblem | undefined;
  #saveFailure: RouteProblem | undefined;
  /** All work on HAProxy, one step at a time. */
  #work: Promise<void> = Promise.resolve();
  #queuedSync: Promise<void> | undefined;
  #drained: Promise<unknown> | undefined;
  #timer: Timer | undefined;
  #cleanUpAtMs: number | undefined;
  #probeAtMs = 0;

  constructor(options: RouteServerOptions) {
    this.#options = options;
    this.#file = join(options.dataDir, 'agent', 'routes.json');
    this.#folder = haproxyFolder(options.runDir);
    this.#haproxy = new HaproxySync({ ...options, folder: this.#folder });
    this.#probes = new TaskProbes(options.clock);
    this.stream = new RoutesWatch(this, options);
  }

  /** Continues with the state that the previous process saved. */
  async restore(desired: DesiredDataPlane): Promise<void> {
    this.#isInUse = existsSync(this.#file) || existsSync(this.#folder);
    if (this.#isInUse) {
      const key = this.#options.nodeKey();
      this.#served = await readServedFile(this.#file, key, this.#options.log);
      this.#saved = this.#served && { state: this.#served, key };
    }
    this.#setDesired(desired);
    if (this.#isInUse) void this.#sync();
  }

  /** To be called with each state of the data plane that a manager sends. */
  follow(desired: DesiredDataPlane): void {
    const wasCurrent = this.#isCurrent;
    this.#isCurrent = true;
    const hasChanged = this.#setDesired(desired);
    if (this.#routed.length === 0) this.#served = undefined;
    if (!this.#isInUse || (wasCurrent && !hasChanged)) return;
    const synced = this.#sync();
    // The data plane doesn't wait for an HAProxy that is known to be broken, or is ending.
    if (this.#isUnwanted || (this.#failure && !this.#haproxy.isServing)) return;
    const finished = synced.then(() => this.#haproxy.awaitRequestsInProgress()).catch(() => {});
    const drained = Promise.all([
      this.#drained,
      within(this.#options.clock, longestConfirmationMs, finished),
    ]).then(() => {
      if (this.#drained === drained) this.#drained = undefined;
    });
    this.#drained = drained;
  }

  /** Resolves when the tasks that are draining by now get no more requests; undefined when that is so already. */
  drained(): Promise<unknown> | undefined {
    return this.#drained;
  }

  connect(send: ((report: RoutesReport) => void) | undefined): void {
    this.#send = send;
    this.#revision = { received: '', applied: '' };
    this.#lastReport = '';
    this.#report();
  }

  receive(update: RoutesUpdate): void {
    this.#served = withRoutesUpdate(this.#served, update);
    this.#revision.received = update.revision ?? '';
    this.#isInUse = true;
    void this.#sync();
  }

  /** The file has to be encrypted under the node's new key. */
  onNewIdentity(): void {
    if (this.#saved !== undefined) this.#work = this.#work.then(() => this.#save());
  }

  async figures(): Promise<RouteFigures[]> {
    if (!this.#haproxy.isServing) return [];
    return figuresOf(this.#table.backends, await this.#haproxy.counters().catch(() => ({})));
  }

  /** HAProxy keeps running. */
  async stop(): Promise<void> {
    this.#isStopped = true;
    this.#timer?.cancel();
    await this.#work;
    await this.#save();
  }

  /** Stops HAProxy and deletes the keys. Resolves with what could not be removed, in words. */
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

  /** Whether routes or their tasks may have changed. */
  #setDesired(desired: DesiredDataPlane): boolean {
    const routed = routedServices(desired);
    const isSame =
      routed.length === this.#routed.length &&
      routed.every((service, index) => service === this.#routed[index]) &&
      (routed.length === 0 || desired.networks === this.#desired.networks);
    this.#desired = desired;
    if (isSame) return false;
    this.#routed = routed;
    this.#table = routeTableOf(desired);
    this.stream.setWanted(routed.length > 0);
    return true;
  }

  get #isUnwanted(): boolean {
    return (this.#isCurrent && this.#routed.length === 0) || this.#served?.serves === false;
  }

  /** Changes that arrive while HAProxy is being changed are applied together afterwards. */
  #sync(): Promise<void> {
    this.#queuedSync ??= this.#enqueue(() => {
      this.#queuedSync = undefined;
      return this.#apply();
    });
    return this.#queuedSync;
  }

  #enqueue(step: () => Promise<void>): Promise<void> {
    this.#work = this.#work.then(async () => {
      if (this.#isStopped) return;
      this.#timer?.cancel();
      await step().catch((error: unknown) => this.#onFailure(error));
      this.#report();
      if (this.#isStopped || !this.#isInUse) return;
      if (this.#haproxy.isServing) this.#probeTasks();
      this.#timer = this.#options.clock.after(this.#failure ? retryMs : checkMs, () => {
        void (this.#failure ? this.#sync() : this.#enqueue(() => this.#check()));
      });
    });
    return this.#work;
  }

  async #apply(): Promise<void> {
    const [served, revision] = [this.#served, this.#revision];
    const { received } = revision;
    if (this.#isUnwanted) {
      await this.#end(graceMs, () => this.#isStopped || this.#served?.serves === true);
    } else if (this.#isCurrent || (this.#routed.length > 0 && (await this.#haproxy.look()) === undefined)) {
      try {
        await this.#haproxy.apply(this.#table.backends, served, this.#desired.services);
      } finally {
        await this.#save();
      }
      this.#isKnown ||= served !== undefined;
      this.#cleanUpAtMs ??= this.#options.clock.monotonicMs() + cleanUpMs;
    } else {
      this.#failure = undefined;
      return;
    }
    this.#failure = undefined;
    revision.applied = received;
  }

  async #check(): Promise<void> {
    if (await this.#haproxy.hasChanged()) return this.#apply();
    await this.#save();
    const nowMs = this.#options.clock.monotonicMs();
    if (nowMs < (this.#cleanUpAtMs ?? Infinity)) return;
    const hasMore = await this.#haproxy.deleteUnusedServers(taskAddressesOf(this.#routed));
    this.#cleanUpAtMs = hasMore ? nowMs + cleanUpMs : undefined;
  }

  /** The next step reports the result. */
  #probeTasks(): void {
    const nowMs = this.#options.clock.monotonicMs();
    if (nowMs < this.#probeAtMs) return;
    this.#probeAtMs = nowMs + checkMs / 2;
    void this.#probes.probe(this.#table.backends);
  }

  async #end(waitMs: number, isUrgent: () => boolean): Promise<void> {
    const { clock } = this.#options;
    const untilMs = clock.monotonicMs() + waitMs;
    this.#isKnown = false;
    this.#saved = this.#saveFailure = undefined;
    await removeServedFile(this.#file);
    await this.#haproxy.end(() => !isUrgent() && clock.monotonicMs() < untilMs);
    this.#isInUse = this.#served?.serves === true;
  }

  async #save(): Promise<void> {
    const state = this.#served;
    if (!state?.serves) return;
    try {
      const key = this.#options.nodeKey();
      if (this.#saved?.state === state && this.#saved.key === key) return;
      await writeServedFile(this.#file, state, key, this.#options.random);
      this.#saved = { state, key };
      this.#saveFailure = undefined;
    } catch (error) {
      this.#saveFailure = {
        message: `the certificates can't be saved, so after a reboot routes wait for a manager: ${(error as NodeJS.ErrnoException).code ?? messageOf(error)}`,
        remedy: `free space on the disk of ${this.#file}, or make it writable`,
      };
    }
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
    if (this.#send === undefined) return;
    const served = this.#served;
    const report = {
      revision: this.#revision.applied,
      is_known: this.#isKnown,
      is_serving: this.#haproxy.isServing,
      problems: [
        ...[this.#failure, this.#saveFailure].filter((problem) => problem !== undefined),
        ...this.#table.problems,
        ...(served
          ? [...served.certificates.flatMap(({ problems }) => problems), ...this.#haproxy.refusals(served)]
          : []),
        ...this.#probes.problems(this.#table.backends),
      ],
    };
    const text = JSON.stringify(report);
    if (text !== this.#lastReport) this.#send(report);
    this.#lastReport = text;
  }
}
