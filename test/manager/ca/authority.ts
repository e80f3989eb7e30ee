/** Runs a manager's certificate service on a real loopback port, with a store that is not backed by Raft. */
import { type Bootstrapped, bootstrapCluster } from '../../../manager/ca/bootstrap.ts';
import { CertificateIssuer } from '../../../manager/ca/certificate-issuer.ts';
import { registerCertificateServices } from '../../../manager/ca/certificate-service.ts';
import type { Change } from '../../../manager/model/change.ts';
import { Store } from '../../../manager/store/store.ts';
import { asId, type NodeId } from '../../../proto/objects/ids.ts';
import type { Cluster, ClusterNode, SwarmSpec } from '../../../proto/objects/objects.ts';
import { requireRole } from '../../../proto/rpc/caller-identity.ts';
import type { NodeIdentity } from '../../../proto/rpc/grpc.ts';
import { createRpcServer, type RpcServer } from '../../../proto/rpc/grpc-server.ts';
import { ShoalError } from '../../../proto/runtime/errors.ts';
import { silentLog } from '../../../proto/runtime/runtime.ts';
import { VirtualClock } from '../../simulation/effects/clock.ts';
import { seededRandom } from '../../simulation/effects/random.ts';

export class TestAuthority {
  readonly store = new Store();
  readonly clock: VirtualClock;
  readonly random = seededRandom(7);
  readonly service: CertificateIssuer;
  readonly first: Bootstrapped;
  /** The certificate that the port presents. */
  served: NodeIdentity;
  address = '';
  #server: RpcServer | undefined;
  #index = 0;

  private constructor(clock: VirtualClock, first: Bootstrapped) {
    this.clock = clock;
    this.first = first;
    this.served = first.identity;
    this.service = new CertificateIssuer({
      store: this.store,
      propose: (changes) => this.propose(changes),
      readBarrier: () => Promise.resolve(),
      clock,
      random: this.random,
      log: silentLog,
    });
  }

  /** Starts a cluster with one manager. Its clock starts at the current time, because TLS uses the real clock. */
  static async start(options: { spec?: Partial<SwarmSpec>; seed?: number } = {}): Promise<TestAuthority> {
    const clock = new VirtualClock(Date.now());
    const random = seededRandom(options.seed ?? 1);
    const authority = new TestAuthority(clock, await bootstrapCluster({ random, clock, spec: options.spec }));
    await authority.propose(authority.first.changes);
    await authority.listen();
    return authority;
  }

  propose(changes: readonly Change[]): Promise<number> {
    this.#index += 1;
    const result = this.store.applyEntry(this.#index, { now: this.clock.now(), changes });
    if (!result.ok) return Promise.reject(new ShoalError(result.code, result.message));
    return Promise.resolve(this.#index);
  }

  async listen(): Promise<void> {
    this.#server = createRpcServer({ credentials: this.first.identity });
    registerCertificateServices(this.#server, this.service, requireRole);
    this.address = `127.0.0.1:${await this.#server.listen('127.0.0.1:0')}`;
  }

  /** Sets the certificate for new connections. */
  serve(identity: NodeIdentity): void {
    this.served = identity;
    this.#server?.setIdentity(identity);
  }

  get cluster(): Cluster {
    return this.store.cluster()!;
  }

  node(id: string): ClusterNode {
    return this.store.get('node', asId<NodeId>(id))!;
  }

  /** Replaces the cluster object by the result of `edit`. */
  async edit(edit: (cluster: Cluster) => Cluster): Promise<void> {
    await this.propose([{ op: 'update', kind: 'cluster', object: edit(this.cluster) }]);
  }

  async editNode(id: string, edit: (node: ClusterNode) => ClusterNode): Promise<void> {
    await this.propose([{ op: 'update', kind: 'node', object: edit(this.node(id)) }]);
  }

  async stop(): Promise<void> {
    await this.#server?.close();
  }
}
