/**
 * Runs a manager on the cluster's port: binds its services for agents and other managers to gRPC and TLS, and keeps its log on
 * disk. In: the node's identity, addresses, directory, and start mode. Out: a running manager with the interface for the API.
 * port/services.ts lists the services.
 */

import { asId, type ClusterId, type NodeId } from '../proto/objects/ids.ts';
import { peerIdentity } from '../proto/rpc/caller-identity.ts';
import { Admission } from '../proto/rpc/connection-admission.ts';
import type { NodeIdentity } from '../proto/rpc/grpc.ts';
import { createRpcServer, type RpcServer } from '../proto/rpc/grpc-server.ts';
import type { Log } from '../proto/runtime/runtime.ts';
import { splitHostPort } from '../proto/syntax/host-port.ts';
import type { ManagedCluster } from './api/api-host.ts';
import { mayReEnrol } from './caller-authorization.ts';
import { acmeAdapter } from './certificates/acme-adapter.ts';
import { nameResolver } from './certificates/name-resolver.ts';
import { tcpProbe } from './dispatcher/liveness/host-probe.ts';
import { dispatchThroughLeader } from './exec/exec-service.ts';
import { ExecSessions } from './exec/exec-sessions.ts';
import { GossipRelay } from './gossip-relay.ts';
import { BlobFiles } from './images/blob-files.ts';
import { BlobCopies } from './images/copies.ts';
import { LocalBlobs } from './images/images.ts';
import { clockReader } from './leader/clock-reader.ts';
import { Manager, type ManagerOptions } from './manager.ts';
import type { Metrics } from './metrics.ts';
import { wasDismissed } from './model/access/dismissed-managers.ts';
import { featureVersionOf } from './model/feature-version.ts';
import { timeoutFactorOf } from './model/timeout-factor.ts';
import { httpPost } from './notifications/http-post.ts';
import { clusterForApi } from './port/cluster-for-api.ts';
import { type ManagerStart, raftStart, type StartOptions } from './port/membership.ts';
import type { PortContext } from './port/port-context.ts';
import { registerServices } from './port/services.ts';
import { openDisk } from './raft/log/file-disk.ts';
import { createKeyFile, keyFileState, openKeyFile } from './raft/log/key-file.ts';
import type { ReleaseEncoder } from './raft/transport/peer.ts';
import { ownRelease, Peers } from './raft/transport/transport.ts';
import { registerRaftServices } from './raft/transport/transport-server.ts';
import { checkReport } from './reports/reports.ts';
import { Store } from './store/store.ts';
import { TransferRelay } from './volumes/operations/transfer-relay.ts';

export type { ManagerStart };

export interface ManagerServerOptions extends StartOptions {
  readonly clusterId: ClusterId;
  readonly listenAddress: string;
  /** The address of the gossip relay (HOST:PORT), see gossip-relay.ts; none when empty or absent. */
  readonly gossipAddress?: string | undefined;
  /** Directory of the Raft log. */
  readonly folder: string;
  /** The directory that holds the image blobs. */
  readonly blobFolder: string;
  /** The release that this manager reports to other managers. Defaults to this build. */
  readonly release?: ReleaseEncoder;
  readonly log: Log;
  readonly metrics: Metrics;
  readonly sealIdentity?: ManagerOptions['sealIdentity'];
  readonly lookUpImage?: ManagerOptions['lookUpImage'];
  readonly onFailure: (error: unknown) => void;
}

export class ManagerServer {
  readonly manager: Manager;
  readonly #server: RpcServer;
  readonly #peers: Peers;
  /** The present certificate and trusted roots. */
  readonly #current: { identity: NodeIdentity };
  readonly #gossip: GossipRelay | undefined;
  readonly #context: PortContext;

