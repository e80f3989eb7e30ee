/**
 * A manager on the cluster's port: its services for agents and other managers, bound to gRPC and TLS, with its log on
 * disk. In: the node's identity, addresses, directory, and how to start. Out: a running manager with the interface
 * for the API. It checks roles and converts messages, but makes no decisions.
 */

import { sealBackup } from '../proto/backup/backup-file.ts';
import { type ClusterId, type NodeId, newId } from '../proto/objects/ids.ts';
import { Admission } from '../proto/rpc/connection-admission.ts';
import {
  createChannel,
  createRpcServer,
  type NodeIdentity,
  type RpcServer,
  requireRole,
} from '../proto/rpc/grpc.ts';
import { unaryHandler } from '../proto/rpc/grpc-status.ts';
import { isShoalError, messageOf, ShoalError } from '../proto/runtime/errors.ts';
import { type Clock, delay, type Log, type Random } from '../proto/runtime/runtime.ts';
import { packageVersion } from '../proto/runtime/version.ts';
import type { ManagedCluster } from './api/api-host.ts';
import type { RestoredState, RestorePlan } from './backup/restore.ts';
import { certificateHandlers } from './ca/certificate-service.ts';
import { callerAuthorization, mayReEnrol } from './caller-authorization.ts';
import {
  registerDataPlanes,
  registerDispatcher,
  registerEndpoints,
  registerRestart,
} from './dispatcher/dispatcher-service.ts';
import { tcpProbe } from './dispatcher/liveness/host-probe.ts';
import { dispatchThroughLeader, type ExecLeadership, registerExec } from './exec/exec-service.ts';
import { ExecSessions } from './exec/exec-sessions.ts';
import { GossipRelay } from './gossip-relay.ts';
import { clockReader } from './leader/clock-reader.ts';
import { type CallManager, leaderQueries } from './leader-queries.ts';
import { notLeader } from './logs/broker.ts';
import { registerLogs, subscribeThrough } from './logs/log-service.ts';
import { type OpenLogs, readLogs } from './logs/reader.ts';
import { maintenanceThroughLeader, registerMaintenance } from './maintenance/maintenance-service.ts';
import { Manager, type ManagerOptions, newRaftId } from './manager.ts';
import { registerManagerAddress } from './manager-address.ts';
import type { Metrics } from './metrics.ts';
import type { Change } from './model/change.ts';
import { timeoutFactorOf } from './model/timeout-factor.ts';
import { preview } from './preview.ts';
import { openDisk } from './raft/log/file-disk.ts';
import { createKeyFile, keyFileState, openKeyFile } from './raft/log/key-file.ts';
import { likelySuccessor } from './raft/membership/leader-failover.ts';
import type { Member, RaftStart } from './raft/raft-node.ts';
import type { ReleaseEncoder } from './raft/transport/peer.ts';
import { createPeers, ownRelease, type Peers } from './raft/transport/transport.ts';
import { registerRaftServices } from './raft/transport/transport-server.ts';
import { changesOfMoves, movesOf } from './scheduler/rebalance.ts';
import { Store } from './store/store.ts';
import { registerUsage } from './usage/usage-service.ts';

/** How this manager starts. `join` contacts the managers at `remotes`; `resume` continues from its disk. */
export type ManagerStart =
  | {
      readonly kind: 'bootstrap';
      readonly changes: readonly Change[];
      readonly unlockKey: string | undefined;
    }
  /** A new group of this member only, with a backup's state. */
  | { readonly kind: 'restore'; readonly plan: RestorePlan; readonly unlockKey: string | undefined }
  | { readonly kind: 'join'; readonly remotes: readonly string[] }
  | { readonly kind: 'resume'; readonly unlockKey: string | undefined }
  | { readonly kind: 'force-new-cluster'; readonly unlockKey: string | undefined };

