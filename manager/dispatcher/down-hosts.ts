/**
 * Finds the down nodes whose host still runs, so that the tasks that wait for such a node keep their traffic. In: commits, probes of hosts. Out: the
 * nodes' `Status.IsHostUp`. This module runs only on the leader.
 */

import type { NodeId } from '../../proto/objects/ids.ts';
import type { ClusterNode, Task } from '../../proto/objects/objects.ts';
import { serviceOption } from '../../proto/options/service-options.ts';
import { messageOf } from '../../proto/runtime/errors.ts';
import { delay } from '../../proto/runtime/runtime.ts';
import { isPinnedEndpoint } from '../model/pinned-tasks.ts';
import { mayStillWork } from '../model/services/kept-tasks.ts';
import { mayRunUnseen } from '../model/services/never-twice.ts';
import type { View } from '../model/view.ts';
import { volumeOnNodeOf } from '../model/volumes/location.ts';
import { type ProbeHost, probeTargetOf } from './liveness/host-probe.ts';
import { type HostSigns, isHostLost, probeTimeoutMs, withProbe } from './liveness/host-signs.ts';
import type { NodeRestartsOptions } from './node-restarts.ts';

type DownHostsOptions = Omit<NodeRestartsOptions, 'dispatcher'>;

export class DownHosts {
  readonly #options: DownHostsOptions;
  readonly #watched = new Set<NodeId>();
  #unsubscribe: (() => void) | undefined;

  constructor(options: DownHostsOptions) {
    this.#options = options;
  }

  start(): void {
    const { store } = this.#options;
    this.#unsubscribe = store.onCommit((commit) => {
      if (commit.kind !== 'changed') return;
      for (const event of commit.events)
        if (event.kind === 'node' && event.previous?.Status.State !== 'down') this.#begin(event.object);
    });
    for (const node of store.list('node')) if (node.Status.IsHostUp) this.#begin(node);
  }

  stop(): void {
    this.#unsubscribe?.();
    this.#unsubscribe = undefined;
  }

  #begin({ ID, Status }: ClusterNode): void {
    const { probeHost } = this.#options;
    if (!probeHost || Status.State !== 'down' || this.#watched.has(ID)) return;
    this.#watched.add(ID);
    void this.#watch(ID, probeHost).finally(() => this.#watched.delete(ID));
  }

  /** A host that was silent is not probed again, because it may answer after a reboot, which has ended its containers. */
  async #watch(nodeId: NodeId, probeHost: ProbeHost): Promise<void> {
    const { store, clock, selfNodeId } = this.#options;
    const { host, port } = probeTargetOf(store, nodeId, selfNodeId);
    let signs: HostSigns = { hasAnswered: true, silentProbes: 0 };
    while (this.#unsubscribe) {
      if (host !== '' && !isHostLost(signs) && isAwaited(store, nodeId)) {
        const isAnswered = await probeHost(host, port, probeTimeoutMs).catch(() => false);
        signs = withProbe(signs, isAnswered);
        if (isAnswered) await this.#record(nodeId, true);
      } else if (store.get('node', nodeId)?.Status.IsHostUp) await this.#record(nodeId, false);
      else return;
      await delay(clock, probeTimeoutMs);
    }
  }

  async #record(nodeId: NodeId, isUp: boolean): Promise<void> {
    const { store, propose, log } = this.#options;
    const node = store.get('node', nodeId);
    if (node?.Status.State !== 'down') return;
    const { IsHostUp: wasUp = false, ...others } = node.Status;
    if (wasUp === isUp) return;
    const Status = { ...others, ...(isUp && { IsHostUp: isUp }) };
    // Unlike a merge, an update is refused if the node has returned meanwhile.
    await propose([{ op: 'update', kind: 'node', object: { ...node, Status } }]).catch((error: unknown) =>
      log.debug(
        { node: nodeId, error: messageOf(error) },
        'can’t record whether the host is up; trying again',
      ),
    );
  }
}

/** Whether the node went down without notice, and has a task that waits for it. */
function isAwaited(view: View, nodeId: NodeId): boolean {
  const { State, HasLeft, HasShutDown } = view.get('node', nodeId)?.Status ?? {};
  if (State !== 'down' || HasLeft || HasShutDown) return false;
  return view
    .find('task', 'node', nodeId)
    .some((task) => mayRunUnseen(view, task) || (mayStillWork(view, task) && waits(view, task)));
}

function waits(view: View, task: Task): boolean {
  const { afterMs } = serviceOption(view.get('service', task.ServiceID)?.Spec.Labels ?? {}, 'partition');
  return afterMs > 0 || volumeOnNodeOf(view, task) !== undefined || isPinnedEndpoint(view, task);
}
