/**
 * Keeps one node's data plane (the kernel's network, the engine's bridges and the DNS server) in the state that the managers want. In: updates of
 * shoal.v1.Endpoints/Watch, and engine and kernel events. Out: reports to the managers with the programmed revision and any failures.
 *
 * The kernel is reconciled at start, on each change or event, and every 30 s. The last received state is kept on disk and stays in force while no
 * manager is reachable. This file decides when to reconcile. reconciler.ts reconciles, reconcile-plan.ts plans the steps, and only kernel.ts executes
 * commands.
 */

import type { EndpointsAnswer } from '../../proto/generated/shoal/v1/EndpointsAnswer.ts';
import type { EndpointsQuestion } from '../../proto/generated/shoal/v1/EndpointsQuestion.ts';
import type { EndpointsReport } from '../../proto/generated/shoal/v1/EndpointsReport.ts';
import type { EndpointsUpdate } from '../../proto/generated/shoal/v1/EndpointsUpdate.ts';
import type { LostAddress } from '../../proto/generated/shoal/v1/LostAddress.ts';
import type { DataPlaneMetrics } from '../../proto/networks/data-plane.ts';
import { backoffMs } from '../../proto/runtime/backoff.ts';
import { ShoalError } from '../../proto/runtime/errors.ts';
import { delay, type Timer } from '../../proto/runtime/runtime.ts';
import { restoreEngineChains } from './bridge/iptables-chains.ts';
import type { DataPlaneOptions } from './data-plane-options.ts';
import {
  type DesiredDataPlane,
  emptyDataPlane,
  ingressNetworks,
  portKey,
  type ReadyNetwork,
  withUpdate,
} from './desired-state.ts';
import { type DnsResponder, DnsServer } from './dns/dns-server.ts';
import { HostGuard } from './host/host-guard.ts';
import { KernelMonitor } from './kernel/kernel-monitor.ts';
import { waitForEmptyBacklog } from './kernel/listen-backlog.ts';
import { endConnections } from './lost/end-connections.ts';
import { LostConnections } from './lost/lost-connections.ts';
import { NetworkReadiness, type Problem } from './network-readiness.ts';
import { ContactSignal } from './nftables/contact-signal.ts';
import type { KernelCounters } from './nftables/kernel-counters.ts';
import { RuleSync } from './nftables/rule-sync.ts';
import { PeerAddresses } from './overlay/peer-addresses.ts';
import { WireguardKeyring } from './overlay/wireguard-keys.ts';
import { openFirewall } from './plan-executor.ts';
import { reportedProblems, withDurations } from './problem-report.ts';
import { ProgrammingLatency } from './programming-latency.ts';
import type { PlanOptions } from './reconcile-plan.ts';
import { DataPlaneReconciler, periodMs } from './reconciler.ts';
import { RuleUpdates } from './rule-updates.ts';
import { withoutSilentTasks } from './silent-tasks.ts';
import { StateFile } from './state-file.ts';
import { TaskWatch } from './task-watch.ts';
import { answerQuery } from './trace/diagnostics.ts';
import type { TraceContext } from './trace/task-trace.ts';

/** Changes within this time are reconciled together. */
const gatherMs = 30;
/** The retry delay after a failed reconciliation. It doubles with each failure, because a reconciliation starts ten processes. */
const retryMs = 1_000;
/** How long to wait until all nodes have reported the ports that they can't publish and the managers have sent back the result. */
const portReportsMs = 3_000;

export type SendReport = (report: EndpointsReport) => void;

export class DataPlane {
  readonly #options: DataPlaneOptions;
  readonly #dns: DnsResponder;
  readonly #readiness: NetworkReadiness;
  readonly #rules: RuleSync;
  readonly #updates: RuleUpdates;
  readonly #latency: ProgrammingLatency;
  readonly #keyring: WireguardKeyring | undefined;
  readonly #monitor: KernelMonitor;
  readonly #reconciler: DataPlaneReconciler;
  readonly #stateFile: StateFile;
  readonly #guard: HostGuard;
  readonly #addresses: PeerAddresses;
  readonly #tasks: TaskWatch;
  readonly #lost: LostConnections;
  readonly #contact: ContactSignal;
  /** Resolves when the DNS server uses the newest state, or on a timeout. */
  #dnsUpdated: Promise<void> = Promise.resolve();
  /** The desired state as received from the managers, with the peers' addresses that answer. */
  #received: DesiredDataPlane = emptyDataPlane;
  /** The received state without the networks that would harm the host, and without the tasks that don't answer. */
  #desired: DesiredDataPlane = emptyDataPlane;
  #timer: Timer | undefined;
  #running: Promise<void> | undefined;
  #isRequested = false;
  #isStopped = false;
  /** The number of consecutive failed reconciliations since the last change. */
  #failures = 0;
  #send: SendReport | undefined;
  #problems: readonly Problem[] = [];
  /** Whether this process has completed at least one reconciliation. */
  #hasReconciled = false;