export interface ManagerServerOptions {
  readonly identity: NodeIdentity;
  readonly nodeId: NodeId;
  readonly clusterId: ClusterId;
  readonly listenAddress: string;
  readonly advertiseAddress: string;
  /** The address of the gossip relay (HOST:PORT), see gossip-relay.ts; none when empty or absent. */
  readonly gossipAddress?: string | undefined;
  /** Directory of the Raft log. */
  readonly folder: string;
  readonly start: ManagerStart;
  /** The release that it reports to other managers; this build when absent. */
  readonly release?: ReleaseEncoder;
  readonly clock: Clock;
  readonly random: Random;
  readonly log: Log;
  readonly metrics: Metrics;
  readonly sealIdentity?: ManagerOptions['sealIdentity'];
  readonly onFailure: (error: unknown) => void;
}

const joinTimeoutMs = 20_000;
const joinRetryMs = 300;
const callTimeoutMs = 10_000;

export class ManagerServer {
  readonly manager: Manager;
  readonly #options: ManagerServerOptions;
  readonly #server: RpcServer;
  readonly #peers: Peers;
  /** The present certificate and trusted roots. */
  readonly #current: { identity: NodeIdentity };
  readonly #gossip: GossipRelay | undefined;
  readonly #commands: ExecSessions;

