/**
 * Runs the components that exist only on the leader. They start when this manager has become the leader and has applied all earlier entries, and stop
 * when it loses the leadership. They keep all lasting state in the store, so that the next leader continues where this leader stopped.
 */

import { asId, type NodeId } from '../../proto/objects/ids.ts';
import { compareTaskStates } from '../../proto/objects/task-state.ts';
import { isShoalError, messageOf } from '../../proto/runtime/errors.ts';
import type { Runtime, Timer } from '../../proto/runtime/runtime.ts';
import { allocate, networkReconciler } from '../allocator/allocator.ts';
import { networkKeyRotation } from '../ca/network-keys.ts';
import { rootRotation } from '../ca/rotation.ts';
import { CertificateOrders, type CertificateOrdersOptions } from '../certificates/certificates.ts';
import { Dispatcher } from '../dispatcher/dispatcher.ts';
import { DownHosts } from '../dispatcher/down-hosts.ts';
import { hostCheck } from '../dispatcher/liveness/host-probe.ts';
import { NodeRestarts, type NodeRestartsOptions } from '../dispatcher/node-restarts.ts';
import { ExecDispatcher } from '../exec/exec-dispatcher.ts';
import { LogBroker } from '../logs/broker.ts';
import { readLogs } from '../logs/reader.ts';
import { Maintenance } from '../maintenance/maintenance.ts';
import { upgradeStep } from '../migrations/upgrade-step.ts';
import type { Change, Propose } from '../model/change.ts';
import { areManagersUpgraded, featureVersionOf } from '../model/feature-version.ts';
import { imageExpiry } from '../model/images/image-changes.ts';
import { projectImages } from '../model/images/project-images.ts';
import type { UsageOf } from '../model/services/autoscaling.ts';
import type { Commit, StoreEvent } from '../model/store-event.ts';
import { autoscaler } from '../orchestrator/autoscale.ts';
import { reconcilers } from '../orchestrator/orchestrator.ts';
import type { RaftNode } from '../raft/raft-node.ts';
import { certificateRecords } from '../routes/certificate-records.ts';
import { RoutePublisher } from '../routes/route-publisher.ts';
import { routeStatusExpiry } from '../routes/server-status.ts';
import { avoidanceReconciler } from '../scheduler/avoidance.ts';
import { rebalanceAfterReboots, rebalancer } from '../scheduler/rebalance.ts';
import { schedulerReconciler } from '../scheduler/scheduler.ts';
import { deploymentOutcomes } from '../stack/outcomes.ts';
import type { Store } from '../store/store.ts';
import { UsageCollector } from '../usage/usage-collector.ts';
import { backupScheduler } from '../volumes/backups/backup-scheduler.ts';
import { type ClusterBackupOptions, ClusterBackups } from '../volumes/backups/cluster-backups.ts';
import { RepositoryChecks } from '../volumes/backups/repository-checks.ts';
import { TargetTests } from '../volumes/backups/target-tests.ts';
import { declaredVolumes } from '../volumes/declared-volumes.ts';
import { VolumeCleanup } from '../volumes/operations/cleanup.ts';
import { VolumeOperations } from '../volumes/operations/operations.ts';
import { volumeOwnership } from '../volumes/ownership.ts';
import { ImageKeeper } from '../volumes/replication/image-keeper.ts';
import { PairOrders } from '../volumes/replication/pair-orders.ts';
import { pairReconciler } from '../volumes/replication/pair-reconciler.ts';
import { runners } from '../volumes/runners.ts';
import { VolumeHosts } from '../volumes/volume-hosts.ts';
import { ClockMonitor, type ClockReader } from './clock-monitor.ts';
import { FailureRecorder } from './failure-recorder.ts';
import { HostChecker, type HostCheckerOptions } from './host-checker.ts';
import { ImageChecker, type ImageCheckerOptions } from './image-checker.ts';
import { type LoopOptions, ReconcileLoop } from './reconcile-loop.ts';
import { isSettledWorker, planRoles } from './role-manager.ts';

const rolePeriodMs = 500;
const lastLines = { serviceIds: [], stdout: true, stderr: true, follow: false };

export interface LeaderOptions extends Runtime {
  readonly store: Store;
  readonly raft: RaftNode;
  /** Proposes changes while this manager is the leader. Proposals are refused as soon as another manager leads. */
  readonly propose: Propose;
  readonly selfNodeId: string;
  readonly sealedBackup: ClusterBackupOptions['sealedBackup'];
  readonly probeHost?: NodeRestartsOptions['probeHost'];
  /** When absent, the clocks of other managers are not compared. */
  readonly clockReader?: ClockReader | undefined;
  /** When absent, no certificates are ordered. */
  readonly ordering?: Pick<CertificateOrdersOptions, 'acme' | 'resolver'>;
  readonly countImageCopies?: HostCheckerOptions['countImageCopies'];
  /** When absent, the services' tags are not checked. */
  readonly lookUpImage?: ImageCheckerOptions['lookUpImage'] | undefined;
  readonly observeSchedulingDelay?: (delayMs: number) => void;
  readonly observeConvergence?: ((tookMs: number) => void) | undefined;
  /** Whether agents are waiting for this manager to accept their connections. */
  readonly isBehind?: (() => boolean) | undefined;
  /** Whether a demoted manager may leave, which requires that the other managers have all its data. Polled until it returns true. */
  readonly mayLeave?: (nodeId: string) => boolean;
  /** Creates the reconcilers. Defaults to `decisions`. */
  readonly decide?: (usage: UsageOf) => Decisions;
}

