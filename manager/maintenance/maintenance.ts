/**
 * The leader's part in checking and cleaning up hosts. In: agents' streams, the cluster's settings and revisions. Out: messages to agents with the
 * cleanup policy, requests, and the items that they must keep. Timers run only while a request is pending.
 */

import type { RouteLog, RouteLogQuery } from '../../proto/api/routes.ts';
import type { CleanupItems } from '../../proto/generated/shoal/v1/CleanupItems.ts';
import type { CleanupPolicy } from '../../proto/generated/shoal/v1/CleanupPolicy.ts';
import type { HostRequest } from '../../proto/generated/shoal/v1/HostRequest.ts';
import type { HostResponse__Output as HostResponse } from '../../proto/generated/shoal/v1/HostResponse.ts';
import type { CleanupPlan, HostChecks } from '../../proto/objects/host-checks.ts';
import { asId, type NodeId, type TaskId } from '../../proto/objects/ids.ts';
import { isTerminal } from '../../proto/objects/task-state.ts';
import { cleanupPolicyOf } from '../../proto/options/cluster-settings.ts';
import { pendingReboot, rebootRefusal } from '../../proto/options/reboot.ts';
import type { DuplexHandle, Sink } from '../../proto/rpc/grpc-stream.ts';
import { type ErrorCode, ShoalError } from '../../proto/runtime/errors.ts';
import type { Clock } from '../../proto/runtime/runtime.ts';
import { shoal } from '../../proto/syntax/recommended-commands.ts';
import { mayBeResumed } from '../model/services/kept-containers.ts';
import type { Commit } from '../model/store-event.ts';
import { nodeNameById, type View } from '../model/view.ts';
import { RequestStreams } from '../node-streams/request-streams.ts';
import { type CheckScope, canBeChecked, HostCheckRun } from './host-check-run.ts';
import { imageMatcher } from './needed-images.ts';
import { readRouteLog } from './route-log.ts';

const checkTimeoutMs = 15_000;
const planTimeoutMs = 60_000;
const pruneTimeoutMs = 240_000;
const routeLogTimeoutMs = 5_000;
const streamWaitMs = 2_000;

export class Maintenance {
  readonly #store: View;
  readonly #clock: Clock;
  readonly #streams: RequestStreams<HostRequest, HostResponse>;
  readonly #candidates = new Map<NodeId, Promise<string>>();
  #isNeededImage: ((name: string) => boolean) | undefined;
  #checking: { scope: CheckScope; result: Promise<HostChecks> } | undefined;

  constructor(store: View, clock: Clock) {
    this.#store = store;
    this.#clock = clock;
    this.#streams = new RequestStreams({ clock, describe: () => 'the node' });
  }

  stop(): void {
    this.#streams.stop();
  }

  /** Must be called with each commit. */
  onCommit(commit: Commit): void {
    const concerns = (kind: string) =>
      commit.kind === 'restored' || commit.events.some((event) => event.kind === kind);
    if (concerns('revision') || concerns('service')) this.#isNeededImage = undefined;
    if (concerns('cluster')) this.#streams.notifyAll(this.#policy());
  }

