/**
 * Attaches tasks to networks. In: new, already running and removed tasks. Out: each task's attachment, and the engine's networks. A network is created
 * for its first task, and removed some time after its last task is gone. Only the managers choose addresses. Networks that are not labelled with a
 * cluster network's id are never changed.
 */

import { taskIdLabel } from '../../../proto/objects/container-labels.ts';
import { networkIdLabel } from '../../../proto/objects/objects.ts';
import { isShoalError, messageOf, ShoalError } from '../../../proto/runtime/errors.ts';
import { type Clock, delay, type Log, type Timer } from '../../../proto/runtime/runtime.ts';
import type { ManagerKind } from '../../dispatcher-client.ts';
import type { Attachment } from '../../engine/container-spec.ts';
import type { ContainerState, Engine } from '../../engine/engine.ts';
import type { WireNetwork, WireTask } from '../../message-conversion.ts';
import type { DesiredNetwork, ReadyNetwork } from '../desired-state.ts';
import type { TaskResolvers } from '../dns/task-resolvers.ts';
import type { ContainerNamespaces } from '../kernel/container-namespaces.ts';
import { lastRequestsMs } from '../kernel/listen-backlog.ts';
import {
  attachedNetwork,
  bridgesOf,
  engineNetwork,
  isClusterNetwork,
  isOverlay,
  networkIdsOf,
  networkWithoutGatewayMode,
  outdatedNetworks,
  overlayAttachment,
  overlayEngineNetwork,
  rejectDockerOverlay,
  staleNetworkDetail,
  staleNetworkIn,
  unusedNetworks,
  wantedAttachment,
  withoutFreeAddresses,
} from './bridge-plan.ts';
import { ingressRedirectionCommands } from './ingress-redirection.ts';
import { ingressReplyCommands, needsIngressAsGateway, replyAttachment } from './ingress-replies.ts';
import { tunnelExitCommands } from './tunnel-exits.ts';

/**
 * How long a network is kept after its last task is gone. The service's next task often follows within seconds, and creating a
 * network takes a tenth of a second.
 */
const lingerMs = 5_000;
const cacheMs = 60_000;
const maxNameAttempts = 3;

/** The part of the data plane that attaching tasks needs. */
export interface OverlayNetworks {
  network(id: string, serviceId?: string): Promise<ReadyNetwork>;
  /** Called when a network that was ready is missing from the engine. */
  onMissingNetwork(): void;
  /**
   * Restores the iptables chains that the engine's error `message` reports as missing. Returns true if it restored any, in which
   * case the request can be retried.
   */
  restoreEngineChains(message: string): Promise<boolean>;
  /**
   * Resolves once the programs in the network namespace of process `pid` have accepted all pending
   * connections, or on a timeout.
   */
  waitForEmptyBacklog(pid: number): Promise<void>;
}

export class TaskNetworks {
  readonly #engine: Engine;
  readonly #clock: Clock;
  readonly #log: Log;
  /** Task id → ids of the cluster networks it uses. */
  readonly #uses = new Map<string, readonly string[]>();
  #resolvers: TaskResolvers | undefined;
  #namespaces: ContainerNamespaces | undefined;
  /** Task id → the process whose network namespace has got the routes for replies, and when that is done. */
  readonly #replyRoutes = new Map<string, { readonly pid: number; readonly added: Promise<void> }>();
  readonly #cache = new Map<string, { readonly name: string; readonly atMs: number }>();
  readonly #creating = new Map<string, Promise<string>>();
  #pruneTimer: Timer | undefined;
  #isStopped = false;
  #managers: ManagerKind = 'shoal';
  #dataPlane: OverlayNetworks | undefined;
  /** Ids of the data plane's networks. */
  #overlays: ReadonlySet<string> = new Set();
  /** Ids of the networks that have left the data plane while tasks still used them. */
  #formerOverlays: readonly string[] = [];

  constructor(engine: Engine, clock: Clock, log: Log) {
    this.#engine = engine;
    this.#clock = clock;
    this.#log = log;
  }

  /** Makes `dataPlane` provide the overlay networks, and `resolvers` provide name resolution on them. */
  useDataPlane(
    dataPlane: OverlayNetworks,
    resolvers?: TaskResolvers,
    namespaces?: ContainerNamespaces,
  ): void {
    this.#namespaces = namespaces;
    this.#resolvers = resolvers;
    this.#dataPlane = dataPlane;
  }

  managersAre(kind: ManagerKind): void {
    this.#managers = kind;
  }