/** The reconcilers of the loop, and the function that completes their changes. */
export type Decisions = Pick<LoopOptions, 'reconcilers' | 'finish'>;

/** Creates the cluster's reconcilers for one term as leader. `usage` returns a task's latest resource usage sample. */
export function decisions(usage: UsageOf): Decisions {
  return {
    reconcilers: [
      networkReconciler(),
      // This comes first, so that an update doesn't go on after its deployment has failed.
      deploymentOutcomes,
      ...reconcilers,
      pairReconciler(),
      declaredVolumes,
      volumeOwnership,
      autoscaler(usage),
      schedulerReconciler(),
      backupScheduler,
      imageExpiry,
      projectImages,
      certificateRecords,
      routeStatusExpiry,
      rebalancer(),
      rebalanceAfterReboots,
      avoidanceReconciler(),
      rootRotation,
      networkKeyRotation,
    ],
    finish: allocate,
  };
}

/** A component that runs for one term as leader. */
interface LeaderComponent {
  start?(): void;
  onCommit?(commit: Commit): void;
  /** `leaderAddress` names the new leader when it is known. */
  stop(leaderAddress: string | undefined): void;
}

export class Leader {
  readonly dispatcher: Dispatcher;
  readonly restarts: NodeRestarts;
  readonly logs: LogBroker;
  readonly execDispatcher: ExecDispatcher;
  readonly usage: UsageCollector;
  readonly maintenance: Maintenance;
  readonly hostChecker: HostChecker;
  readonly volumeHosts: VolumeHosts;
  readonly routes: RoutePublisher;
  readonly #components: LeaderComponent[] = [];
  readonly #options: LeaderOptions;
  readonly #loop: ReconcileLoop;
  readonly #stops: (() => void)[] = [];
  #roleTimer: Timer | undefined;
  #isMatchingRoles = false;
  #stopped = false;

