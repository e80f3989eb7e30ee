/**
 * Brings HAProxy to the desired state. In: backends, certificates and challenges. Out: HAProxy is started, updated through its socket, or reloaded.
 * HAProxy's state is read each time, so a restarted shoald can continue where the previous process stopped.
 */

import { existsSync } from 'node:fs';
import { join } from 'node:path';
import { replaceFile } from '../../proto/runtime/durable-file.ts';
import { readRebuildableJsonFile, writeJsonFile } from '../../proto/runtime/json-file.ts';
import { ReplacedCode } from '../../proto/runtime/replaced-code.ts';
import { type ClockAndLog, delay } from '../../proto/runtime/runtime.ts';
import type { DesiredService } from '../network/desired-state.ts';
import {
  type ActualServers,
  certificateCommands,
  inBatches,
  mapCommands,
  parseServers,
  serverCommands,
  shutdownCommand,
} from './haproxy-commands.ts';
import { backendAtError, configFiles, fingerprintOf, type ProxyPlan, planProxy } from './haproxy-config.ts';
import { files, type HostSettings, liveMaps } from './haproxy-files.ts';
import { HaproxyProcess, type Worker } from './haproxy-process.ts';
import {
  CannotServe,
  checkPorts,
  examineHost,
  findProgram,
  type HaproxyOptions,
  programOnPort,
} from './host-checks.ts';
import { loadCosts, withinCost } from './load-cost.ts';
import { MemoryWatch } from './memory-watch.ts';
import { OpenSessions } from './open-sessions.ts';
import { RecentRequests } from './recent-requests.ts';
import { addCounters, type Counters, parseCounters } from './route-counters.ts';
import {
  addressOfServer,
  type Backend,
  type RouteProblem,
  refusalProblems,
  taskAddressesOf,
  withServers,
} from './route-table.ts';
import { certificateProblem, type ServedState } from './served-state.ts';
import { StalledServers } from './stalled-servers.ts';

/** How long the confirmation of a drain waits for requests in progress. After that, the leader waits for `sessions`. */
const inFlightMs = 2_000;
const inFlightPollMs = 50;
const cleanUpMs = 10_000;
/** A task that waits for its node keeps its connections through this many clean-ups, which is as long as HAProxy's keepalive takes to give up. */
const cleanUpsWithSessions = 4;

export interface HaproxySyncOptions extends ClockAndLog {
  readonly haproxy: HaproxyOptions;
  /** A directory in memory that only HAProxy uses. */
  readonly folder: string;
  /** Whether a task has accepted a connection at this ADDRESS:PORT. */
  readonly isAccepted: (server: string) => boolean;
  /** Whether the health path must tell load balancers to use other nodes. */
  readonly isImpaired?: (() => boolean) | undefined;
}

export class HaproxySync {
  readonly requests: RecentRequests;
  readonly sessions: OpenSessions;
  readonly stalled: StalledServers;
  readonly #options: HaproxySyncOptions;
  readonly #process: HaproxyProcess;
  readonly #memory: MemoryWatch;
  readonly #replacedCode: ReplacedCode;
  #host: (HostSettings & { readonly program: string }) | undefined;
  /** The worker that was last seen. Undefined while no worker is running or responding. */
  #worker: Worker | undefined;
  /** The name of a certificate or backend → why HAProxy can't load it. */
  readonly #refused = new Map<string, string>();
  #refusedRoutes: RouteProblem[] = [];
  /** Servers that were disabled since the last call of `awaitRequestsInProgress`. */
  #disabled: string[] = [];
  /** Disabled server → how many calls of `deleteUnusedServers` before the last one found it disabled. */
  #unused: ReadonlyMap<string, number> = new Map();
  #cleanUpAtMs: number | undefined;
  /** Reloads keep the listening sockets, and so their limit. An HAProxy that was already running may lack it. */
  #hasLimitedUnsentData = false;
  /** The counters at the start of the reload that is in progress. */
  #frozenCounters: Counters | undefined;

