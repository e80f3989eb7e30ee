/** An in-memory cluster whose routes, certificates and node reports are set by the test. It orders no certificates. */
import { newMeta } from '../../../manager/model/change.ts';
import type { HostCertificate, OrderFailure } from '../../../manager/model/kinds/certificates.ts';
import { asId, type CertificateId, type NodeId } from '../../../proto/objects/ids.ts';
import type { RouteServerStatus } from '../../../proto/objects/node.ts';
import { dataPlaneLabel, engineIdLabel } from '../../../proto/objects/node-labels.ts';
import type { ClusterNode, Labels } from '../../../proto/objects/objects.ts';
import { acmeAgreedLabel, acmeDirectoryLabel } from '../../../proto/routes/settings.ts';
import { serviceSpec, succeeds, TwoStacks } from '../../manager/api/access/two-stacks.ts';
import { testNode } from '../../manager/api/host.ts';
import { runShoal } from '../clusters/daemon.ts';

export const dayMs = 24 * 3_600_000;
export const serving: RouteServerStatus = { IsServing: true, Problems: [] };
const Directory = 'https://127.0.0.1:1/dir';

export class RoutedCluster {
  readonly stacks: TwoStacks;

  private constructor(stacks: TwoStacks) {
    this.stacks = stacks;
  }

  /** The cluster's clock starts at the real time, because the client uses the real time. */
  static async start(): Promise<RoutedCluster> {
    const cluster = new RoutedCluster(await TwoStacks.start());
    const { host } = cluster;
    host.clock.runShortTimers();
    host.clock.advance(Date.now() - host.clock.now());
    await succeeds(
      cluster.stacks.local.post('/networks/create', { Name: 'ingress', Driver: 'overlay', Ingress: true }),
    );
    cluster.node('h1');
    return cluster;
  }

  get host() {
    return this.stacks.host;
  }

  at(offsetMs: number): string {
    return new Date(this.host.clock.now() + offsetMs).toISOString();
  }

  shoal(...args: string[]) {
    return runShoal(['-H', `unix://${this.stacks.local.socketPath}`, ...args]);
  }

  async service(name: string, route: string, labels: Labels = {}, stack?: string): Promise<void> {
    const spec = serviceSpec(name, stack);
    const Labels = { ...spec.Labels, 'shoal.route': route, ...labels };
    await succeeds(
      this.stacks.local.post('/services/create', { ...spec, Labels, Mode: { Replicated: { Replicas: 0 } } }),
    );
  }

  /** Creates a node that can serve routes, or changes it. */
  node(name: string, fields: Partial<ClusterNode> = {}): void {
    const node = testNode(asId<NodeId>(name.padEnd(25, '0')), name, 'worker');
    const Labels = { [engineIdLabel]: name, [dataPlaneLabel]: 'vxlan' };
    const Description = { ...node.Description, Engine: { ...node.Description.Engine, Labels } };
    const stored = this.host.store.get('node', node.ID);
    const object = { ...(stored ?? { ...node, Description }), ...fields };
    this.host.apply([{ op: stored ? 'update' : 'create', kind: 'node', object }]);
  }

  agree(isAgreed = true): void {
    const cluster = this.host.store.cluster()!;
    const Labels = { [acmeDirectoryLabel]: Directory, ...(isAgreed && { [acmeAgreedLabel]: Directory }) };
    this.host.apply([
      { op: 'update', kind: 'cluster', object: { ...cluster, Spec: { ...cluster.Spec, Labels } } },
    ]);
  }

  certificate(host: string, fields: Partial<HostCertificate>): void {
    const id = asId<CertificateId>(host);
    const Version = this.host.store.get('certificate', id)?.Version;
    const object = { ...newMeta(id), ...(Version && { Version }), Private: { Key: 'secret-key' }, ...fields };
    this.host.apply([{ op: Version ? 'update' : 'create', kind: 'certificate', object }]);
  }

  #facts(daysLeft: number) {
    return {
      Issuer: 'Test CA',
      NotBefore: this.at((daysLeft - 90) * dayMs),
      NotAfter: this.at(daysLeft * dayMs),
    };
  }

  issued(daysLeft: number) {
    return { Issued: { ...this.#facts(daysLeft), Directory, Chain: 'chain' } };
  }

  own(daysLeft: number) {
    return { Own: { ...this.#facts(daysLeft), Fingerprint: 'ab', SecretIDs: [] } };
  }

  failure(Count = 2, Kind: OrderFailure['Kind'] = 'refused') {
    const times = { Since: this.at(0), RetryAt: this.at(3_600_000) };
    return {
      Failure: {
        Message: 'no DNS record',
        Remedy: 'add an A record',
        Count,
        Refusals: Count,
        Kind,
        ...times,
      },
    };
  }
}
