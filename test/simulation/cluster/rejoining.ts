/**
 * Simulates the operator for nodes that were removed, or whose certificate expired too long ago. Such a node leaves and joins
 * again with a token, and its old node object is removed.
 */

import { removal } from '../../../manager/api/docker/nodes.ts';
import { nodeIdLabel } from '../../../proto/objects/container-labels.ts';
import type { NodeId } from '../../../proto/objects/ids.ts';
import { newId } from '../../../proto/objects/ids.ts';
import type { Cluster, NodeRole } from '../../../proto/objects/objects.ts';
import type { NodeIdentity } from '../../../proto/rpc/grpc.ts';
import { messageOf } from '../../../proto/runtime/errors.ts';
import { packageVersion } from '../../../proto/runtime/version.ts';
import { certificateText } from './certificates.ts';
import type { ClusterView } from './cluster-view.ts';
import type { Machine } from './machine.ts';

/** Returns a machine's initial certificate, which is recorded in the cluster's first log entry. */
export function firstCertificate(
  cluster: Cluster,
  machine: Machine,
  role: NodeRole,
  now: number,
): { requestPem: string; identity: NodeIdentity } {
  const keyPem = machine.newKey();
  const requestPem = `request for ${keyPem}`;
  const { nodeId } = machine;
  const certificatePem = certificateText(cluster, { requestPem, nodeId, role }, now);
  return { requestPem, identity: { certificatePem, keyPem, rootsPem: '' } };
}

export class Rejoining {
  readonly #cluster: ClusterView;
  readonly #busy = new Set<Machine>();
  /** Machines that have to join again, with the key of their certificate request. */
  readonly #requests = new Map<Machine, string>();
  /** The node ids that machines had before they rejoined. These old nodes and their containers have to be removed. */
  readonly #former = new Map<NodeId, Machine>();

  constructor(cluster: ClusterView) {
    this.#cluster = cluster;
  }

  updateMembership(machine: Machine): void {
    this.#removePreviousNodes(machine);
    const reason = machine.removalReason();
    const isOut = reason !== undefined && (!machine.hasLog || machine.refusal !== undefined);
    if (isOut && !this.#requests.has(machine)) {
      this.#checkRefusal(machine);
      // The manager had received nothing from the cluster yet when its certificate expired.
      if (machine.hasLog) void machine.wipe();
      this.#cluster.trace.note(`${machine.name}: is out (${reason.slice(0, 90)}): leaves and joins anew`);
      this.#requests.set(machine, machine.newKey());
    }
    const keyPem = this.#requests.get(machine);
    if (keyPem === undefined || machine.isOff || this.#busy.has(machine)) return;
    this.#busy.add(machine);
    this.#join(machine, keyPem)
      .catch((error: unknown) => this.#cluster.trace.note(`${machine.name}: not yet: ${messageOf(error)}`))
      .finally(() => this.#busy.delete(machine));
  }

  /** Reports a violation when a node is refused without cause. Valid causes are its removal, and a certificate that expired too long ago. */
  #checkRefusal(machine: Machine): void {
    const { scope, invariants, hasOneHistory } = this.#cluster;
    const node = this.#cluster.leader()?.manager.store.get('node', machine.nodeId);
    if (machine.refusal === undefined || scope.certificates.Labels || !hasOneHistory || !node) return;
    invariants.violate('comes-back', `${machine.name} was not let in again: ${machine.refusal}`);
  }

  /** Joins the cluster, and retries until the join succeeds. Every retry sends the same certificate request, so that the managers recognise it. */
  async #join(machine: Machine, keyPem: string): Promise<void> {
    const leader = this.#cluster.leader();
    if (leader === undefined) return;
    const { agent } = machine;
    if (agent && agent.agent.session.kind !== 'stopped') {
      await new Promise<void>((resolve, reject) => {
        agent.process.onDeath(() => reject(new Error('the agent died while it left')));
        agent.agent.leave().then(() => resolve(), reject);
      });
    }
    const requestPem = `request for ${keyPem}`;
    const certificatePem = await this.#cluster.ask(this.#cluster.machine(leader.machine), async (manager) => {
      await manager.readBarrier();
      const { ID: id, JoinTokens } = manager.store.cluster()!;
      // State that an earlier version wrote may have no join token.
      const token = JoinTokens.Worker || 'worker-token';
      if (JoinTokens.Worker === '') {
        const fields = { JoinTokens: { ...JoinTokens, Worker: token } };
        await manager.propose([{ op: 'merge', kind: 'cluster', id, fields }]);
      }
      const nodeId = await manager.certificates.issue({
        applicant: { kind: 'joiner', token },
        requestPem,
        availability: 'active',
        release: packageVersion(),
      });
      return (await manager.certificates.status(nodeId)).certificatePem;
    });
    this.#requests.delete(machine);
    this.#former.set(machine.nodeId, machine);
    machine.become({ certificatePem, keyPem, rootsPem: '' });
    this.#cluster.startAgent(machine);
  }

  /** Removes the machine's old node from the cluster. Also removes containers that remained because the engine was unreachable when the node left. */
  #removePreviousNodes(machine: Machine): void {
    for (const [id, owner] of this.#former) {
      if (owner !== machine) continue;
      const left = machine.engine.states().filter(({ labels }) => labels[nodeIdLabel] === id);
      for (const container of left) void machine.engine.remove(container.id).catch(() => {});
      const leader = this.#cluster.leader();
      const node = leader?.manager.store.get('node', id);
      if (leader && node && node.Status.State !== 'ready' && !this.#busy.has(machine)) {
        this.#busy.add(machine);
        this.#cluster
          .ask(this.#cluster.machine(leader.machine), async (manager) => {
            await manager.readBarrier();
            const known = manager.store.get('node', id);
            if (known === undefined) return;
            if (known.Spec.Role === 'worker') {
              await manager.propose(
                removal(manager.store, known, true, this.#cluster.clock.now(), () =>
                  newId(this.#cluster.random),
                ),
              );
              return;
            }
            // The node was promoted again a moment ago, so it has to be demoted first.
            const fields = { Spec: { ...known.Spec, Role: 'worker' as const } };
            await manager.propose([{ op: 'merge', kind: 'node', id, fields }]);
          })
          .catch(() => {})
          .finally(() => this.#busy.delete(machine));
      }
    }
  }
}
