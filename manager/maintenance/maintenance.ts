/**
 * The leader's part in checking and cleaning hosts. In: agents' streams, the cluster's settings and revisions. Out: the
 * cleanup policy and requests to agents, and what they must not remove. It has no timer while nothing is asked.
 */

import type { CleanupItems } from '../../proto/generated/shoal/v1/CleanupItems.ts';
import type { CleanupPolicy } from '../../proto/generated/shoal/v1/CleanupPolicy.ts';
import type { HostRequest } from '../../proto/generated/shoal/v1/HostRequest.ts';
import type { HostResponse__Output as HostResponse } from '../../proto/generated/shoal/v1/HostResponse.ts';
import type { CleanupPlan, HostChecks } from '../../proto/objects/host-checks.ts';
import { asId, type NodeId, type TaskId } from '../../proto/objects/ids.ts';
import { isTerminal } from '../../proto/objects/task-state.ts';
import { hasCapability } from '../../proto/options/agent-capabilities.ts';
import { cleanupPolicyOf } from '../../proto/options/cluster-settings.ts';
import type { DuplexHandle, Sink } from '../../proto/rpc/grpc-stream.ts';
import { ShoalError } from '../../proto/runtime/errors.ts';
import { type Clock, delay, within } from '../../proto/runtime/runtime.ts';
import type { Commit } from '../model/store-event.ts';
import type { View } from '../model/view.ts';
import { canBeChecked, HostCheckRun } from './host-check-run.ts';
import { imageMatcher } from './needed-images.ts';

const checkTimeoutMs = 15_000;
const planTimeoutMs = 60_000;
const pruneTimeoutMs = 240_000;
/** A node is ready a moment before its stream is open. */
const streamWaitMs = 2_000;

interface Watcher {
  readonly sink: Sink<HostRequest>;
  /** By the id of the request. */
  readonly pending: Map<number, (response: HostResponse) => void>;
}

export class Maintenance {
  readonly #store: View;
  readonly #clock: Clock;
  readonly #watchers = new Map<NodeId, Watcher>();
  #lastRequestId = 0;
  #isNeededImage: ((name: string) => boolean) | undefined;
  #checking: Promise<HostChecks> | undefined;

  constructor(store: View, clock: Clock) {
    this.#store = store;
    this.#clock = clock;
  }

  stop(): void {
    for (const nodeId of [...this.#watchers.keys()]) this.#close(nodeId);
  }

  /** Must be called with each commit. */
  onCommit(commit: Commit): void {
    const concerns = (kind: string) =>
      commit.kind === 'restored' || commit.events.some((event) => event.kind === kind);
    if (concerns('revision') || concerns('service')) this.#isNeededImage = undefined;
    if (concerns('cluster')) for (const { sink } of this.#watchers.values()) this.#sendPolicy(sink);
  }

  /** Opens a node's stream, which replaces an earlier one. */
  watch(nodeId: NodeId, sink: Sink<HostRequest>): DuplexHandle<HostResponse> {
    this.#close(nodeId);
    const watcher: Watcher = { sink, pending: new Map() };
    this.#watchers.set(nodeId, watcher);
    this.#sendPolicy(sink);
    return {
      report: (response) => watcher.pending.get(response.id ?? 0)?.(response),
      close: () => {
        if (this.#watchers.get(nodeId) === watcher) this.#close(nodeId);
      },
    };
  }

  /** Those of the items that must stay: images of every spec that a rollback can return to, and tasks that have not ended. */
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
        return task !== undefined && !isTerminal(task.Status.State);
      }),
    };
  }

  /** Simultaneous calls share one run, because a node counts the probes of one at a time. */
  checkHosts(): Promise<HostChecks> {
    this.#checking ??= new HostCheckRun(this.#store, this.#clock, (id, request) => this.#ask(id, request))
      .run()
      .finally(() => {
        this.#checking = undefined;
      });
    return this.#checking;
  }

  /** Removes a node's images without a tag that nothing needs. Resolves with their number. */
  async pruneImages(nodeId: NodeId): Promise<number> {
    const node = this.#store.get('node', nodeId);
    if (!node || !canBeChecked(node)) {
      throw new ShoalError(
        'failed-precondition',
        `node ${node?.Description.Hostname || nodeId} is not ready, or runs a stock engine or an older shoald: remove images on its host`,
      );
    }
    const watcher = this.#watchers.get(nodeId);
    const prune = () => this.#ask(nodeId, { prune_images: true }, pruneTimeoutMs);
    // A node reports that its disk is full, or no longer full, in a new session, which replaces its stream.
    const response = await prune().catch((error) =>
      this.#watchers.get(nodeId) === watcher ? Promise.reject(error) : prune(),
    );
    return response.removed_images ?? 0;
  }

  /** What `policy` would remove on a node. */
  async planCleanup(nodeId: NodeId, policy: CleanupPolicy): Promise<CleanupPlan> {
    const node = this.#store.get('node', nodeId);
    const refusal = (reason: string) =>
      new ShoalError('failed-precondition', `node ${node?.Description.Hostname || nodeId} ${reason}`);
    if (node?.Status.State !== 'ready') throw refusal('is not ready: start it, and try again');
    // Stock engines and agents of 0.1.0 follow no policy.
    if (!canBeChecked(node)) return { Items: [] };
    if (!hasCapability(node.Description.Engine.Labels, 'cleanup-plans'))
      throw refusal(
        'runs an older shoald, which has no dry run and also removes stopped containers with volumes or a restart policy: upgrade it',
      );
    const response = await this.#ask(nodeId, { plan_cleanup: policy }, planTimeoutMs);
    return JSON.parse(response.cleanup_plan_json ?? '');
  }

  async #ask(nodeId: NodeId, request: HostRequest, timeoutMs = checkTimeoutMs): Promise<HostResponse> {
    if (!this.#watchers.has(nodeId)) await delay(this.#clock, streamWaitMs);
    const watcher = this.#watchers.get(nodeId);
    if (!watcher) throw new ShoalError('unavailable', 'the node is not connected to the leader');
    const id = ++this.#lastRequestId;
    const responded = new Promise<HostResponse>((resolve) => watcher.pending.set(id, resolve));
    void watcher.sink.send({ ...request, id });
    const response = await within(this.#clock, timeoutMs, responded);
    watcher.pending.delete(id);
    if (!response) throw new ShoalError('timeout', `the node did not answer within ${timeoutMs / 1000} s`);
    if (response.error) throw new ShoalError('unavailable', response.error);
    return response;
  }

  #sendPolicy(sink: Sink<HostRequest>): void {
    void sink.send({ policy: cleanupPolicyOf(this.#store.cluster()?.Spec) });
  }

  #close(nodeId: NodeId): void {
    const watcher = this.#watchers.get(nodeId);
    if (!watcher) return;
    this.#watchers.delete(nodeId);
    watcher.sink.end();
    for (const respond of watcher.pending.values())
      respond({ error: 'the node’s connection to the leader ended' });
  }
}
