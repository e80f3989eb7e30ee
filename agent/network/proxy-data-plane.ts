/**
 * The data plane for a node that can't have overlay networks. A TCP proxy in the agent serves the published ports, and nothing changes in the kernel.
 * In: updates of shoal.v1.Endpoints/Watch. Out: the proxy's targets, and reports to the managers with the applied revision and any failures. The last
 * received state is kept on disk.
 */
import type { EndpointsAnswer } from '../../proto/generated/shoal/v1/EndpointsAnswer.ts';
import type { EndpointsQuestion } from '../../proto/generated/shoal/v1/EndpointsQuestion.ts';
import type { EndpointsUpdate } from '../../proto/generated/shoal/v1/EndpointsUpdate.ts';
import type { DataPlaneMetrics } from '../../proto/networks/data-plane.ts';
import { messageOf } from '../../proto/runtime/errors.ts';
import type { Timer } from '../../proto/runtime/runtime.ts';
import { SharedRequest } from '../../proto/runtime/shared-request.ts';
import type { SendReport } from './data-plane.ts';
import type { DataPlaneOptions } from './data-plane-options.ts';
import {
  type DesiredDataPlane,
  emptyDataPlane,
  ingressNetworks,
  portKey,
  withUpdate,
} from './desired-state.ts';
import type { KernelCounters } from './nftables/kernel-counters.ts';
import { ProgrammingLatency } from './programming-latency.ts';
import { proxiedPorts, proxyProblems, type ServiceProblem } from './proxy/proxied-ports.ts';
import { TcpProxy } from './proxy/tcp-proxy.ts';
import { StateFile } from './state-file.ts';

/** How often to retry a port that another program uses, or that is bound to an address that the host lacks. */
const periodMs = 30_000;

type ProxyDataPlaneOptions = Pick<DataPlaneOptions, 'clock' | 'log' | 'folder' | 'nodeId' | 'onProgrammed'>;

export class ProxyDataPlane {
  readonly #options: ProxyDataPlaneOptions;
  readonly #proxy: TcpProxy;
  readonly #stateFile: StateFile;
  readonly #latency: ProgrammingLatency;
  #desired: DesiredDataPlane = emptyDataPlane;
  #problems: readonly ServiceProblem[] = [];
  #revision = '';
  #send: SendReport | undefined;
  /** Gives the proxy the newest state, one change at a time. */
  readonly #update = new SharedRequest(() => this.#updateProxy());
  #hasApplied = false;
  #hasClosedPorts = false;
  #timer: Timer | undefined;
  #isStopped = false;

  constructor(options: ProxyDataPlaneOptions) {
    this.#options = options;
    this.#proxy = new TcpProxy(options.clock);
    this.#stateFile = new StateFile(options);
    this.#latency = new ProgrammingLatency(options.clock, (tookMs) => options.onProgrammed?.(tookMs));
  }

  /** Restores the state that the previous process saved. */
  async start(): Promise<void> {
    this.#desired = (await this.#stateFile.read()) ?? emptyDataPlane;
    await this.#update.get();
    this.#scheduleRetry();
  }

  /** Also closes the proxy's connections. */
  async stop(): Promise<void> {
    this.#isStopped = true;
    this.#timer?.cancel();
    await this.#update.idle();
    this.#proxy.stop();
    await this.#stateFile.flush();
  }

  async leave(): Promise<void> {
    await this.stop();
    await this.#stateFile.forget();
  }

  /** Sets the function that sends reports, and sends a report immediately. Pass undefined when no manager is connected. */
  connect(send: SendReport | undefined): void {
    this.#send = send;
    this.#report();
  }

  follow(update: EndpointsUpdate): void {
    this.#desired = withUpdate(this.#desired, update);
    this.#latency.received(this.#desired.revision, update.complete === true);
    // Clients reconnect at once, so the proxy must first have the new targets.
    void this.#update.get().then(() => this.#proxy.endConnections(update.lost?.addresses ?? []));
  }

  /** Nothing to do: the engine's changes don't affect the proxy's targets. */
  onEngine(): void {}

  answer({ id = '' }: EndpointsQuestion): Promise<void> {
    this.#report({
      question_id: id,
      error:
        'the node has no overlay networks: its published ports are served by a TCP proxy in shoald, not by kernel rules',
      revision: this.#revision,
    });
    return Promise.resolve();
  }

  get ingressNetworkIds(): string[] {
    return ingressNetworks(this.#desired).map(({ id }) => id);
  }

  figures(): DataPlaneMetrics {
    const { services, revision } = this.#desired;
    const ports = proxiedPorts(this.#desired, this.#options.nodeId());
    const targets = [...ports.values()].flatMap((port) => port.targets);
    return {
      networks: 0,
      services: services.length,
      endpoints: new Set(targets.map(({ taskId }) => taskId)).size,
      problems: this.#problems.length,
      revision: Number(this.#revision || revision || 0),
      lagMs: this.#latency.lagMs(),
    };
  }

  /** Returns only the proxy's counters, because this data plane has no kernel rules. */
  kernelFigures(): Promise<KernelCounters> {
    const { passedOn, refused } = this.#proxy.figures;
    return Promise.resolve({
      connections: { virtual_address: 0, published_port: passedOn },
      drops: { stranger: 0, unencrypted: 0, isolated: 0, refused },
      tracked: 0,
      trackedMax: 0,
    });
  }

  async #updateProxy(): Promise<void> {
    if (this.#isStopped) return;
    try {
      await this.#configureProxy(this.#desired);
    } catch (error) {
      this.#options.log.error({ reason: messageOf(error) }, 'published ports could not be updated');
    }
  }

  async #configureProxy(desired: DesiredDataPlane): Promise<void> {
    const nodeId = this.#options.nodeId();
    const refused = await this.#proxy.become(proxiedPorts(desired, nodeId));
    const ofPorts = desired.services.flatMap(({ id, ports }) =>
      ports.flatMap((port) => {
        const message = refused.get(portKey(port));
        return message === undefined ? [] : [{ serviceId: id, message }];
      }),
    );
    this.#problems = [...ofPorts, ...proxyProblems(desired, nodeId)];
    this.#hasClosedPorts = refused.size > 0;
    this.#hasApplied = true;
    this.#revision = desired.revision;
    this.#latency.programmed(desired.revision);
    this.#stateFile.keep(desired);
    this.#report();
  }

  #scheduleRetry(): void {
    this.#timer = this.#options.clock.after(periodMs, () => {
      if (this.#hasClosedPorts) void this.#update.get();
      this.#scheduleRetry();
    });
  }

  #report(answer?: EndpointsAnswer): void {
    this.#send?.({
      ...(answer === undefined ? {} : { answer }),
      revision: this.#revision,
      problems_known: this.#hasApplied,
      problems: [
        ...this.#problems.map(({ serviceId, message }) => ({ service_id: serviceId, message })),
        ...(this.#stateFile.problem === undefined ? [] : [{ message: this.#stateFile.problem }]),
      ],
    });
  }
}
