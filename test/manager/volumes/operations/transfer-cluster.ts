/**
 * Runs three nodes in one process, with the real API, operations, TLS relay, rsync and tar. Volumes are temporary directories.
 * The service `db` on node n1 appends lines to the volume `data` while its task runs.
 */

import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { appendFileSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import type { Socket } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { volumeHandlers } from '../../../../agent/volumes/handlers.ts';
import { copyOf } from '../../../../agent/volumes/inventory.ts';
import { LocalVolumes } from '../../../../agent/volumes/local-volumes.ts';
import type { Mirrors } from '../../../../agent/volumes/mirrors/mirrors.ts';
import { ApiClient } from '../../../../cli/client/api-client.ts';
import { realClock as clock } from '../../../../cli/runtime.ts';
import type { ManagedCluster } from '../../../../manager/api/api-host.ts';
import type { Change } from '../../../../manager/model/change.ts';
import { SpeculativeView } from '../../../../manager/store/speculative-view.ts';
import { VolumeCleanup } from '../../../../manager/volumes/operations/cleanup.ts';
import { drainTargets, moveTargets } from '../../../../manager/volumes/operations/move-targets.ts';
import type { OperationContext } from '../../../../manager/volumes/operations/operation-run.ts';
import { VolumeOperations } from '../../../../manager/volumes/operations/operations.ts';
import { TransferRelay } from '../../../../manager/volumes/operations/transfer-relay.ts';
import { conversionOf } from '../../../../manager/volumes/replication/conversion.ts';
import { lackOfProtection } from '../../../../manager/volumes/replication/replication-problems.ts';
import { inventoryOfWire } from '../../../../manager/volumes/reported-inventory.ts';
import { runners } from '../../../../manager/volumes/runners.ts';
import { taskIdLabel } from '../../../../proto/objects/container-labels.ts';
import type { NodeId } from '../../../../proto/objects/ids.ts';
import type { Task, Volume } from '../../../../proto/objects/objects.ts';
import { requireRole } from '../../../../proto/rpc/caller-identity.ts';
import type { NodeIdentity } from '../../../../proto/rpc/grpc.ts';
import { createRpcServer, type RpcServer } from '../../../../proto/rpc/grpc-server.ts';
import { transferProtocol } from '../../../../proto/rpc/link-version.ts';
import { asShoalError, ShoalError } from '../../../../proto/runtime/errors.ts';
import { silentLog, untilAborted } from '../../../../proto/runtime/runtime.ts';
import { wireInventory } from '../../../../proto/volumes/messages.ts';
import { DirectoryEngine, runningContainer } from '../../../agent/volumes/transfer/directory-engine.ts';
import { waitFor } from '../../../agent/wait.ts';
import { StandInSsh, standInHost } from '../../../cli/client/stand-in-ssh.ts';
import { runShoal } from '../../../cli/clusters/daemon.ts';
import { makeRoot } from '../../../proto/certificates.ts';
import { seededRandom } from '../../../simulation/effects/random.ts';
import { TestApi, TestHost } from '../../api/host.ts';
import { mount, VolumeWorld } from '../volume-world.ts';

const random = seededRandom(1);
const payload = randomBytes(2 ** 20);
const names = ['n1', 'n2', 'n3'] as const;
const patienceMs = 25_000;

type Handler = (
  request: unknown,
  call: { signal: AbortSignal; progress(value: unknown): void },
) => Promise<unknown>;

const identities = makeRoot().then((root) =>
  Promise.all(
    names.map((nodeId) =>
      root.issue({ nodeId, role: nodeId === 'n3' ? 'manager' : 'worker', clusterId: 'c' }),
    ),
  ),
);

export class TransferNode {
  readonly engine: DirectoryEngine;
  readonly id: NodeId;
  readonly identity: NodeIdentity;
  /** This controller is aborted while the node's daemon is down. */
  daemon = new AbortController();
  handlers: Record<string, Handler> = {};
  readonly #runDir: string;

  constructor(id: string, folder: string, identity: NodeIdentity) {
    this.id = id as NodeId;
    this.identity = identity;
    this.engine = new DirectoryEngine(join(folder, id));
    this.#runDir = folder;
    this.start();
  }

  start(mirrors?: Mirrors): void {
    const { engine } = this.engine;
    const directories = { dataDir: this.#runDir, runDir: this.#runDir };
    const own = { nodeId: () => this.id, identity: () => this.identity };
    const context = {
      volumes: new LocalVolumes(engine, undefined, mirrors),
      engine,
      ...directories,
      ...own,
      clock,
      random,
      log: silentLog,
    };
    this.daemon = new AbortController();
    this.handlers = volumeHandlers(context) as unknown as Record<string, Handler>;
  }

  kill(): void {
    this.daemon.abort(new ShoalError('unavailable', `node ${this.id} is not connected to the leader`));
  }
}

export class TransferCluster {
  readonly world = new VolumeWorld();
  readonly folder = mkdtempSync(join(tmpdir(), 'shoal-transfer-'));
  nodes: TransferNode[] = [];
  client!: ApiClient;
  address = '';
  /** How long a node may be unreachable. */
  unreachableMs = 20_000;
  /** Called when a node receives a request, before the request's handler runs. */
  onRequest: (node: TransferNode, kind: string, request: Record<string, unknown>) => unknown = () => {};
  /** Called with each connection to the relay. */
  onConnection: (socket: Socket) => void = () => {};
  /** Everything that the tasks have written. */
  #log = '';
  #api!: TestApi;
  #server!: RpcServer;
  #stopLeader = (): void => {};
  #ticker: NodeJS.Timeout | undefined;
  readonly #mounts: string[] = [];
  readonly #requests = new Set<Promise<unknown>>();

  /** When `smallDisk` is true, node n2 gets a 32 MiB disk. That option needs root. */
  static async start({ smallDisk = false } = {}): Promise<TransferCluster> {
    const cluster = new TransferCluster();
    await cluster.#start(smallDisk);
    return cluster;
  }

  async #start(smallDisk: boolean): Promise<void> {
    const { world } = this;
    this.nodes = (await identities).map(
      (identity, at) => new TransferNode(names[at]!, this.folder, identity),
    );
    if (smallDisk) {
      execFileSync('mount', ['-t', 'tmpfs', '-o', 'size=32m', 'tmpfs', this.target.engine.root]);
      this.#mounts.push(this.target.engine.root);
    }
    for (const { id, engine } of this.nodes) {
      const tasks = (volume: string) =>
        volume === 'data' ? this.#writers().filter(({ NodeID }) => NodeID === id) : [];
      engine.containers = (volume) =>
        tasks(volume).map(({ ID }) => runningContainer(`db.1.${ID}`, { [taskIdLabel]: ID }));
    }
    world
      .assign('data', 'n1')
      .add('db', [mount('data')])
      .run();
    await this.source.engine.create('data', { team: 'shop' });
    await this.source.engine.writeMarker('data', world.marked('data').Marker);
    writeFileSync(this.source.engine.path('data', 'payload'), payload);
    await this.report(this.source);
    await this.#listen();
    const isOfDb = ({ RevisionID }: Task) => world.store.get('revision', RevisionID)?.Spec.Name === 'db';
    world.store.onCommit((commit) => {
      // A task writes once more when it is told to stop.
      for (const event of commit.kind === 'changed' ? commit.events : [])
        if (event.kind === 'task' && event.previous?.Status.State === 'running' && isOfDb(event.object))
          this.#write(event.object);
    });
    world.settle();
    this.#ticker = setInterval(() => {
      world.runFor(500);
      for (const task of this.#writers()) this.#write(task);
    }, 20);
    this.newLeader();
  }

  async #listen(): Promise<void> {
    const { store } = this.world;
    const relay = new TransferRelay({ store, readBarrier: async () => {}, clock });
    this.#server = createRpcServer({ credentials: this.nodes[2]!.identity });
    this.#server.acceptBulk(transferProtocol, (socket, call) => {
      this.onConnection(socket);
      void relay.accept(socket, () => requireRole(call, 'worker', 'manager').nodeId);
    });
    this.address = `127.0.0.1:${await this.#server.listen('127.0.0.1:0')}`;
    const host = new TestHost();
    host.clock.runShortTimers();
    host.becomeManager();
    const cluster: ManagedCluster = {
      ...(host.membership() as { cluster: ManagedCluster }).cluster,
      store,
      nodeId: this.nodes[2]!.id,
      propose: (changes) => this.#propose(changes),
      volumeTransfers: {
        targets: (volumes, isForced) => moveTargets(store, volumes, isForced),
        drainTargets: (volumes) => drainTargets(store, volumes),
        conversion: (...args) => conversionOf(store, ...args),
        lackOfProtection: (volume) => lackOfProtection(store, volume)?.cause,
        expect: (id, connected) => relay.expect(id, connected),
      },
    };
    host.become({ kind: 'manager', cluster });
    this.#api = await TestApi.start(host);
    this.client = new ApiClient({ kind: 'unix', path: this.#api.socketPath });
  }

  async close(): Promise<void> {
    clearInterval(this.#ticker);
    this.#stopLeader();
    await Promise.allSettled(this.#requests);
    await this.#api.close();
    await this.#server.close();
    for (const path of this.#mounts) execFileSync('umount', ['-l', path]);
    rmSync(this.folder, { recursive: true, force: true });
  }

  get source(): TransferNode {
    return this.nodes[0]!;
  }

  get target(): TransferNode {
    return this.nodes[1]!;
  }

  get volume(): Volume {
    return this.world.volume('data')!;
  }

  get host(): TestHost {
    return this.#api.host;
  }

  get socketPath(): string {
    return this.#api.socketPath;
  }

  shoal(...args: string[]) {
    return runShoal(['-H', `unix://${this.#api.socketPath}`, ...args]);
  }

  shoalOverSsh(...args: string[]) {
    const { path } = new StandInSsh(this.folder, this.#api.socketPath);
    return runShoal(['-H', standInHost, ...args], { env: { PATH: path } });
  }

  /** Stops the leader, aborts all its requests, and starts a new leader. */
  newLeader(): void {
    this.#stopLeader();
    const { store } = this.world;
    const term = new AbortController();
    const cluster = this;
    const context: OperationContext = {
      store,
      propose: async (changes) => {
        await undefined;
        term.signal.throwIfAborted();
        return this.#propose(changes);
      },
      hosts: { request: (...args) => this.#request(term.signal, ...args) as never },
      selfNodeId: 'n3',
      members: () => [{ nodeId: 'n3', address: this.address }],
      clock,
      random,
      log: silentLog,
      get unreachableMs() {
        return cluster.unreachableMs;
      },
    };
    const components = [new VolumeOperations(context, runners), new VolumeCleanup(context)];
    const stop = store.onCommit((commit) => {
      for (const component of components) component.onCommit(commit);
    });
    this.#stopLeader = () => {
      stop();
      for (const component of components) component.stop();
      term.abort(new ShoalError('unavailable', 'the leader has changed'));
    };
    for (const component of components) component.start();
  }

  /** Stores the node's list of volumes. */
  async report({ id, engine }: TransferNode): Promise<void> {
    for (;;) {
      const before = engine.names().join();
      const volumes = await engine.list();
      if (before !== engine.names().join()) continue;
      const copies = inventoryOfWire(wireInventory(volumes.map(copyOf)));
      if (JSON.stringify(copies) !== JSON.stringify(this.world.store.get('node', id)?.Volumes))
        this.world.has(id, ...copies);
      return;
    }
  }

  async #propose(changes: readonly Change[]): Promise<number> {
    const result = new SpeculativeView(this.world.store).apply({ now: this.world.now, changes });
    if (!result.ok) throw new ShoalError(result.code, result.message);
    this.world.apply(changes);
    return this.world.store.index;
  }

  async #request(
    term: AbortSignal,
    nodeId: NodeId,
    kind: string,
    request: object,
    options: { signal?: AbortSignal | undefined; onProgress?: ((progress: never) => void) | undefined } = {},
  ): Promise<unknown> {
    const node = this.nodes.find(({ id }) => id === nodeId)!;
    const signal = AbortSignal.any([term, node.daemon.signal, ...(options.signal ? [options.signal] : [])]);
    const serve = async () => {
      await undefined;
      signal.throwIfAborted();
      await this.onRequest(node, kind, request as Record<string, unknown>);
      signal.throwIfAborted();
      const progress = (value: unknown) => options.onProgress?.(value as never);
      return node.handlers[kind]!(request, { signal, progress }).finally(() => this.report(node));
    };
    const served = serve().catch((error: unknown) => Promise.reject(asShoalError(error)));
    this.#requests.add(served);
    return untilAborted(served, signal);
  }

  #writers(): Task[] {
    return this.world.tasks('db').filter(({ Status }) => Status.State === 'running');
  }

  #write({ ID, NodeID }: Task): void {
    const { engine } = this.nodes.find(({ id }) => id === NodeID)!;
    if (engine.paused.has(`db.1.${ID}`)) return;
    const line = `${ID} ${this.#log.length}\n`;
    appendFileSync(engine.path('data', 'log'), line);
    this.#log += line;
  }

  async move(Force = false): Promise<void> {
    await this.client.post('/swarm/volumes/data/move', { Node: 'n2', Force });
  }

  /** Resolves when the operation ends, with its error if it failed. */
  async ended(name = 'data'): Promise<string | undefined> {
    await waitFor(() => !this.world.volume(name)!.Operation, patienceMs, 'the end of the operation');
    return this.world.volume(name)!.Outcome?.Error;
  }

  /** Waits until the task runs on `owner`, and no other node has the volume or a staging volume. */
  async runsOn(owner: TransferNode): Promise<void> {
    const copies = () =>
      this.nodes.flatMap(({ id, engine }) =>
        engine.names().flatMap((name) => (/^(data$|shoal-)/.test(name) ? `${id}/${name}` : [])),
      );
    const isSettled = () =>
      copies().join() === `${owner.id}/data` &&
      this.#writers()
        .map(({ NodeID }) => NodeID)
        .join() === owner.id;
    await waitFor(isSettled, patienceMs, `a running task and the only copy on ${owner.id}`);
    assert.equal(this.volume.NodeID, owner.id);
    assert.deepEqual((await owner.engine.inspect('data'))?.marker, this.world.marked('data').Marker);
  }

  /** Like `runsOn`, but the volume must also contain everything that was ever written to it. */
  async isCompleteOn(owner: TransferNode): Promise<void> {
    await this.runsOn(owner);
    await waitFor(() => this.#log !== '', patienceMs, 'a write');
    assert.equal(readFileSync(owner.engine.path('data', 'log'), 'utf8'), this.#log);
    assert.ok(readFileSync(owner.engine.path('data', 'payload')).equals(payload));
  }

  oldCopies({ engine }: TransferNode): string[] {
    return engine.names().filter((name) => name.startsWith('data.old-'));
  }
}