  private constructor(
    options: ManagerServerOptions,
    server: RpcServer,
    peers: Peers,
    manager: Manager,
    current: { identity: NodeIdentity },
  ) {
    this.#current = current;
    this.#server = server;
    this.#peers = peers;
    this.manager = manager;
    const { clusterId, clock, random, log, gossipAddress, advertiseAddress: address } = options;
    if (gossipAddress) {
      this.#gossip = new GossipRelay({ store: manager.store, ...splitHostPort(gossipAddress), clock, log });
    }
    const identity = (): NodeIdentity => current.identity;
    const commands = new ExecSessions({
      clock,
      random,
      dispatch: (nodeId, execId) =>
        dispatchThroughLeader(manager, identity, clock, { execId, nodeId, address }),
    });
    const transfers = new TransferRelay({
      store: manager.store,
      readBarrier: () => manager.readBarrier(),
      clock,
    });
    const blobs = new LocalBlobs({
      files: new BlobFiles(options.blobFolder),
      store: manager.store,
      readBarrier: () => manager.readBarrier(),
      members: () => manager.raft.status().members,
      ...{ nodeId: manager.nodeId, identity, clock, log },
    });
    const copies = new BlobCopies(blobs);
    this.#context = { manager, clusterId, commands, transfers, blobs, copies, identity, clock, random, log };
  }

  /** Opens the port and starts the Raft member. If either step fails, closes everything and throws. */
  static async start(options: ManagerServerOptions): Promise<ManagerServer> {
    const { identity, clusterId, clock, random, log, metrics, start } = options;
    const disk = await openDisk(options.folder);
    const keyState = await keyFileState(disk);
    const { unlockKey } = start;
    const hasLog = start.kind === 'resume' || start.kind === 'force-new-cluster';
    const dataKeys =
      keyState === 'absent' && !hasLog
        ? await createKeyFile(disk, random, unlockKey)
        : await openKeyFile(disk, unlockKey);
    const store = new Store();
    const release = releaseFor(store, options.release ?? ownRelease);
    const timeoutFactor = () => timeoutFactorOf(store);
    const admission = new Admission(clock);
    let created: ManagerServer | undefined;
    const server = createRpcServer({
      credentials: identity,
      versions: () => release.linkVersions,
      admission,
      timeoutFactor,
      clock,
      checkRequest(sent, call) {
        const { request, refusedField } = checkReport(call.getPath(), sent);
        const sender = peerIdentity(call);
        if (sender)
          created?.manager.refusals.onReport(asId<NodeId>(sender.nodeId), call.getPath(), refusedField);
        return request;
      },
    });
    const current = { identity };
    const peers = new Peers({
      clusterId,
      release,
      timeoutFactor,
      identity: () => current.identity,
      clock,
      log,
    });
    try {
      await new BlobFiles(options.blobFolder).removeIncomplete();
      await server.listen(options.listenAddress);
      const manager = await Manager.start({
        ...options,
        ...(await raftStart(options)),
        store,
        disk,
        dataKeys,
        sealedUnder: keyState === 'open' ? undefined : unlockKey,
        transport: peers,
        observeCommit: (latencyMs) => metrics.observeCommit(latencyMs),
        observeSchedulingDelay: (delayMs) => metrics.observeSchedulingDelay(delayMs),
        observeConvergence: (tookMs) => metrics.observeConvergence(tookMs),
        isBehind: () => admission.isBehind(),
        mayLeave: (nodeId) => (created ? created.#context.copies.mayLeave(nodeId) : false),
        countImageCopies: () => created!.#context.copies.count(),
        post: httpPost(process.env),
        ordering: { acme: acmeAdapter(process.env, clock), resolver: nameResolver() },
        probeHost: tcpProbe(clock),
        clockReader: clockReader(() => current.identity, clock),
      });
      created = new ManagerServer(options, server, peers, manager, current);
      peers.attach(manager.raft);
      admission.newcomers = () => manager.dispatcher()?.registrations ?? 0;
      registerServices(server, created.#context);
      registerRaftServices(server, manager.raft, peers, {
        clusterId,
        clock,
        release,
        mayReEnrol: (call, nodeId) => mayReEnrol(store, call, nodeId),
        wasDismissed: (nodeId) => wasDismissed(store, nodeId),
      });
      created.#context.blobs.start();
      manager.problems.keepCurrent(log);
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
    this.#context.commands.stop();
    this.#context.blobs.stop();
    await this.manager.stop(options);
    this.#peers.close();
    await this.#server.close();
  }

  /** Returns the cluster interface that this manager's API uses. */
  cluster(): ManagedCluster {
    return clusterForApi(this.#context);
  }
}

/** Removes link versions below the cluster's feature version from `release`, because managers with those versions can't read the log. */
function releaseFor(store: Store, release: ReleaseEncoder): ReleaseEncoder {
  return {
    ...release,
    get linkVersions() {
      const least = featureVersionOf(store);
      return release.linkVersions.filter((version) => version >= least);
    },
  };
}
