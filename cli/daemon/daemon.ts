/**
 * The daemon of a node: its agent, and its manager if the node is one, behind one API.
 *
 * In: options; requests to init, join, leave and unlock; the role that the managers assign. Out: the ApiHost that
 * the HTTP API uses. It starts and stops agent and manager and owns their directories; it decides nothing about the
 * cluster.
 */
import { mkdirSync, rmSync } from 'node:fs';
import { Agent } from '../../agent/agent.ts';
import type { HeldIdentity } from '../../agent/identity/identity-options.ts';
import { AgentIdentity } from '../../agent/identity/node-identity.ts';
import { storeFirstManagers } from '../../agent/tasks/task-store.ts';
import type {
  ApiHost,
  Departure,
  EngineFacts,
  Membership,
  RestoreRequest,
  SwarmInitRequest,
  SwarmJoinRequest,
} from '../../manager/api/api-host.ts';
import { awaitReplacements } from '../../manager/last-manager-shutdown.ts';
import { keepAddressCurrent } from '../../manager/manager-address.ts';
import type { Metrics } from '../../manager/metrics.ts';
import { ManagerServer, type ManagerStart } from '../../manager/server.ts';
import type { SessionMessage__Output as SessionMessage } from '../../proto/generated/docker/swarmkit/v1/SessionMessage.ts';
import type { NodeId } from '../../proto/objects/ids.ts';
import { isShoalError, messageOf, ShoalError } from '../../proto/runtime/errors.ts';
import { type Clock, delay, type Log, type Random } from '../../proto/runtime/runtime.ts';
import { packageVersion } from '../../proto/runtime/version.ts';
import { NodeAddresses } from './addresses/node-addresses.ts';
import { sourceAddressTowards } from './addresses/route-source.ts';
import { type ClusterStart, startNewCluster, startRestoredCluster } from './cluster-bootstrap.ts';
import { agentOptionsOf, type DaemonOptions, managerOptionsOf } from './daemon-options.ts';
import { bringBack, finishMoves, type LeftSwarm, removeExpired, setAside } from './directory/left-swarms.ts';
import { type NodeSettings, namesAddress } from './directory/node-settings.ts';
import {
  directoriesOf,
  holdsLog,
  refuseNewerState,
  requireNoLog,
  requireOtherManagers,
} from './directory/stored-state.ts';
import { withPort } from './host-addresses.ts';
import { depart, departureOf, leavesAsManager } from './leave-cluster.ts';
import { findManagers, hasLostManagers } from './manager-discovery.ts';
import {
  attachContainer,
  knownManagers,
  type MembershipState,
  managerOf,
  managingMember,
  membershipOf,
  metricsOf,
  requireOutside,
  stateAfter,
  unreadinessOf,
} from './membership-state.ts';
import { agentNetwork } from './network-capabilities.ts';
import { waitForFirstNode, waitForSession } from './session-wait.ts';
import { forgetNodeId, removeStaleContainers } from './stale-containers.ts';

const pendingPollMs = 50;
const roleRetryFirstMs = 500;
const roleRetryMaxMs = 5_000;
/** How long stop() waits for a change of role in progress. */
const roleEndTimeoutMs = 5_000;

export class Daemon implements ApiHost {
  readonly clock: Clock;
  readonly random: Random;
  readonly log: Log;
  readonly version = packageVersion();
  readonly metrics: Metrics;
  readonly #options: DaemonOptions;
  readonly #identity: AgentIdentity;
  readonly #addresses: NodeAddresses;
  #state: MembershipState = { kind: 'none' };
  #changingRole: Promise<void> | undefined;
  /** The daemon stops or leaves its cluster: its role no longer changes. */
  #isEnding = false;