  private constructor(
    options: ManagerServerOptions,
    server: RpcServer,
    peers: Peers,
    manager: Manager,
    current: { identity: NodeIdentity },
  ) {
    this.#options = options;
    this.#current = current;
    this.#server = server;
    this.#peers = peers;
    this.manager = manager;
    this.#gossip = createGossipRelay(options, manager);
    const { clock, random, advertiseAddress: address } = options;
    const identity = (): NodeIdentity => current.identity;
    this.#commands = new ExecSessions({
      clock,
      random,
      dispatch: (nodeId, execId) =>
        dispatchThroughLeader(execLeadership(manager), identity, clock, { execId, nodeId, address }),
    });
  }

  /** Opens the port and starts the member. When either fails it closes everything and throws. */
  static async start(options: ManagerServerOptions): Promise<ManagerServer> {
    const { identity, clusterId, clock, random, log, metrics } = options;
    const disk = await openDisk(options.folder, clock);
    const keyState = await keyFileState(disk);
    const unlockKey = options.start.kind === 'join' ? undefined : options.start.unlockKey;
    const { kind } = options.start;
    const hasLog = kind === 'resume' || kind === 'force-new-cluster';
    const dataKeys =
      keyState === 'absent' && !hasLog
        ? await createKeyFile(disk, random, unlockKey)
        : await openKeyFile(disk, unlockKey);
    const { release = ownRelease } = options;
    const store = new Store();
    const timeoutFactor = () => timeoutFactorOf(store);
    const admission = new Admission(clock);
    const server = createRpcServer({
      credentials: identity,
      versions: release.linkVersions,
      admission,
      timeoutFactor,
      clock,
    });
    const current = { identity };
    const peers = createPeers({
      clusterId,
      release,
      timeoutFactor,
      identity: () => current.identity,
      clock,
      log,
    });
    try {
      await server.listen(options.listenAddress);
      const { start, firstChanges, restored } = await raftStart(options);
      const manager = await Manager.start({
        nodeId: options.nodeId,
        start,
        ...(firstChanges ? { firstChanges } : {}),
        ...(restored ? { restored } : {}),
        store,
        disk,
        dataKeys,
        sealedUnder: keyState === 'open' ? undefined : unlockKey,
        sealIdentity: options.sealIdentity,
        transport: peers,
        clock,
        random,
        log,
        observeCommit: (latencyMs) => metrics.observeCommit(latencyMs),
        observeSchedulingDelay: (delayMs) => metrics.observeSchedulingDelay(delayMs),
        observeConvergence: (tookMs) => metrics.observeConvergence(tookMs),
        isBehind: () => admission.isBehind(),
        probeHost: tcpProbe(clock),
        clockReader: clockReader(() => current.identity, clock),
        onFailure: options.onFailure,
      });
      const created = new ManagerServer(options, server, peers, manager, current);
      peers.attach(manager.raft);
      admission.newcomers = () => manager.dispatcher()?.registrations ?? 0;
      created.#register();
      return created;
    } catch (error) {
      peers.close();
      await server.close();
      throw error;
    }
  }

  /** Uses a new certificate and new trusted roots, on the port and towards peers. */
  setIdentity(identity: NodeIdentity): void {
    this.#current.identity = identity;
    this.#server.setIdentity(identity);
    this.#peers.reconnect();
  }

  async stop(options: { readonly orderly: boolean }): Promise<void> {
    await this.#gossip?.stop();
    this.#commands.stop();
    await this.manager.stop(options);
    this.#peers.close();
    await this.#server.close();
  }

  /** This manager's cluster for the API. */
  cluster(): ManagedCluster {
    const { manager } = this;
    const callManager: CallManager = (address, call) =>
      callLeader(this.#current.identity, address, this.#options.clock, call);
    return {
      store: manager.store,
      nodeId: manager.nodeId,
      propose: (changes, audit) => manager.propose(changes, audit),
      preview: (changes) => {
        const { clock, random } = this.#options;
        return preview(manager.store, changes, clock.now(), () => newId(random));
      },
      readBarrier: () => manager.readBarrier(),
      rebalance: (service) => {
        const moves = movesOf(manager.store, service, this.#options.clock.now());
        return { moves, changes: changesOfMoves(moves) };
      },
      isLeader: () => manager.isLeader(),
      managerAddresses: () => manager.managerAddresses(),
      removeManager: (nodeId, force) => this.#removeManager(nodeId, force),
      backup: (key) => this.#backup(key),
      commands: this.#commands,
      ...leaderQueries(manager, callManager),
      maintenance: maintenanceThroughLeader(manager, callManager),
      logs: (request, signal) => readLogs(this.#subscribe, request, signal, this.#options.clock),
    };
  }

  /** See ManagedCluster.backup. */
  async #backup(key: string | undefined): Promise<AsyncIterable<Uint8Array>> {
    const { clock, random, clusterId } = this.#options;
    const { facts, state } = await this.manager.stateForBackup();
    const unlockKey = this.manager.store.cluster()?.Private.UnlockKey;
    const sealKey = key ?? unlockKey;
    if (sealKey === undefined) {
      throw new ShoalError(
        'invalid-argument',
        'a backup holds the cluster’s secrets and is sealed under a key: give one, for this cluster has no unlock key (autolock is off)',
      );
    }
    const head = {
      format: 1 as const,
      clusterId,
      createdAt: new Date(clock.now()).toISOString(),
      version: packageVersion(),
      sealedUnder: key === undefined ? ('unlock-key' as const) : ('backup-key' as const),
    };
    return sealBackup({ head, facts, state }, sealKey, random);
  }

  #register(): void {
    const server = this.#server;
    const { manager } = this;
    const leader = (): Member | undefined => manager.leaderMember();
    const { clusterId } = this.#options;
    const requireCaller = callerAuthorization({
      clusterId,
      store: manager.store,
      raft: manager.raft,
      isLeading: () => manager.leading() !== undefined,
    });
    const handlers = certificateHandlers(manager.certificates, requireCaller);
    server.addService('CA', handlers.CA);
    server.addService('NodeCA', handlers.NodeCA);
    server.addService('Returning', handlers.Returning);
    const leadership = {
      dispatcher: () => manager.dispatcher(),
      leader,
      managers: () => manager.members(),
      successor: () => likelySuccessor(manager.raft.status()),
    };
    registerDispatcher(server, leadership, requireCaller);
    registerEndpoints(server, leadership, requireCaller);
    registerRestart(server, () => manager.leading()?.restarts, leader, requireCaller);
    registerDataPlanes(server, leadership, requireCaller);
    registerLogs(server, { broker: () => manager.leading()?.logs, leader }, requireCaller);
    registerUsage(server, () => manager.leading()?.usage, requireCaller);
    registerMaintenance(server, manager, requireCaller);
    registerManagerAddress(server, manager, this.#options, requireCaller);
    registerExec(server, execLeadership(manager), this.#commands, requireCaller);
    registerRaftServices(server, manager.raft, this.#peers, {
      clusterId,
      clock: this.#options.clock,
      release: this.#options.release,
      mayReEnrol: (call, nodeId) => mayReEnrol(manager.store, call, nodeId),
    });
    server.addService('WallClock', {
      Read: unaryHandler((_request, call) => {
        requireCaller(call, 'manager');
        return { now_ms: String(this.#options.clock.now()) };
      }),
    });
    server.addService('Health', { Check: unaryHandler(() => ({ status: 'SERVING' as const })) });
    server.addService('Membership', {
      Join: unaryHandler(async (request, call) => {
        requireRole(call, 'manager');
        // The caller is not a member of the group yet, so its certificate and the store decide.
        const caller = requireCaller(call, 'manager', 'worker');
        this.#requireLeader();
        const admitted = await manager.admit(caller.nodeId, request.address ?? '');
        return {
          raft_id: String(admitted.raftId),
          members: admitted.members.map((member) => ({
            raft_id: String(member.raftId),
            node_id: member.nodeId,
            address: member.address,
          })),
        };
      }),
      Leave: unaryHandler(async (request, call) => {
        requireCaller(call, 'manager');
        this.#requireLeader();
        await manager.raft.removeMember(request.node_id ?? '', { force: request.force ?? false });
        return {};
      }),
    });
  }

  #requireLeader(): void {
    const leader = this.manager.leaderMember();
    if (this.manager.isLeader()) return;
    throw new ShoalError(
      'not-leader',
      `this manager does not lead the cluster${leader ? `; ${leader.address} does` : ''}`,
      {
        details: leader ? { leader: leader.address } : {},
      },
    );
  }

  #subscribe: OpenLogs = (request, sink) => {
    const broker = this.manager.leading()?.logs;
    if (broker) return broker.subscribe(request, sink);
    const leader = this.manager.leaderMember();
    if (!leader)
      throw new ShoalError(
        'no-quorum',
        'no manager leads the cluster right now, and logs come through the leader; try again',
      );
    const channel = createChannel(leader.address, {
      identity: this.#current.identity,
      roots: this.#current.identity.rootsPem,
      serverName: 'swarm-manager',
    });
    const handle = subscribeThrough(channel, request, sink);
    // A leader that lost power closes no connection. This ends the stream as soon as another leader is elected.
    const stopWatching = this.manager.raft.onChange(() => {
      const now = this.manager.leaderMember();
      if (now && now.address !== leader.address) sink.end(notLeader(now.address));
    });
    return {
      close: () => {
        stopWatching();
        handle.close();
        channel.close();
      },
    };
  };

  /** Removes a member from the group, on any manager. A leader that is removed transfers its leadership first. */
  async #removeManager(nodeId: NodeId, force: boolean): Promise<void> {
    const { manager } = this;
    if (manager.isLeader() && nodeId === manager.nodeId) await manager.raft.transferLeadership();
    if (manager.isLeader()) return manager.raft.removeMember(nodeId, { force });
    const { clock } = this.#options;
    const end = clock.monotonicMs() + callTimeoutMs;
    for (;;) {
      const leader = manager.leaderMember();
      const isLate = clock.monotonicMs() > end;
      if (leader && leader.nodeId !== manager.nodeId) {
        try {
          await callLeader(this.#current.identity, leader.address, clock, (channel, deadline) =>
            channel.call('Membership', 'Leave', { node_id: nodeId, force }, { deadline }),
          );
          return;
        } catch (error) {
          // An earlier call whose response was lost, or the leader itself, has removed it already.
          if (isShoalError(error, 'not-found')) return;
          if (isLate || !isShoalError(error) || !error.retriable) throw error;
        }
      } else if (isLate) {
        throw new ShoalError('no-quorum', 'no manager leads the cluster right now; try again');
      }
      await delay(clock, joinRetryMs);
    }
  }
}

