/**
 * The data plane of a node that can't have networks between hosts: a TCP proxy in the agent answers published
 * ports. In: updates of shoal.v1.Endpoints/Watch. Out: the proxy's targets, their revision and what failed,
 * reported to the managers. The last state received is kept on disk. It changes nothing in the kernel.
 */
import type { EndpointsAnswer } from '../../proto/generated/shoal/v1/EndpointsAnswer.ts';
import type { EndpointsQuestion } from '../../proto/generated/shoal/v1/EndpointsQuestion.ts';
import type { EndpointsUpdate } from '../../proto/generated/shoal/v1/EndpointsUpdate.ts';
import type { DataPlaneMetrics } from '../../proto/networks/data-plane.ts';
import { messageOf } from '../../proto/runtime/errors.ts';
import type { Clock, Log, Timer } from '../../proto/runtime/runtime.ts';
import type { SendReport } from './data-plane.ts';
import { type DesiredDataPlane, emptyDataPlane, portKey, withUpdate } from './desired-state.ts';
import type { KernelCounters } from './nftables/kernel-counters.ts';
import { ProgrammingLatency } from './programming-latency.ts';
import { proxiedPorts, proxyProblems, type ServiceProblem } from './proxy/proxied-ports.ts';
import { TcpProxy } from './proxy/tcp-proxy.ts';
import { StateFile } from './state-file.ts';

/** How often it retries ports that another program has, or whose address the host lacks. */
const periodMs = 30_000;

export interface ProxyDataPlaneOptions {
  readonly clock: Clock;
  readonly log: Log;
  /** The directory of the state file; see StateFile. */
  readonly folder: string;
  readonly nodeId: () => string;
  /** Called with the time from an update's arrival until the proxy used it. */
  readonly onProgrammed?: ((tookMs: number) => void) | undefined;
}

export class ProxyDataPlane {
  readonly #options: ProxyDataPlaneOptions;
  readonly #proxy: TcpProxy;
  readonly #stateFile: StateFile;
  readonly #latency: ProgrammingLatency;
  #desired: DesiredDataPlane = emptyDataPlane;
  #problems: readonly ServiceProblem[] = [];
  #revision = '';
  #send: SendReport | undefined;
  #change: Promise<void> = Promise.resolve();
  #isChangeQueued = false;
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
    await this.#update();
    this.#scheduleRetry();
  }

  /** Ends the proxy's connections, too. */
  async stop(): Promise<void> {
    this.#isStopped = true;
    this.#timer?.cancel();
    await this.#change;
    this.#proxy.stop();
    await this.#stateFile.flush();
  }

  async leave(): Promise<void> {
    await this.stop();
    await this.#stateFile.forget();
  }

  /** Sends reports to `send` from now on, the first one at once. Undefined: no manager is connected. */
  connect(send: SendReport | undefined): void {
    this.#send = send;
    this.#report();
  }

  /** Applies an update from a manager. */
  follow(update: EndpointsUpdate): void {
    this.#desired = withUpdate(this.#desired, update);
    this.#latency.received(this.#desired.revision, update.complete === true);
    void this.#update();
  }

  /** Nothing to do: the engine's changes don't affect the proxy's targets. */
  onEngine(): void {}

  answer({ id = '' }: EndpointsQuestion): Promise<void> {
    this.#report({
      question_id: id,
      error:
        'it has no networks between hosts: a TCP proxy of shoald answers published ports, without rules in its kernel',
      revision: this.#revision,
    });
    return Promise.resolve();
  }

  get ingressNetworkId(): string | undefined {
    return this.#desired.networks.find(({ isIngress }) => isIngress)?.id;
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

  /** The proxy's counters; the kernel has none here. */
  kernelFigures(): Promise<KernelCounters> {
    const { passedOn, refused } = this.#proxy.figures;
    return Promise.resolve({
      connections: { virtual_address: 0, published_port: passedOn },
      drops: { stranger: 0, unencrypted: 0, isolated: 0, refused },
      tracked: 0,
      trackedMax: 0,
    });
  }

  /** Gives the proxy the newest state once the previous change is done; one change at a time. */
  #update(): Promise<void> {
    if (this.#isChangeQueued) return this.#change;
    this.#isChangeQueued = true;
    this.#change = this.#change.then(async () => {
      this.#isChangeQueued = false;
      if (this.#isStopped) return;
      try {
        await this.#configureProxy(this.#desired);
      } catch (error) {
        this.#options.log.error({ reason: messageOf(error) }, 'published ports could not be updated');
      }
    });
    return this.#change;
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
      if (this.#hasClosedPorts) void this.#update();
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