  constructor(options: DaemonOptions) {
    this.#options = options;
    this.clock = options.clock;
    this.random = options.random;
    this.log = options.log;
    this.#addresses = new NodeAddresses(options);
    const { clock, random, log } = options;
    this.#identity = new AgentIdentity({
      directory: directoriesOf(options.dataDir).certificates,
      clock,
      random,
      log,
      version: this.version,
      managers: () => knownManagers(this.#state),
      issueToSelf: async () => managerOf(this.#state)?.issueToSelf(),
      onRejected: (error) => void this.#onRefused(error),
      // When this fails too, the state says why.
      onValidAgain: () => void this.#runningManager().catch(() => undefined),
    });
    this.#identity.onChange((held) => this.#onIdentity(held));
    const certificate = () => this.#identity.current()?.certificate;
    this.metrics = metricsOf(() => this.#state, certificate, clock);
  }

  /** Resumes the node's membership, if it is part of a cluster. */
  async start(): Promise<void> {
    const { dataDir } = this.#options;
    mkdirSync(dataDir, { recursive: true, mode: 0o700 });
    await finishMoves(dataDir);
    removeExpired(dataDir, this.clock, this.log);
    await this.#resumeFromDisk();
  }

  /** Resumes from the data directory. When that fails, the state says why. */
  async #resumeFromDisk(): Promise<void> {
    const { dataDir } = this.#options;
    let held: HeldIdentity | undefined;
    try {
      await refuseNewerState(dataDir);
      await this.#addresses.load();
      held = await this.#identity.load();
      if (held) await this.#resume(held, undefined);
      else requireNoLog(dataDir);
    } catch (error) {
      if (isShoalError(error, 'corrupted') || !isShoalError(error)) throw error;
      this.#state = stateAfter(error, held);
      this.log[this.#state.kind === 'locked' ? 'warn' : 'error']({}, messageOf(error));
    }
  }

  /** Stops agent and manager; containers keep running. `end`: see Agent.stop. */
  async stop(end?: Parameters<Agent['stop']>[0]): Promise<void> {
    this.#isEnding = true;
    this.#identity.stop();
    if (this.#state.kind !== 'member') return;
    const { agent, manager } = this.#state;
    const sinceMs = this.clock.now();
    await agent.stop(end);
    if (end === 'host' && manager) await awaitReplacements(manager.manager, sinceMs, this.clock);
    await manager?.stop({ orderly: true });
    // A manager that is just starting writes to the directory that the next daemon will open.
    await Promise.race([this.#changingRole, delay(this.clock, roleEndTimeoutMs)]);
  }

  membership(): Membership {
    return membershipOf(this.#state, () => this.#requireIdentity().certificate.nodeId as NodeId);
  }

  unreadiness = () => unreadinessOf(this.#state);
  advertiseAddress = (): string => this.#addresses.advertisedHost;
  addressWarning = () => (this.unreadiness() === undefined ? undefined : this.#addresses.warning);

  async engine(): Promise<EngineFacts | undefined> {
    return this.#options.engine.facts().catch(() => undefined);
  }

  connectEngine = () => this.#options.engine.connect();
  attachContainer: ApiHost['attachContainer'] = (...asked) => attachContainer(this.#state, ...asked);

  /** Creates a cluster with this node as its first manager, or recovers one with ForceNewCluster. */
  async init(request: SwarmInitRequest): Promise<string> {
    if (request.ForceNewCluster && this.#state.kind !== 'none') return this.#forceNewCluster(request);
    return this.#startCluster(request, ({ advertiseAddress }) =>
      startNewCluster(request, advertiseAddress, this),
    );
  }

  /** Makes this node the only manager of the cluster in a backup. */
  restore(request: RestoreRequest): Promise<string> {
    return this.#startCluster(request, () => startRestoredCluster(request, this));
  }

  /** Makes this node the first manager of the cluster that `make` returns; returns its id. After a failure it is in no cluster. */
  async #startCluster(
    addresses: SwarmInitRequest | RestoreRequest,
    make: (settings: NodeSettings) => Promise<ClusterStart>,
  ) {
    requireOutside(this.#state);
    const settings = this.#addresses.choose(addresses);
    this.#state = { kind: 'pending' };
    try {
      const { identity, start } = await make(settings);
      await this.#addresses.save(settings);
      const held = await this.#identity.adopt(identity, start.unlockKey);
      const manager = await this.#startManager(held, start);
      const agent = await this.#becomeMember(manager, [settings.advertiseAddress]);
      await manager.manager.readBarrier();
      await waitForFirstNode(agent, this.clock);
      return held.certificate.nodeId;
    } catch (error) {
      await this.#clearMembership();
      throw error;
    }
  }

  /** Joins the cluster of the token, in the role of the token. */
  async join(request: SwarmJoinRequest): Promise<void> {
    const remotes = request.RemoteAddrs.map((address) => withPort(address, 'RemoteAddrs'));
    const { JoinToken: token, Availability: availability } = request;
    if (hasLostManagers(this.#state)) {
      const trusted = () => this.#identity.tlsInfo();
      const hints = { addresses: remotes, token, trusted };
      return findManagers(this.#state.agent, hints, this.clock);
    }
    requireOutside(this.#state);
    this.#state = { kind: 'pending' };
    let agent: Agent | undefined;
    try {
      await this.#addresses.save(this.#addresses.choose(request, await sourceAddressTowards(remotes)));
      await storeFirstManagers(directoriesOf(this.#options.dataDir).agent, remotes);
      const held = await this.#identity.obtain({ token, addresses: remotes, availability });
      const isManager = held.certificate.role === 'manager';
      const manager = isManager ? await this.#startManager(held, { kind: 'join', remotes }) : undefined;
      agent = await this.#becomeMember(manager, remotes);
      await waitForSession(agent, this.clock);
    } catch (error) {
      if (agent && isShoalError(error, 'timeout')) throw error;
      await this.#clearMembership();
      throw error;
    }
  }

  /** Leaves the cluster: stops the node's tasks and clears its directories. A manager's state is kept for a week. */
  async leave(force: boolean): Promise<Departure> {
    // A join or recovery in progress would continue in the directories that are cleared here.
    while (this.#state.kind === 'pending') await delay(this.clock, pendingPollMs);
    const { dataDir } = this.#options;
    const isManager = leavesAsManager(this.#state, dataDir, force);
    this.#isEnding = true;
    try {
      const left = await depart(this.#state, isManager, dataDir, this.log);
      const departure = departureOf(left, await this.#clearMembership(isManager));
      if (departure.note) this.log.warn({}, departure.note);
      return departure;
    } finally {
      this.#isEnding = false;
    }
  }

  /** Returns to a swarm that this node left by force, with the state kept as `name`; the newest for an empty name. */
  async undoLeave(name: string): Promise<void> {
    requireOutside(this.#state);
    this.#state = { kind: 'pending' };
    await bringBack(this.#options.dataDir, name).catch((error) => {
      this.#state = { kind: 'none' };
      throw error;
    });
    await this.#resumeFromDisk().catch((error) => {
      this.#state = stateAfter(error, this.#identity.current());
    });
    const now = this.membership();
    if (now.kind !== 'error') return;
    throw new ShoalError(
      'failed-precondition',
      `the state of this node’s swarm is restored, but the node could not start with it: ${now.message}`,
    );
  }

  /** Unlocks a locked manager's disk and resumes. */
  async unlock(unlockKey: string): Promise<void> {
    if (this.#state.kind !== 'locked') throw new ShoalError('failed-precondition', 'swarm is not locked');
    const locked = this.#state;
    try {
      const held = await this.#identity.load(unlockKey);
      if (held) await this.#resume(held, unlockKey);
    } catch (error) {
      this.#state = locked;
      if (isShoalError(error, 'locked'))
        throw new ShoalError('invalid-argument', 'swarm could not be unlocked: invalid key provided');
      throw error;
    }
  }

  async #resume(held: HeldIdentity, unlockKey: string | undefined): Promise<void> {
    const { role, nodeId } = held.certificate;
    await this.#addresses.resume(held);
    const manager = role === 'manager' ? await this.#resumeManager(held, unlockKey) : undefined;
    if (role === 'manager' && !manager) await requireOtherManagers(this.#options.dataDir, nodeId);
    await this.#becomeMember(manager, []);
    this.#pursueRole();
  }

  /** The manager, from its disk; undefined when it has no log, because it was promoted and had not joined yet. */
  async #resumeManager(
    held: HeldIdentity,
    unlockKey: string | undefined,
  ): Promise<ManagerServer | undefined> {
    if (!holdsLog(this.#options.dataDir)) return undefined;
    let server: ManagerServer;
    try {
      server = await this.#startManager(held, { kind: 'resume', unlockKey });
    } catch (error) {
      if (isShoalError(error, 'failed-precondition') && error.details.reason === 'no-log') return undefined;
      throw error;
    }
    // After a power cut the log may be sealed and the certificate not, or the other way round: both must be the same.
    await this.#identity.sealUnder(unlockKey).catch((error) => this.log.error({}, messageOf(error)));
    return server;
  }

  /** The managers refuse this node: its state says so until someone makes it leave and join again. */
  async #onRefused(error: ShoalError): Promise<void> {
    const state = this.#state;
    if (state.kind !== 'member' || this.#isEnding) return;
    this.#state = stateAfter(error, this.#identity.current());
    this.log.error({}, error.message);
    await state.agent.stop();
    await state.manager?.stop({ orderly: false });
  }

  /** A copy must not renew the node's certificate, and must not take the node over when the original restarts. */
  #onDuplicate(error: ShoalError): Promise<void> {
    this.#identity.stop();
    return this.#onRefused(error);
  }

  /** Continues as the only manager, from its disk, at the addresses that `request` names or else at its previous ones. */
  async #forceNewCluster(request: SwarmInitRequest): Promise<string> {
    const settings = namesAddress(request) ? this.#addresses.choose(request) : this.#addresses.current;
    const { agent, manager } = await this.#runningManager();
    manager.manager.refuseWithoutState();
    const unlockKey = manager.manager.store.cluster()?.Private.UnlockKey;
    const held = this.#requireIdentity();
    this.#state = { kind: 'pending' };
    await agent.stop();
    await manager.stop({ orderly: false });
    let alone: ManagerServer;
    try {
      await this.#addresses.save(settings);
      alone = await this.#startManager(held, { kind: 'force-new-cluster', unlockKey });
    } catch (error) {
      this.#state = stateAfter(error, held);
      throw error;
    }
    await this.#becomeMember(alone, [settings.advertiseAddress]);
    await alone.manager.untilCaughtUp();
    await alone.manager.forgetOtherManagers();
    return held.certificate.nodeId;
  }

  /** This node's manager and agent. A node that failed to start is started once more; its disk does not change. */
  async #runningManager(): Promise<{ agent: Agent; manager: ManagerServer }> {
    const state = this.#state;
    if (state.kind === 'error' && state.held) {
      try {
        await this.#resume(state.held, undefined);
      } catch (error) {
        this.#state = stateAfter(error, state.held);
        throw error;
      }
    }
    return managingMember(this.#state);
  }

  #startManager(held: HeldIdentity, start: ManagerStart): Promise<ManagerServer> {
    return ManagerServer.start({
      ...managerOptionsOf(this.#options, held, this.#addresses.current),
      start,
      metrics: this.metrics,
      sealIdentity: (unlockKey, alongside) => this.#identity.sealUnder(unlockKey, alongside),
    });
  }

  /** Starts the agent, and sends it the leader that this node's manager knows. */
  async #becomeMember(manager: ManagerServer | undefined, remotes: readonly string[]): Promise<Agent> {
    const { engine, runDir, log } = this.#options;
    const { dataPathAddress } = this.#addresses.current;
    const agent = new Agent({
      ...agentOptionsOf(this.#options),
      identity: this.#identity,
      dataPathAddress,
      managers: remotes,
      onDuplicate: (error) => void this.#onDuplicate(error),
      onProgrammed: (tookMs) => this.metrics.observeProgramming(tookMs),
      ...agentNetwork(this.#options.hostNetwork, dataPathAddress),
    });
    agent.onSessionMessage((message) => this.#onSessionMessage(message));
    this.#state = { kind: 'member', agent, manager };
    this.#identity.startRenewing();
    void removeStaleContainers(engine, runDir, this.#requireIdentity().certificate.nodeId, log);
    await agent.start();
    if (manager) this.#followLeader(manager, agent);
    return agent;
  }

  /** What the managers send to this node: its role, the roots to trust, and whether to renew its certificate. */
  #onSessionMessage(message: SessionMessage): void {
    const { node, RootCA } = message;
    if (node?.role) this.#identity.expectRole(node.role === 'MANAGER' ? 'manager' : 'worker');
    if (node?.certificate?.status?.state === 'ROTATE') this.#identity.renewSoon();
    if (RootCA && RootCA.length > 0) {
      this.#identity.setRoots(RootCA.toString('utf8')).catch((error) => {
        this.log.error({ error: messageOf(error) }, 'the new root certificates could not be saved');
      });
    }
  }

  #followLeader(server: ManagerServer, agent: Agent): void {
    const hint = (): void => {
      const leader = server.manager.leaderMember();
      if (leader) agent.leaderHint(leader.address);
      if (server.manager.raft.status().role === 'removed') this.#pursueRole();
    };
    server.manager.raft.onChange(hint);
    hint();
    keepAddressCurrent({
      manager: server.manager,
      address: this.#addresses.current.advertiseAddress,
      identity: () => this.#requireIdentity().identity,
      sessionLeader: () => (agent.session.kind === 'established' ? agent.session.address : undefined),
      isRunning: () => !this.#isEnding && managerOf(this.#state) === server.manager,
      clock: this.clock,
      log: this.log,
    });
  }

  /** A new certificate is used at once; if its role is another one, the node changes its role. */
  #onIdentity(held: HeldIdentity): void {
    const state = this.#state;
    if (state.kind !== 'member') return;
    state.manager?.setIdentity(held.identity);
    this.#pursueRole();
  }

  /** Takes the role of the node's certificate, and retries until that succeeds. */
  #pursueRole(): void {
    this.#changingRole ??= this.#changeRole().finally(() => {
      this.#changingRole = undefined;
    });
  }

  async #changeRole(): Promise<void> {
    for (let waitMs = roleRetryFirstMs; ; waitMs = Math.min(2 * waitMs, roleRetryMaxMs)) {
      try {
        if (!(await this.#changeRoleOnce())) return;
      } catch (error) {
        this.log.warn({ error: messageOf(error) }, 'this node could not change its role yet; trying again');
        await delay(this.clock, waitMs);
      }
    }
  }

  /** Returns whether to check again, because a new certificate may have arrived meanwhile. */
  async #changeRoleOnce(): Promise<boolean> {
    const state = this.#state;
    if (state.kind !== 'member' || this.#isEnding) return false;
    const { role } = this.#requireIdentity().certificate;
    const { manager } = state;
    // A manager that was removed and has a manager's certificate joins again as a new member, if the others allow it.
    if (manager && (role === 'worker' || manager.manager.raft.status().role === 'removed')) {
      state.manager = undefined;
      await manager.stop({ orderly: true });
      this.log.info({}, 'this node is no longer a manager');
      return true;
    }
    if (role === 'worker') this.#removeLog();
    if (role === 'worker' || manager) return false;
    await this.#joinManagers(state);
    return true;
  }

  async #joinManagers(state: Extract<MembershipState, { kind: 'member' }>): Promise<void> {
    const { nodeId } = this.#requireIdentity().certificate;
    const others = state.agent.managers.filter((manager) => manager.nodeId !== nodeId);
    const remotes = others.map(({ address }) => address);
    this.#removeLog();
    const server = await this.#startManager(this.#requireIdentity(), { kind: 'join', remotes });
    if (this.#state !== state || this.#isEnding) {
      await server.stop({ orderly: false });
      return;
    }
    state.manager = server;
    server.setIdentity(this.#requireIdentity().identity);
    this.#followLeader(server, state.agent);
    this.log.info({}, 'this node is now a manager');
  }

  /** A node that is not a manager must not keep the cluster's state, which includes its keys. */
  #removeLog(): void {
    rmSync(directoriesOf(this.#options.dataDir).raft, { recursive: true, force: true });
  }

  /** Makes the node part of no cluster and clears its disk. With `isKept`, its state is moved to the kept ones first. */
  async #clearMembership(isKept = false): Promise<LeftSwarm | undefined> {
    const { dataDir, runDir } = this.#options;
    const wasMember = this.#state.kind === 'member';
    if (this.#state.kind === 'member') {
      await this.#state.agent.stop();
      await this.#state.manager?.stop({ orderly: false });
    }
    let kept: LeftSwarm | undefined;
    try {
      if (isKept) kept = await setAside(dataDir, this.clock.now());
    } catch (error) {
      this.#state = stateAfter(error, this.#identity.current());
      throw error;
    }
    this.#state = { kind: 'none' };
    // First: at the next start, a log without an identity would be taken for a lost certificate, which is an error.
    this.#removeLog();
    await this.#identity.clear();
    rmSync(directoriesOf(dataDir).agent, { recursive: true, force: true });
    this.#addresses.clear();
    // When the agent did not run, its containers remain: the stored id lets the next start remove them.
    if (wasMember) forgetNodeId(runDir);
    return kept;
  }

  #requireIdentity(): HeldIdentity {
    const held = this.#identity.current();
    if (held) return held;
    throw new ShoalError('internal', 'this node has no identity');
  }
}