  constructor(options: LeaderOptions) {
    this.#options = options;
    const { store, propose, clock } = options;
    const isHostUp = options.probeHost && hostCheck(options.probeHost, store, options.selfNodeId);
    this.dispatcher = new Dispatcher({ ...options, isHostUp });
    this.restarts = new NodeRestarts({ ...options, dispatcher: this.dispatcher });
    this.#add(new DownHosts(options));
    this.logs = this.#add(new LogBroker(options));
    this.execDispatcher = this.#add(new ExecDispatcher(store));
    this.usage = this.#add(new UsageCollector(options));
    this.maintenance = this.#add(new Maintenance(store, clock));
    this.hostChecker = this.#add(
      new HostChecker({ ...options, measure: (scope) => this.maintenance.measureHosts(scope) }),
    );
    this.volumeHosts = this.#add(new VolumeHosts(options));
    this.routes = this.#add(new RoutePublisher(options));
    const progress = (token: string) => this.routes.progress(token);
    const outputOf = (taskId: string, signal: AbortSignal, tail = 20) =>
      readLogs(
        (...args) => this.logs.subscribe(...args),
        { ...lastLines, taskIds: [taskId], tail },
        signal,
        clock,
      );
    this.#add(new FailureRecorder({ ...options, outputOf }));
    if (options.ordering)
      this.#add(new CertificateOrders({ ...options, ...options.ordering, progress, outputOf }));
    this.#add(new ClusterBackups(options));
    if (options.lookUpImage) this.#add(new ImageChecker({ ...options, lookUpImage: options.lookUpImage }));
    const { clockReader, raft } = options;
    const operations = { ...options, hosts: this.volumeHosts, members: () => raft.status().members };
    this.#add(new VolumeOperations(operations, runners));
    this.#add(new VolumeCleanup(operations));
    this.#add(new RepositoryChecks(operations));
    this.#add(new TargetTests(operations));
    this.#add(new ImageKeeper(operations));
    this.#add(new PairOrders(operations));
    if (clockReader)
      this.#add(new ClockMonitor({ ...options, clockReader, members: () => raft.status().members }));
    this.#loop = new ReconcileLoop({
      ...options,
      // Entries are applied in order, so once an empty entry is applied, all earlier entries are applied too.
      async settle() {
        await propose([]);
      },
      ...(options.decide ?? decisions)(this.usage.usageOf),
    });
  }

  #add<Component extends LeaderComponent>(component: Component): Component {
    this.#components.push(component);
    return component;
  }

  start(): void {
    this.dispatcher.start();
    this.restarts.start();
    for (const component of this.#components) component.start?.();
    this.#loop.start();
    this.#stops.push(this.#options.store.onCommit((commit) => this.#observe(commit)));
    this.#stops.push(this.#options.raft.onChange(() => void this.#matchRoles()));
    this.#scheduleRoleStep();
  }

  /** Stops everything. Agents get the new leader's address when it is known. */
  stop(leaderAddress: string | undefined): void {
    if (this.#stopped) return;
    this.#stopped = true;
    this.#roleTimer?.cancel();
    for (const stop of this.#stops) stop();
    this.#loop.stop();
    this.restarts.stop();
    this.dispatcher.stop(leaderAddress);
    for (const component of this.#components) component.stop(leaderAddress);
  }

  #scheduleRoleStep(): void {
    this.#roleTimer = this.#options.clock.after(rolePeriodMs, () => {
      void this.#matchRoles().finally(() => {
        if (!this.#stopped) this.#scheduleRoleStep();
      });
    });
  }

  /** Runs one step of syncing nodes' roles and the feature version with the Raft group. The next step retries failed changes. */
  async #matchRoles(): Promise<void> {
    if (this.#isMatchingRoles || this.#stopped) return;
    this.#isMatchingRoles = true;
    const { raft, store, propose, log } = this.#options;
    try {
      const plan = planRoles(store, raft.status());
      if (plan.changes.length > 0) await propose(plan.changes);
      for (const role of plan.roles) await this.#proposeUnlessChanged(role);
      for (const nodeId of plan.removals) await this.#removeFromGroup(nodeId);
      await this.#upgrade();
    } catch (error) {
      if (!isShoalError(error, 'not-leader'))
        log.warn(
          { error: messageOf(error) },
          'can’t update the Raft members to match the nodes’ roles yet; trying again',
        );
    } finally {
      this.#isMatchingRoles = false;
    }
  }

  async #upgrade(): Promise<void> {
    const { store, raft, log } = this.#options;
    const { members, raftId } = raft.status();
    const others = members.filter((member) => member.raftId !== raftId);
    const changes = upgradeStep(store, others);
    if (changes.length === 0) return;
    await this.#proposeUnlessChanged(changes);
    if (areManagersUpgraded(store))
      log.info(
        { featureVersion: featureVersionOf(store) },
        'all managers are upgraded; the previous release can no longer manage this cluster',
      );
  }

  /** Proposes `changes` and ignores conflicts. The next step handles an object that was changed concurrently. */
  async #proposeUnlessChanged(changes: readonly Change[]): Promise<void> {
    try {
      await this.#options.propose(changes);
    } catch (error) {
      if (!isShoalError(error, 'out-of-sequence') && !isShoalError(error, 'not-found')) throw error;
    }
  }

  /** Removes a manager from the Raft group. If that would lose the quorum, the manager is skipped and other removals continue. */
  async #removeFromGroup(nodeId: string): Promise<void> {
    const { raft, selfNodeId, log } = this.#options;
    try {
      // A demoted leader first transfers its leadership. The next leader removes it from the group.
      if (nodeId === selfNodeId) await raft.transferLeadership();
      else if (this.#mayLeave(nodeId)) await raft.removeMember(nodeId);
    } catch (error) {
      if (isShoalError(error, 'not-leader')) throw error;
      // A membership change in progress has already removed the manager.
      if (isShoalError(error, 'not-found')) return;
      log.warn(
        { node: nodeId, error: messageOf(error) },
        'a manager can’t be removed from the Raft group yet; trying again',
      );
    }
  }

  /** A node that was removed from the cluster may always leave the group. */
  #mayLeave(nodeId: string): boolean {
    const { store, mayLeave } = this.#options;
    return !store.get('node', asId<NodeId>(nodeId)) || (mayLeave?.(nodeId) ?? true);
  }

  #observe(commit: Commit): void {
    for (const component of this.#components) component.onCommit?.(commit);
    if (commit.kind !== 'changed') return;
    for (const event of commit.events) {
      if (event.kind === 'node' && changesRole(event)) void this.#matchRoles();
      if (event.kind !== 'task' || event.op !== 'update') continue;
      const wasWaiting =
        event.previous !== undefined && compareTaskStates(event.previous.Status.State, 'assigned') < 0;
      if (wasWaiting && compareTaskStates(event.object.Status.State, 'assigned') >= 0) {
        this.#options.observeSchedulingDelay?.(commit.now - Date.parse(event.object.CreatedAt));
      }
    }
  }
}

/** Whether a node's change must trigger a role step at once. The periodic step handles all other changes. */
function changesRole({ op, object, previous }: Extract<StoreEvent, { kind: 'node' }>): boolean {
  if (op === 'create' && isSettledWorker(object)) return false;
  return object.Spec.Role !== previous?.Spec.Role || object.Private.Role !== previous?.Private.Role;
}