function createGossipRelay(options: ManagerServerOptions, manager: Manager): GossipRelay | undefined {
  const { gossipAddress, clock, log } = options;
  if (!gossipAddress) return undefined;
  const at = gossipAddress.lastIndexOf(':');
  const host = gossipAddress.slice(0, at).replace(/^\[|\]$/g, '');
  return new GossipRelay({
    store: manager.store,
    host,
    port: Number(gossipAddress.slice(at + 1)),
    clock,
    log,
  });
}

function execLeadership(manager: Manager): ExecLeadership {
  return { dispatcher: () => manager.leading()?.execDispatcher, leader: () => manager.leaderMember() };
}

type Channel = ReturnType<typeof createChannel>;

async function callLeader<T>(
  identity: NodeIdentity,
  address: string,
  clock: Clock,
  call: (channel: Channel, deadline: number) => Promise<T>,
): Promise<T> {
  const channel = createChannel(address, { identity, roots: identity.rootsPem, serverName: 'swarm-manager' });
  try {
    return await call(channel, clock.now() + callTimeoutMs);
  } finally {
    channel.close();
  }
}

async function raftStart(
  options: ManagerServerOptions,
): Promise<{ start: RaftStart; firstChanges?: readonly Change[]; restored?: RestoredState }> {
  const { start, nodeId, advertiseAddress: address } = options;
  switch (start.kind) {
    case 'bootstrap':
      return {
        start: { kind: 'bootstrap', self: { raftId: 1, nodeId, address } },
        firstChanges: start.changes,
      };
    case 'restore': {
      const { restored, changes } = start.plan;
      const { index, term, formerMembers } = restored;
      const self = { raftId: newRaftId(options.random), nodeId, address };
      const after = { index, term, members: formerMembers };
      return { start: { kind: 'bootstrap', self, after }, firstChanges: changes, restored };
    }
    case 'resume':
      return { start: { kind: 'restart' } };
    case 'force-new-cluster':
      return { start: { kind: 'force-new-cluster', self: { raftId: 1, nodeId, address } } };
    case 'join': {
      const { raftId, members } = await requestJoin(options, start.remotes);
      return { start: { kind: 'join', self: { raftId, nodeId, address }, members } };
    }
  }
}