  /** Opens a node's stream, and ends an earlier stream without an error. */
  watch(nodeId: NodeId, sink: Sink<HostRequest>): DuplexHandle<HostResponse> {
    this.#streams.close(nodeId);
    const stream = { nodeId, sink };
    const { close } = this.#streams.open(stream);
    this.#streams.notify(nodeId, this.#policy());
    return { report: (response) => this.#streams.onResponse(stream, response.id ?? 0, response), close };
  }

  /** Returns the items that must be kept: images of every spec that a rollback can return to, and tasks that have not ended. */
  needed({ images = [], task_ids = [] }: CleanupItems): CleanupItems {
    const store = this.#store;
    this.#isNeededImage ??= imageMatcher(
      [
        ...store.list('revision').map(({ Spec }) => Spec),
        ...store.list('service').flatMap(({ Spec, PreviousSpec }) => [Spec, PreviousSpec]),
      ].flatMap((spec) => spec?.TaskTemplate.ContainerSpec?.Image ?? []),
    );
    return {
      images: images.filter(this.#isNeededImage),
      task_ids: task_ids.filter((id) => {
        const task = store.get('task', asId<TaskId>(id));
        return task !== undefined && (!isTerminal(task.Status.State) || mayBeResumed(store, task));
      }),
    };
  }

  /** Concurrent calls share one run or wait for it, because a node can count the probes of only one run at a time. */
  async measureHosts(scope: CheckScope): Promise<HostChecks> {
    while (this.#checking && this.#checking.scope !== scope) await this.#checking.result.catch(() => {});
    const run = new HostCheckRun(this.#store, this.#clock, (...args) => this.#ask(...args));
    this.#checking ??= {
      scope,
      result: run.run(scope).finally(() => {
        this.#checking = undefined;
      }),
    };
    return this.#checking.result;
  }

  /** Removes a node's untagged images that nothing needs. Resolves with the number of removed images. */
  async pruneImages(nodeId: NodeId): Promise<number> {
    const node = this.#store.get('node', nodeId);
    if (!node || !canBeChecked(node)) {
      throw new ShoalError(
        'failed-precondition',
        `node ${nodeNameById(this.#store, nodeId)} is not ready, or runs a stock engine: remove images on its host`,
      );
    }
    const stream = this.#streams.byNode.get(nodeId);
    const prune = () => this.#ask(nodeId, { prune_images: true }, pruneTimeoutMs);
    // Retry the prune once, because a node reopens its session and stream whenever its disk becomes full or stops being full.
    const response = await prune().catch((error) =>
      this.#streams.byNode.get(nodeId) === stream ? Promise.reject(error) : prune(),
    );
    return response.removed_images ?? 0;
  }

  /** Returns what `policy` would remove from a node. */
  async planCleanup(nodeId: NodeId, policy: CleanupPolicy): Promise<CleanupPlan> {
    const node = this.#store.get('node', nodeId);
    const refusal = (reason: string) =>
      new ShoalError('failed-precondition', `node ${nodeNameById(this.#store, nodeId)} ${reason}`);
    if (node?.Status.State !== 'ready') throw refusal('is not ready: start it, and try again');
    // Docker Engine workers don't support cleanup policies.
    if (!canBeChecked(node)) return { Items: [] };
    const response = await this.#ask(nodeId, { plan_cleanup: policy }, planTimeoutMs);
    if (!response.cleanup_plan_json) throw refusal(`has sent a plan in a wrong form: see "${shoal} doctor"`);
    return JSON.parse(response.cleanup_plan_json);
  }

  /** Asks the agent of a node that is drained for a reboot to reboot its host. */
  async reboot(nodeId: NodeId, force: boolean): Promise<void> {
    const node = this.#store.get('node', nodeId);
    const name = nodeNameById(this.#store, nodeId);
    const pending = node && pendingReboot(node.Spec);
    if (!pending)
      throw new ShoalError(
        'failed-precondition',
        `node ${name} is not drained for a reboot: use "${shoal} node reboot ${name}"`,
      );
    const refusal = rebootRefusal(node, this.#store.list('node'), force);
    // A repeated request finds the node down, and the client then waits.
    if (refusal)
      throw new ShoalError(node.Status.State === 'ready' ? 'failed-precondition' : 'unavailable', refusal);
    await this.#ask(nodeId, { end_boot: pending.bootId }, checkTimeoutMs, 'failed-precondition');
  }

  /** Returns why a worker can't become a manager. Returns '' if it can, and also if the node doesn't answer. */
  promotionObstacle(nodeId: NodeId): Promise<string> {
    const node = this.#store.get('node', nodeId);
    if (!node || !canBeChecked(node)) return Promise.resolve('');
    const check =
      this.#candidates.get(nodeId) ??
      this.#ask(nodeId, { check_promotion: true })
        .then(
          ({ promotion_obstacle = '' }) => promotion_obstacle,
          () => '',
        )
        .finally(() => this.#candidates.delete(nodeId));
    this.#candidates.set(nodeId, check);
    return check;
  }

  /** Whether `promotionObstacle` is checking the node right now. */
  isCandidate(nodeId: NodeId): boolean {
    return this.#candidates.has(nodeId);
  }

  readRouteLog(query: RouteLogQuery): Promise<RouteLog> {
    return readRouteLog(this.#store, query, (id, request) => this.#ask(id, request, routeLogTimeoutMs));
  }

  /** An error that the node reports gets the code `failure`. */
  async #ask(
    nodeId: NodeId,
    request: HostRequest,
    timeoutMs = checkTimeoutMs,
    failure: ErrorCode = 'unavailable',
  ): Promise<HostResponse> {
    if (!this.#streams.byNode.has(nodeId)) await this.#streams.awaitOpen(nodeId, streamWaitMs);
    const response = await this.#streams.request(nodeId, (id) => ({ ...request, id }), { timeoutMs });
    if (response.error) throw new ShoalError(failure, response.error);
    return response;
  }

  #policy(): HostRequest {
    return { policy: cleanupPolicyOf(this.#store.cluster()?.Spec) };
  }
}