  /**
   * Creates the networks that `task` needs and returns how its container is to be attached. Throws
   * 'not-supported' for an overlay network of Docker Engines.
   */
  async attach(task: WireTask): Promise<Attachment> {
    if (this.#managers === 'docker') rejectDockerOverlay(task);
    const wanted = wantedAttachment(task);
    if (wanted.kind === 'mode') return wanted;
    this.adopt(task);
    const networks = await Promise.all(
      wanted.attachments.map(async (attachment) => {
        const network = attachment.network!;
        if (this.#dataPlane !== undefined && isOverlay(network)) {
          const ready = await this.#dataPlane.network(network.id ?? '', task.service_id);
          const isGateway = network.spec?.ingress === true && needsIngressAsGateway(task);
          return { ...overlayAttachment(attachment, ready), ...(isGateway && { isGateway }) };
        }
        const name = isClusterNetwork(network)
          ? await this.#ensure(network)
          : (network.spec?.annotations?.name ?? network.id ?? '');
        return attachedNetwork(task, attachment, name);
      }),
    );
    if (!networks.some(({ nameservers }) => nameservers.length > 0)) return { kind: 'networks', networks };
    await this.#resolvers?.prepare(task, networks);
    const resolvConf = await this.#resolvers?.resolvConfOf(task);
    const upstreams = await this.#resolvers?.upstreamsOf(task);
    return { kind: 'networks', networks, ...(resolvConf && { resolvConf }), ...(upstreams && { upstreams }) };
  }

  /** Records the networks of a task whose container already exists. */
  adopt(task: WireTask): void {
    this.#uses.set(task.id ?? '', networkIdsOf(task));
  }

  /** To be called whenever the state of the task's container has been read. */
  onContainer(task: WireTask, container: ContainerState): void {
    this.#resolvers?.onContainer(task, container);
    const { phase, pid } = container;
    if (phase !== 'running' || this.#replyRoutes.get(task.id ?? '')?.pid === pid) return;
    // Containers that outlive the daemon get the routes too, because they may have started just before it exited.
    const added = this.#routeIngress(task, container).catch(
      () => void this.#replyRoutes.delete(task.id ?? ''),
    );
    this.#replyRoutes.set(task.id ?? '', { pid, added });
  }

  async #routeIngress(task: WireTask, { pid, network }: ContainerState): Promise<void> {
    if (!this.#dataPlane || !this.#namespaces) return;
    const ingress = replyAttachment(task);
    const ready = ingress && (await this.#dataPlane.network(ingress.network?.id ?? ''));
    const commands = [
      ...(ready ? ingressReplyCommands(task, ready.gateways) : []),
      ...tunnelExitCommands(task),
      // A container that manages its own firewall, such as a VPN, has its own uses for marks.
      ...(network?.isAdmin ? [] : ingressRedirectionCommands(task)),
    ];
    if (commands.length > 0) await this.#namespaces.run(pid, commands);
  }

  /** Resolves when the task's running container can answer on its published ports. */
  async whenRouted(taskId: string): Promise<void> {
    await this.#replyRoutes.get(taskId)?.added;
  }

  /** Records that the task's container is gone. */
  release(taskId: string): void {
    const used = this.#uses.get(taskId);
    this.#uses.delete(taskId);
    this.#resolvers?.remove(taskId);
    this.#replyRoutes.delete(taskId);
    if (used !== undefined && used.length > 0) this.pruneSoon();
  }

  /** Clears the cache of the engine's networks. To be called when a cached network turns out to be missing. */
  forget(): void {
    this.#cache.clear();
    this.#dataPlane?.onMissingNetwork();
  }

  /** Handles a failed container start by restoring whatever the engine's error `message` reports as missing. Returns whether the start can be retried. */
  async restoreMissing(message: string): Promise<boolean> {
    return (await this.#dataPlane?.restoreEngineChains(message)) ?? false;
  }

  /**
   * Waits until a stopping task (process `pid`) has accepted its pending connections, or until a timeout.
   * Resolves immediately when the node has no overlay networks or the task uses none.
   */
  async waitForEmptyBacklog(
    taskId: string,
    { pid, hidesSockets }: Pick<ContainerState, 'pid' | 'hidesSockets'>,
  ): Promise<void> {
    if (!(pid > 0 && this.#uses.get(taskId)?.length && this.#dataPlane)) return;
    await this.#dataPlane.waitForEmptyBacklog(pid);
    // A sandbox may have clients that the kernel doesn't show.
    if (hidesSockets) await delay(this.#clock, lastRequestsMs);
  }

  pruneSoon(): void {
    if (this.#isStopped) return;
    this.#pruneTimer ??= this.#clock.after(lingerMs, () => {
      this.#pruneTimer = undefined;
      void this.prune();
    });
  }

  /**
   * Removes the networks that no task on this node uses. The engine keeps networks that other containers use. Failures are
   * logged, and retried at the next release.
   */
  async prune(): Promise<void> {
    try {
      const ours = (await this.#engine.listNetworks({})).filter(
        ({ labels }) => labels[networkIdLabel] !== undefined,
      );
      for (const name of unusedNetworks(ours, this.#usedIds())) {
        const id = ours.find((network) => network.name === name)?.labels[networkIdLabel] ?? '';
        if (this.#creating.has(id) || this.#usedIds().has(id)) continue;
        this.#cache.delete(id);
        if (await this.#engine.removeNetwork(name)) this.#log.info({ network: name }, 'network removed');
      }
    } catch (error) {
      this.#log.warn({ reason: messageOf(error) }, 'unused networks could not be removed');
    }
  }

  /**
   * Creates the engine's network for an overlay unless it exists, and resolves with its name. Throws 'conflict' in two cases:
   *
   * - Containers still use a network that was created when this node had other addresses.
   * - The engine still has the bridge of a network that it no longer lists. The error's details name that bridge.
   *
   * `onProblem` is called when the way the network was created breaks published ports. `beforeCreation` is called just before the engine creates the
   * network.
   */
  async ensureOverlay(
    network: DesiredNetwork,
    onProblem: (message: string) => void = () => {},
    beforeCreation?: () => Promise<void>,
  ): Promise<string> {
    const [existing, usesNftables] = await Promise.all([
      this.#engine.listNetworks({}),
      // The engine's firewall backend matters only for the ingress network.
      network.isIngress && this.#engine.describe().then((engine) => engine.usesNftables),
    ]);
    const request = overlayEngineNetwork(network, existing, usesNftables);
    const outdated = outdatedNetworks(network, request, existing);
    for (const name of outdated) {
      if (await this.#engine.removeNetwork(name)) continue;
      throw new ShoalError(
        'conflict',
        `the engine's network ${name} is left over from a previous cluster and containers still use it: remove them (\`docker ps -a --filter network=${name}\` on this node lists them)`,
      );
    }
    const unsuitable = networkWithoutGatewayMode(request, existing);
    if (unsuitable !== undefined && !(await this.#engine.removeNetwork(unsuitable, taskIdLabel))) {
      onProblem(
        `published ports can't be reached from outside through this node: the engine's network ${unsuitable} was created before the engine used nftables, and its rules drop the packets. Drain this node, wait until it has no tasks and no other containers on that network, then make it active again`,
      );
      return unsuitable;
    }
    const removed = [...outdated, unsuitable];
    const isNew = removed.includes(request.name) || !existing.some(({ name }) => name === request.name);
    const engineVersion = isNew ? (await this.#engine.describe()).engineVersion : undefined;
    if (isNew) await beforeCreation?.();
    await this.#engine.ensureNetwork(withoutFreeAddresses(request, engineVersion)).catch((error: unknown) => {
      const staleBridge = staleNetworkIn(messageOf(error), existing);
      if (staleBridge === undefined) throw error;
      throw new ShoalError('conflict', messageOf(error), { details: { [staleNetworkDetail]: staleBridge } });
    });
    return request.name;
  }

  /** Removes the engine networks of overlays that are not in `ids` and have no containers. Resolves with the remaining bridges. */
  async pruneOverlays(ids: ReadonlySet<string>): Promise<ReadonlySet<string>> {
    const former = [...this.#overlays, ...this.#formerOverlays].filter((id) => !ids.has(id));
    this.#overlays = ids;
    this.#formerOverlays = former.filter((id) => this.#usedIds().has(id));
    if (former.length > this.#formerOverlays.length) await this.prune();
    return bridgesOf(await this.#engine.listNetworks({}));
  }

  /** Stops pruning, and leaves the networks in place. */
  stop(): void {
    this.#isStopped = true;
    this.#pruneTimer?.cancel();
  }

  #usedIds(): Set<string> {
    return new Set([...this.#uses.values(), ...this.#overlays].flat());
  }

  #ensure(network: WireNetwork): Promise<string> {
    const id = network.id ?? '';
    const known = this.#cache.get(id);
    if (known !== undefined && this.#clock.monotonicMs() - known.atMs < cacheMs) {
      return Promise.resolve(known.name);
    }
    let creating = this.#creating.get(id);
    if (creating === undefined) {
      creating = this.#create(network).finally(() => this.#creating.delete(id));
      this.#creating.set(id, creating);
    }
    return creating;
  }

  async #create(network: WireNetwork): Promise<string> {
    for (let attempt = 1; ; attempt += 1) {
      const request = engineNetwork(network, await this.#engine.listNetworks({}));
      try {
        await this.#engine.ensureNetwork(request);
        this.#cache.set(network.id ?? '', { name: request.name, atMs: this.#clock.monotonicMs() });
        return request.name;
      } catch (error) {
        // Another network took the name in the meantime. The next attempt lists the networks again and appends the id to the
        // name.
        if (attempt >= maxNameAttempts || !isShoalError(error, 'already-exists')) throw error;
      }
    }
  }
}