/** Asks the leader to add this node to the group. Tries all known managers until it is found or the time is over. */
async function requestJoin(
  options: ManagerServerOptions,
  remotes: readonly string[],
): Promise<{ raftId: number; members: Member[] }> {
  const { clock, identity, nodeId, advertiseAddress } = options;
  const end = clock.monotonicMs() + joinTimeoutMs;
  let addresses = [...remotes];
  let last: unknown;
  while (clock.monotonicMs() < end) {
    for (const address of addresses) {
      try {
        const answer = await callLeader(identity, address, clock, (channel, deadline) =>
          channel.call('Membership', 'Join', { node_id: nodeId, address: advertiseAddress }, { deadline }),
        );
        const members = (answer.members ?? []).map((member) => ({
          raftId: Number(member.raft_id),
          nodeId: member.node_id ?? '',
          address: member.address ?? '',
        }));
        return { raftId: Number(answer.raft_id), members };
      } catch (error) {
        last = error;
        if (isShoalError(error, 'not-supported')) throw dockerManagerError(address, nodeId);
        if (isShoalError(error) && !error.retriable) throw error;
        const leader = isShoalError(error) ? error.details.leader : undefined;
        if (leader) addresses = [leader, ...addresses.filter((known) => known !== leader)];
      }
    }
    await delay(clock, joinRetryMs);
  }
  throw new ShoalError(
    'unavailable',
    `no manager took this node into the managers' group within ${joinTimeoutMs / 1000} s; the last error: ${messageOf(last)}`,
  );
}

/** The error for a manager without our services. */
function dockerManagerError(address: string, nodeId: NodeId): ShoalError {
  return new ShoalError(
    'not-supported',
    `the manager at ${address} is a Docker Engine, and shoald can't manage a Docker Swarm with it, only work in it: join with the worker token (docker swarm join-token worker), and remove there what this attempt left (docker node rm ${nodeId}); a node that was promoted there is to be demoted (docker node demote ${nodeId})`,
  );
}