  constructor(options: HaproxySyncOptions) {
    this.#options = options;
    this.#process = new HaproxyProcess(options.folder, options.clock);
    this.requests = new RecentRequests(this.#process, options);
    this.sessions = new OpenSessions(this.#process);
    this.stalled = new StalledServers(this.#process, options.clock);
    this.#memory = new MemoryWatch(this.#process, options.clock);
    this.#replacedCode = new ReplacedCode(options.clock);
  }

  get isServing(): boolean {
    return this.#worker !== undefined;
  }

  /** Whether no worker runs, or the worker, the installed program or one of its libraries has changed since the last check. */
  async hasChanged(): Promise<boolean> {
    const before = this.#worker?.pid;
    const worker = await this.look();
    if (!worker || worker.pid !== before) return true;
    const stamp = (await findProgram(this.#options.haproxy))?.stamp;
    if (this.#host === undefined || stamp === undefined) return false;
    return stamp !== this.#host.programStamp || this.#replacedCode.isIn(worker.pid);
  }

  /** Adapts HAProxy's limits to the memory in use. Resolves with whether HAProxy's settings must be applied again. */
  async boundMemory(backends: readonly Backend[]): Promise<boolean> {
    if (this.#host === undefined || this.#worker === undefined) return false;
    await this.#memory.adjust(this.#worker.pid, this.#host, backends);
    if (this.#host.hasDistantTasks || !this.#memory.seesDistantTask) return false;
    await replaceFile(this.#distantTasksFile, '', { flush: false });
    return true;
  }

  async look(): Promise<Worker | undefined> {
    try {
      this.#worker = await this.#process.worker();
      if (this.#worker) await this.requests.follow(this.#worker.pid);
      return this.#worker;
    } catch (error) {
      this.#worker = undefined;
      throw error;
    }
  }

  /** Applies the desired state. Without `served`, it only updates the servers of a running HAProxy. Throws CannotServe. */
  async apply(
    all: readonly Backend[],
    served: ServedState | undefined,
    services: readonly DesiredService[],
  ): Promise<void> {
    const worker = await this.look();
    const actual = parseServers(worker ? await this.#process.ask('show servers state') : '');
    const inUse = new Set([...actual].flatMap(([id, { isEnabled }]) => (isEnabled ? id.split('/')[1]! : [])));
    // A new task gets requests once it listens. Until then they go to other tasks, or wait.
    const backends = worker
      ? withServers(
          withinCost(all, served, loadCosts.reload),
          (server) => inUse.has(server) || this.#options.isAccepted(server),
        )
      : withinCost(all, served, loadCosts.start);
    // Servers are changed first, so that tasks are drained even if the later steps are slow or fail.
    const hasServers = worker !== undefined && (await this.#changeServers(backends, actual));
    if (served === undefined) return;
    const plan = this.#plan(backends, served);
    if (worker) this.#refusedRoutes = refusalProblems(plan.backends);
    const hasRest = worker !== undefined && (await this.#changeRest(plan));
    const host = await this.#examineHost();
    const isCurrent = hasServers && hasRest && worker.fingerprint === fingerprintOf(plan, host);
    if (isCurrent && !(await this.#replacedCode.isIn(worker.pid))) return;
    if (worker === undefined)
      await checkPorts(host, services, (port) => programOnPort(port, this.#options.clock));
    try {
      await this.#writeChecked(backends, served, host);
      if (worker === undefined) await this.#start(host.program);
      else await this.#reload(worker, host);
    } finally {
      await this.#process.removeTransientFiles();
    }
    if (worker === undefined || !this.#hasLimitedUnsentData) await this.#limitUnsentData();
    const { backends: loaded } = this.#plan(backends, served);
    const isPartial = !worker && this.isServing && loaded.some(({ refusal }) => refusal);
    if (isPartial) await this.apply(all, served, services);
    else this.#refusedRoutes = refusalProblems(loaded);
  }

  #plan(backends: readonly Backend[], served: ServedState): ProxyPlan {
    return planProxy(backends, served, this.#refused, this.#options.isImpaired?.());
  }

  killIfHung(): Promise<boolean> {
    return this.#process.killIfHung();
  }

  /** Returns a problem for each certificate in `served` and each route that HAProxy can't load, and for visitors that it refuses. */
  refusals(served: ServedState): RouteProblem[] {
    const ofCertificates = served.certificates
      .flatMap(({ entries }) => entries)
      .flatMap(({ name, hosts }) => {
        const reason = this.#refused.get(name);
        return reason === undefined ? [] : hosts.map((host) => certificateProblem(host, reason));
      });
    return [...ofCertificates, ...this.#refusedRoutes, ...this.#memory.problems];
  }

  /** Resolves when the servers that were just disabled have no request in progress, or after a short time. */
  async awaitRequestsInProgress(readSessions: () => Promise<void>): Promise<void> {
    const { clock } = this.#options;
    const disabled = new Set(this.#disabled.splice(0));
    const untilMs = clock.monotonicMs() + inFlightMs;
    while (this.sessions.busy.some((id) => disabled.has(id)) && clock.monotonicMs() < untilMs) {
      await delay(clock, inFlightPollMs);
      await readSessions();
    }
  }

  /** Schedules the removal of disabled servers. To be called after each change. */
  scheduleCleanUp(): void {
    this.#cleanUpAtMs ??= this.#options.clock.monotonicMs() + cleanUpMs;
  }

  async cleanUpIfDue(services: readonly DesiredService[], leaving: Iterable<string>): Promise<void> {
    const nowMs = this.#options.clock.monotonicMs();
    if (nowMs < (this.#cleanUpAtMs ?? Infinity)) return;
    const hasMore = await this.deleteUnusedServers(new Set([...taskAddressesOf(services), ...leaving]));
    this.#cleanUpAtMs = hasMore ? nowMs + cleanUpMs : undefined;
  }

  /**
   * Deletes the servers that were already disabled at the last call, because no request can be about to use them. HAProxy can't delete a server that has
   * connections, so this eventually closes those to tasks that are no longer endpoints. Otherwise a request to a task that waits for its node would hang
   * for 15 minutes. Resolves with whether any disabled servers may be left.
   */
  async deleteUnusedServers(taskAddresses: ReadonlySet<string>): Promise<boolean> {
    const servers = parseServers(await this.#process.ask('show servers state'));
    const disabled = [...servers].flatMap(([id, { isEnabled }]) => (isEnabled ? [] : id));
    this.#unused = new Map(disabled.map((id) => [id, (this.#unused.get(id) ?? -1) + 1]));
    const deletions = [...this.#unused].flatMap(([id, cleanUps]) => {
      const isOverdue = cleanUps >= cleanUpsWithSessions && !taskAddresses.has(addressOfServer(id));
      return [...(isOverdue ? [shutdownCommand(id)] : []), ...(cleanUps > 0 ? [`del server ${id}`] : [])];
    });
    await this.#send(deletions);
    return this.#unused.size > 0;
  }

  /** Closes all workers' connections to `addresses`, and their clients' connections. */
  async endSessions(addresses: ReadonlySet<string>): Promise<void> {
    const servers = [...parseServers(await this.#process.ask('show servers state')).keys()];
    await this.#send(servers.filter((id) => addresses.has(addressOfServer(id))).map(shutdownCommand));
    await this.sessions.endInReplacedWorkers(addresses);
  }

  async #send(commands: readonly string[]): Promise<void> {
    for (const { text } of inBatches(commands.map((text) => ({ text })))) await this.#process.ask(text);
  }

  /** Returns the counters since HAProxy started. Each new worker counts from zero, so a file keeps earlier workers' totals. */
  async counters(): Promise<Counters> {
    if (this.#frozenCounters !== undefined) return this.#frozenCounters;
    const earlier = await readRebuildableJsonFile<Counters>(
      this.#countersFile,
      this.#options.log,
      'the request counters of routes restart from zero',
    );
    const now = parseCounters(
      await this.#process.ask('show stat -1 2 -1'),
      await this.#process.ask('show table latency'),
    );
    return this.#frozenCounters ?? addCounters(earlier ?? {}, now);
  }

  async end(mayWait: () => boolean): Promise<void> {
    if (this.#worker !== undefined) this.#options.log.info({}, 'stopping HAProxy');
    this.#worker = undefined;
    this.#refused.clear();
    await this.requests.release();
    await this.#process.end(mayWait);
  }

  get #countersFile(): string {
    return join(this.#options.folder, 'counters.json');
  }

  get #distantTasksFile(): string {
    return join(this.#options.folder, files.distantTasks);
  }

  async #examineHost() {
    const { haproxy, folder, clock } = this.#options;
    const program = await findProgram(haproxy);
    const known = this.#host?.programStamp === program?.stamp ? this.#host : undefined;
    const host = known ?? (await examineHost(haproxy, program, folder, clock));
    if (known === undefined) this.#refused.clear();
    const hasDistantTasks = existsSync(this.#distantTasksFile);
    this.#host = { ...host, hasDistantTasks, program: program?.path ?? '' };
    return this.#host;
  }

  /** Returns false when the change needs a reload. */
  async #changeServers(backends: readonly Backend[], actual: ActualServers): Promise<boolean> {
    const present = new Set((await this.#process.ask('show backend')).split('\n'));
    const { commands, disabled } = serverCommands(
      actual,
      backends.filter(({ name }) => present.has(name)),
    );
    this.#disabled = [...this.#disabled, ...disabled];
    return this.#process.run(inBatches(commands));
  }

  /**
   * Updates certificates and maps, and returns false when the change needs a reload. A host is redirected to HTTPS only while it
   * has a certificate.
   */
  async #changeRest({ certificates, maps }: ProxyPlan): Promise<boolean> {
    const { folder } = this.#options;
    const listing = await this.#process.ask(`show ssl crt-list ${folder}/${files.certificates}`);
    const { additions, removals } = certificateCommands(folder, listing, certificates);
    const commands = [...additions];
    for (const name of liveMaps) {
      const path = `${folder}/${name}`;
      commands.push(...mapCommands(path, await this.#process.ask(`show map ${path}`), maps[name]));
    }
    return this.#process.run([...commands, ...removals]);
  }

  /** Writes and validates the configuration, leaving out each certificate and route that HAProxy names in an error. */
  async #writeChecked(
    backends: readonly Backend[],
    served: ServedState,
    host: HostSettings & { program: string },
  ) {
    for (;;) {
      const plan = this.#plan(backends, served);
      const contents = configFiles(plan, host);
      const errors = await this.#process.check(host.program, contents);
      if (errors === undefined) return;
      const backend = backendAtError(contents.get(`${host.folder}/${files.config}`)!, errors);
      const bad = [
        ...plan.certificates.filter(({ name }) => errors.includes(name)),
        ...plan.backends.filter(({ name, refusal }) => name === backend && !refusal),
      ];
      const reason = errors
        .split('\n')[0]!
        .replace(/^.* : /, '')
        .replaceAll(`${host.folder}/`, '');
      if (bad.length === 0)
        throw new CannotServe(
          `HAProxy rejects its configuration: ${reason}`,
          "install the distribution's HAProxy: apt-get install haproxy",
        );
      for (const { name } of bad)
        this.#refused.set(name, `HAProxy rejects it: ${reason.replace(/ ?'?keys\/\w+\.pem'?|\.$/g, '')}`);
    }
  }

  async #start(program: string): Promise<void> {
    await writeJsonFile(this.#countersFile, {}, { flush: false });
    await this.#process.start(program);
    this.#options.log.info({ pid: (await this.look())?.pid }, 'started HAProxy');
  }

  async #limitUnsentData(): Promise<void> {
    if (this.#worker === undefined) return;
    const reason = await this.#process.limitUnsentData(this.#worker);
    this.#hasLimitedUnsentData = true;
    if (reason !== undefined)
      this.#options.log.warn({ reason }, "the kernel's buffers for slow visitors can't be limited");
  }

  async #reload(worker: Worker, { boundBytes }: HostSettings): Promise<void> {
    this.#frozenCounters = await this.counters();
    try {
      await this.requests.pauseDuring(() => this.#process.reload(worker, boundBytes));
      this.#replacedCode.markHandled();
      await writeJsonFile(this.#countersFile, this.#frozenCounters, { flush: false });
    } finally {
      this.#frozenCounters = undefined;
    }
    this.#options.log.debug({ pid: (await this.look())?.pid }, 'reloaded HAProxy');
  }
}