  constructor(options: DataPlaneOptions) {
    this.#options = options;
    this.#stateFile = new StateFile(options);
    this.#guard = new HostGuard(options);
    this.#addresses = new PeerAddresses(options, () => this.#onPeerAddress());
    this.#tasks = new TaskWatch(
      options,
      () => this.withAllTasks,
      () => this.onAvoidedTasks(),
    );
    this.#contact = new ContactSignal(options.clock);
    this.#lost = new LostConnections(options, (lost) => this.#endConnections(lost));
    this.#readiness = new NetworkReadiness(
      options.clock,
      () => this.#desired,
      () => this.#allProblems(),
    );
    const onRepair = () => options.repairs?.record('rules');
    this.#rules = new RuleSync(options.kernel, options.clock, () => this.#planOptions(), onRepair);
    this.#latency = new ProgrammingLatency(options.clock, (tookMs) => options.onProgrammed?.(tookMs));
    this.#updates = new RuleUpdates(options, this.#rules, {
      desired: () => this.#desired,
      dnsUpdated: () => this.#dnsUpdated,
      routesDrained: () => options.routes?.drained(),
      onProgrammed: (revision) => {
        this.#latency.programmed(revision);
        this.#report();
      },
      onFailure: () => {
        this.#readiness.suspend();
        this.#schedule(gatherMs);
      },
    });
    const { kernel, clock, log, encryption } = options;
    this.#dns = options.dns ?? new DnsServer({ clock, log });
    const onChange = () => this.#onKeys();
    this.#keyring = encryption && new WireguardKeyring({ kernel, clock, log, ...encryption, onChange });
    this.#reconciler = new DataPlaneReconciler(options, {
      rules: this.#rules,
      keyring: this.#keyring,
      planOptions: () => this.#planOptions(),
    });
    const onHostRoute = () =>
      this.#guard.onRoute(() => {
        this.#addresses.probeAll();
        this.onEngine();
      });
    const onForeignChange = () => {
      options.selfTests?.onForeignChange();
      this.checkKernel();
    };
    this.#monitor = new KernelMonitor({ kernel, clock, log, onChange: onForeignChange, onHostRoute });
  }

  /** Restores the state that the previous process saved, so that connections keep working. */
  async start(): Promise<void> {
    this.#received = this.#addresses.choose((await this.#stateFile.read()) ?? emptyDataPlane);
    await this.#guard.read();
    this.#desired = this.#accepted();
    this.#updates.programmedState = this.#desired;
    await this.#reconciler.load();
    await this.#options.intruders?.restore(this.#desired);
    await this.#keyring?.start();
    this.#monitor.start();
    this.#tasks.setConnected(this.#send !== undefined);
    this.#dnsUpdated = this.#dns.setState(this.#desired);
    // The previous process's bridges still exist, so DNS can start before anything else. The first reconciliation reports any
    // address that can't be opened yet.
    await Promise.all([this.#dns.listen(this.#desired), openFirewall(this.#options.kernel, this.#desired)]);
    this.#schedule(0);
    await this.#options.routes?.restore(this.#desired);
  }

  /** Stops the data plane, but keeps the kernel's configuration. DNS keeps running if any container is still attached. */
  async stop(): Promise<void> {
    this.#stopReconciling();
    this.#guard.stop();
    this.#lost.follow([]);
    this.#keyring?.stop();
    await this.#running;
    if ((await this.#options.hasContainers?.(this.#desired)) ?? true) this.#dns.stop();
    else await this.#dns.end();
    await this.#rules.stop();
    await this.#stateFile.flush();
    this.#readiness.refuse(new ShoalError('unavailable', 'the agent is stopping'));
  }

  /**
   * Removes all of Shoal's configuration from the kernel and deletes the saved state. Resolves with messages about anything that
   * can't be removed from the host.
   */
  async leave(): Promise<string[]> {
    // The removals below must not trigger a reconciliation.
    this.#stopReconciling();
    await this.#running;
    this.#received = emptyDataPlane;
    this.#desired = emptyDataPlane;
    this.#reconciler.invalidate();
    this.#reconciler.invalidateRules();
    await this.#reconcile();
    await this.stop();
    await this.#stateFile.forget();
    await this.#options.intruders?.forget();
    return this.#reconciler.leave();
  }

  #stopReconciling(): void {
    this.#isStopped = true;
    this.#timer?.cancel();
    for (const part of [this.#updates, this.#monitor, this.#addresses, this.#tasks, this.#contact])
      part.stop();
    this.#options.intruders?.stop();
  }

  /** Sets the function that sends reports, and sends a report immediately. Pass undefined when no manager is connected. */
  connect(send: SendReport | undefined): void {
    this.#send = send;
    this.#tasks.setConnected(send !== undefined);
    this.#contact.setConnected(send !== undefined && !this.#isStopped);
    this.#lost.follow([]);
    this.#report();
  }

  follow(update: EndpointsUpdate): void {
    if (update.has_attachments) this.#options.attachments?.answered(update.attachments ?? []);
    if (update.entry || update.complete) this.#options.entry?.follow(update.entry);
    this.#options.selfTests?.follow(update);
    const [before, accepted] = [this.#received, this.#desired];
    this.#received = this.#addresses.choose(withUpdate(before, update));
    this.#desired = this.#accepted();
    this.#latency.received(this.#desired.revision, update.complete === true);
    const haveNetworksChanged =
      before.networks !== this.#received.networks || accepted.networks !== this.#desired.networks;
    if (haveNetworksChanged || before.reportsOnly !== this.#received.reportsOnly) this.#invalidate();
    // If networks are refused, send the DNS server the whole state, because the update may contain the refused networks.
    const hasRefusals = accepted.networks.length < before.networks.length || this.#guard.refusals.length > 0;
    const avoidsTasks =
      accepted.services !== before.services || this.#desired.services !== this.#received.services;
    this.#apply((haveNetworksChanged && hasRefusals) || avoidsTasks ? undefined : update);
    if (update.lost) this.#lost.follow(update.lost.addresses ?? []);
  }

  /** Ends the routes' requests and streams to tasks that have got their stop signal. */
  endSessions(addresses: readonly string[]): void {
    this.#options.routes?.endSessions(addresses);
  }

  async #endConnections(all: readonly LostAddress[]): Promise<void> {
    const { kernel, engine, routes, log } = this.#options;
    // Clients reconnect at once, so no rule and no name may still lead to the lost tasks.
    await Promise.all([this.#updates.synced, this.#dnsUpdated]);
    // The addresses of a refused network may belong to other machines.
    const networks = this.#desired.networks.filter(({ id }) => all.some((one) => one.network_id === id));
    const lost = all.filter(({ network_id }) => networks.some(({ id }) => id === network_id));
    const addresses = lost.map(({ address = '' }) => address);
    // Both proxies can end their connections without the kernel's help.
    routes?.endSessions(addresses);
    this.#rules.endProxied(lost);
    const sockets = await endConnections(kernel, engine, networks, addresses);
    if (sockets > 0) log.info({ sockets }, 'ended the connections of lost tasks');
  }

  #accepted(): DesiredDataPlane {
    const desired = withoutSilentTasks(this.withAllTasks, this.#tasks.silent);
    return this.#options.selfTests?.avoiding(desired) ?? desired;
  }

  /** The desired state before any task is avoided. */
  get withAllTasks(): DesiredDataPlane {
    return this.#guard.accept(this.#received);
  }

  /** Passes the desired state on to DNS, the rules and routes. `update` is its only difference from the state before. */
  #apply(update?: EndpointsUpdate): void {
    this.#dnsUpdated = this.#dns.setState(this.#desired, update);
    this.#updates.change();
    this.#options.routes?.follow(this.#desired);
    this.#schedule(gatherMs);
  }

  /** To be called when the engine or the host's routes have changed. Checks the bridges and the containers' interfaces. */
  onEngine(): void {
    this.#invalidate();
    this.#schedule(gatherMs);
  }

  /** To be called when a network that was ready is missing from the engine, for example after `docker network prune`. */
  onMissingNetwork(): void {
    this.#readiness.suspend();
    this.onEngine();
  }

  onAvoidedTasks(): void {
    this.#desired = this.#accepted();
    this.#apply();
  }

  #onPeerAddress(): void {
    this.#received = this.#addresses.choose(this.#received);
    this.#desired = this.#accepted();
    this.onEngine();
  }

  /** To be called when another program may have changed the kernel's configuration. */
  checkKernel(): void {
    this.#reconciler.invalidateRules();
    this.#invalidate();
    this.#schedule(0);
  }

  /**
   * Resolves with the engine network that backs a cluster network, once that network is working. Throws 'unavailable' on a
   * timeout. Throws 'failed-precondition' when the network is refused or keeps failing, or when no node can publish a new port of
   * the service `serviceId`. Both errors name the network in their details.
   */
  async network(id: string, serviceId?: string): Promise<ReadyNetwork> {
    await this.#updates.synced;
    const ready = await this.#readiness.wait(id);
    const service = () => this.#desired.services.find((one) => one.id === serviceId);
    const isRefusedHere = () => service()?.ports.some((port) => this.#rules.refusedPorts.has(portKey(port)));
    if (!this.ingressNetworkIds.includes(id) || !isRefusedHere()) return ready;
    await delay(this.#options.clock, portReportsMs);
    const failure = isRefusedHere() && service()?.portFailure;
    if (failure) throw new ShoalError('failed-precondition', failure, { details: { network: id } });
    return ready;
  }

  waitForEmptyBacklog(pid: number): Promise<void> {
    return waitForEmptyBacklog(this.#options.kernel, this.#options.clock, pid);
  }

  /** To be called when the DNS process has exited. */
  onNamesLost(): void {
    this.#failures = 0;
    this.#schedule(gatherMs);
  }

  get ingressNetworkIds(): string[] {
    return ingressNetworks(this.#desired).map(({ id }) => id);
  }

  /** Returns the metrics that are available without reading the kernel. */
  figures(): DataPlaneMetrics {
    const { networks = [], services = [] } = this.#rules.programmed ?? {};
    const serving = services.flatMap(({ endpoints }) => endpoints.filter(({ isDraining }) => !isDraining));
    return {
      networks: networks.length,
      services: services.length,
      endpoints: serving.length,
      problems: this.#problemsToReport().length + this.#rules.refusedPorts.size,
      revision: Number(this.#updates.revision || 0),
      lagMs: this.#latency.lagMs(),
    };
  }

  /** The counters of the kernel and of the proxy. */
  kernelFigures(): Promise<KernelCounters> {
    return this.#rules.figures();
  }

  async look(): Promise<TraceContext> {
    const actual = await this.#reconciler.look(this.#desired);
    const desired = this.#rules.allowed(this.#desired);
    return { desired, actual, options: this.#planOptions(), proxied: this.#rules.proxied };
  }

  /** Answers a manager's diagnostic query with a report. */
  async answer(question: EndpointsQuestion): Promise<void> {
    this.#report(await answerQuery(question, () => this.look(), this.#options.kernel));
  }

  #invalidate(): void {
    this.#reconciler.invalidate();
    this.#failures = 0;
  }

  #schedule(waitMs: number): void {
    if (this.#isStopped) return;
    if (this.#running !== undefined) {
      this.#isRequested = true;
      return;
    }
    this.#timer?.cancel();
    this.#timer = this.#options.clock.after(waitMs, () => {
      this.#running = this.#reconcile().then((isDone) => {
        this.#running = undefined;
        if (this.#isStopped) return;
        const isRequested = this.#isRequested;
        this.#isRequested = false;
        this.#failures = isDone || isRequested ? 0 : this.#failures + 1;
        const retry = backoffMs(this.#failures - 1, retryMs, periodMs);
        this.#schedule(isRequested ? gatherMs : isDone ? periodMs : retry);
      });
    });
  }

  /** Reconciles once. Returns false when something failed, in which case a retry follows soon. */
  async #reconcile(): Promise<boolean> {
    const ofBridges = this.#reconciler.isStale ? await this.#checkHost() : [];
    const [received, desired] = [this.#received, this.#desired];
    // The DNS process starts while the engine creates the node's first network.
    if (desired.networks.length > 0) this.#dns.prepare?.();
    this.#readiness.keepOnly(desired);
    this.#options.intruders?.follow(desired);
    const problems = await this.#reconciler.run({
      desired,
      syncRules: async (readsKernel) => {
        await this.#updates.confirm(await this.#rules.sync(() => this.#desired, readsKernel));
      },
      isLast: this.#isStopped,
    });
    problems.push(...ofBridges, ...(await this.#dns.listen(desired)).map((message) => ({ message })));
    this.#stateFile.keep(received);
    if (this.#stateFile.problem !== undefined) problems.push({ message: this.#stateFile.problem });
    this.#settle(desired, problems);
    return problems.length === 0;
  }

  /** Checks the networks against the host's current addresses and routes, before any bridge is created. */
  async #checkHost(): Promise<Problem[]> {
    await this.#guard.read();
    const before = this.#desired;
    this.#desired = this.#accepted();
    if (before.networks !== this.#desired.networks) this.#dnsUpdated = this.#dns.setState(this.#desired);
    return this.#guard.updateBridges();
  }

  restoreEngineChains(message: string): Promise<boolean> {
    return restoreEngineChains(this.#options.kernel, message, this.#options.log);
  }

  #planOptions(): PlanOptions {
    const { nodeId, local, rules = {} } = this.#options;
    return {
      ...rules,
      nodeId: nodeId(),
      local,
      keys: this.#keyring?.keys() ?? [],
      givenEndpoints: this.#keyring?.givenEndpoints,
    };
  }

  #settle(desired: DesiredDataPlane, problems: readonly Problem[]): void {
    const { clock, log } = this.#options;
    const reasons = problems.map(({ message }) => message);
    if (reasons.length > 0 && reasons.join() !== this.#problems.map(({ message }) => message).join()) {
      log.warn({ reasons }, 'the data plane could not be updated to the desired state; trying again');
    }
    this.#problems = withDurations(problems, this.#problems, clock.monotonicMs());
    this.#hasReconciled = true;
    // Another rule update may have failed after this reconciliation programmed its rules.
    if (!this.#updates.hasFailed)
      this.#readiness.settle(desired, this.#reconciler.engineNames, this.#reconciler.present, problems);
    // After a failure no step can be assumed to be done, so everything is checked again, including the engine's networks.
    if (problems.length > 0) {
      this.#reconciler.invalidateRules();
      this.#reconciler.invalidate();
    }
    this.#report();
  }

  /** Tells the managers that the address requests of standalone containers, the intruders or the routes' sessions have changed. */
  onReportChange(): void {
    this.#report();
  }

  /** Sends a report. Every report contains the complete state. */
  #report(answer?: EndpointsAnswer): void {
    const attachments = this.#options.attachments?.requests();
    this.#send?.({
      ...(answer === undefined ? {} : { answer }),
      ...(attachments === undefined ? {} : { attachments, attachments_known: true }),
      revision: this.#updates.revision,
      wireguard_public_key: this.#keyring?.announcement() ?? '',
      problems_known: this.#hasReconciled,
      problems: reportedProblems(this.#desired, this.#problemsToReport(), this.#rules.refusedPorts),
      host_networks: this.#guard.reported,
      ...this.#options.routes?.sessions,
      ...this.#options.selfTests?.report(),
    });
  }

  /** These problems have no network and no service, because managers would show them beside healthy tasks. */
  #problemsToReport(): Problem[] {
    const ofNode = [this.#options.intruders?.problem, this.#rules.reservationProblem];
    return [...this.#allProblems(), ...ofNode.flatMap((message) => (message ? { message } : []))];
  }

  #allProblems(): Problem[] {
    return [...this.#guard.refusals, ...this.#problems];
  }

  /** Announces changed WireGuard keys to the peers, and programs the keys on this node. */
  #onKeys(): void {
    this.#invalidate();
    this.#report();
    this.#schedule(0);
  }
}
