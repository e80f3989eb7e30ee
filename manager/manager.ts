/**
 * A manager: one member of the Raft group with the cluster's state.
 *
 * In: its disk, its transport to other managers, clock and random source; requests from the API and from agents. Out:
 * the replicated store, and the leader's components while it leads. It only connects the components and makes no
 * decisions. It uses no sockets (server.ts binds it to the cluster's port), so that the simulator runs it unchanged.
 */

import pLimit from 'p-limit';
import { type Problem, problemFor } from '../proto/api/problems.ts';
import {
  type BackupFacts,
  type BackupFormat,
  latestBackupFormat,
  sealBackup,
} from '../proto/backup/backup-file.ts';
import type { NodeId } from '../proto/objects/ids.ts';
import { sameValue } from '../proto/objects/spec-normalization.ts';
import { quorumLostAfterMs } from '../proto/options/isolation.ts';
import type { NodeIdentity } from '../proto/rpc/grpc.ts';
import { isShoalError, ShoalError } from '../proto/runtime/errors.ts';
import { poll, type Random } from '../proto/runtime/runtime.ts';
import { packageVersion } from '../proto/runtime/version.ts';
import { allocate } from './allocator/allocator.ts';
import type { ManagedCluster } from './api/api-host.ts';
import type { RestoredState } from './backup/restore.ts';
import { type Authority, CertificateIssuer, x509Authority } from './ca/certificate-issuer.ts';
import type { Dispatcher } from './dispatcher/dispatcher.ts';
import { KeySealer, type KeySealerOptions } from './key-sealer.ts';
import type { Leader, LeaderOptions } from './leader/leader.ts';
import { Leadership } from './leader/leadership.ts';
import { refuseReplaced } from './leader/role-manager.ts';
import { isMigrated } from './migrations/upgrade-step.ts';
import { dismissal } from './model/access/dismissed-managers.ts';
import { type ApplyResult, type Change, type Entry, encodeEntry } from './model/change.ts';
import { requireManagerRelease } from './model/feature-version.ts';
import { movedTagNotes } from './model/images/image-check.ts';
import { timeoutFactorOf } from './model/timeout-factor.ts';
import type { View } from './model/view.ts';
import { recoveryChanges } from './model/volumes/recovery.ts';
import type { Post } from './notifications/http-post.ts';
import { Notifier } from './notifications/notifications.ts';
import { ProblemList } from './problems/problem-list.ts';
import { createRaftNode } from './raft/node-factory.ts';
import type {
  Member,
  ProposalResult,
  RaftNode,
  RaftStart,
  RaftStatus,
  RaftTransport,
} from './raft/raft-node.ts';
import type { RaftNodeOptions } from './raft/settings.ts';
import { RefusalRecorder } from './reports/refusal-recorder.ts';
import { Store } from './store/store.ts';
import { replicationProblems } from './volumes/replication/replication-problems.ts';
import { volumeAdviser } from './volumes/volume-advice.ts';

/** The options that a manager passes on to the leader's components. */
type LeaderSettings = Omit<LeaderOptions, 'store' | 'raft' | 'propose' | 'selfNodeId' | 'sealedBackup'>;

export interface ManagerOptions extends KeySealerOptions, LeaderSettings {
  readonly nodeId: NodeId;
  readonly start: RaftStart;
  /** The first entry of a new cluster. Used only when start.kind is 'bootstrap'. */
  readonly firstChanges?: readonly Change[];
  /** The state before the first entry. Used only when start.kind is 'bootstrap' and start.after is set. */
  readonly restored?: RestoredState;
  readonly transport: RaftTransport;
  readonly observeCommit?: (latencyMs: number) => void;
  /** Called when the member can't continue (a damaged log, a disk error): the process should exit. */
  readonly onFailure: (error: unknown) => void;
  /** An empty store to use; created when absent. */
  readonly store?: Store;
  /** Issues and reads certificates. Defaults to an authority that uses the cluster's key. */
  readonly authority?: Authority;
  /** Sends requests to webhooks. When absent, as during a backup verification, no notifications are sent. */
  readonly post?: Post;
  /** Lists the problems that are sent to webhooks. Defaults to the manager's own list, and the notes about outdated images. */
  readonly listProblems?: () => readonly Problem[];
  /** Overrides Raft's default settings. */
  readonly tuning?: Pick<
    RaftNodeOptions,
    'tickMs' | 'electionTicks' | 'snapshotEntries' | 'keepEntries' | 'proposalTimeoutMs' | 'appliedBytes'
  >;
}

/** The index of a bootstrap's snapshot, which includes the first entry. */
const bootstrapIndex = 1;
const raftIdBytes = 6;
const applyPollMs = 5;
const migrationWaitMs = 5_000;
const selfIssueTimeoutMs = 10_000;
/** The maximum number of allocation attempts for a proposal whose addresses are taken by concurrent proposals. */
const maxAllocations = 10;

export class Manager {
  readonly store: Store;
  readonly raft: RaftNode;
  readonly certificates: CertificateIssuer;
  readonly problems: ProblemList;
  readonly refusals: RefusalRecorder;
  readonly nodeId: NodeId;
  readonly notifier: Notifier | undefined;
  readonly #options: ManagerOptions;
  readonly #keySealer: KeySealer;
  readonly #leadership: Leadership;
  #stopped = false;
  /** Since when this manager has known no leader, on the monotonic clock. */
  #leaderlessSinceMs: number | undefined;
  readonly #stopWatching: () => void;
  /** Runs one proposal with allocations at a time. */
  readonly #allocating = pLimit(1);

  private constructor(options: ManagerOptions, store: Store, raft: RaftNode) {
    this.#options = options;
    this.store = store;
    this.raft = raft;
    this.nodeId = options.nodeId;
    this.certificates = new CertificateIssuer({
      ...options,
      store,
      propose: (changes) => this.propose(changes),
      readBarrier: () => this.readBarrier(),
    });
    this.problems = new ProblemList(store, options.clock, volumeAdviser, replicationProblems);
    this.refusals = new RefusalRecorder({ ...options, store, propose: (changes) => this.propose(changes) });
    this.#keySealer = new KeySealer(options, store, raft);
    const propose = (changes: readonly Change[]) => this.#proposeAsLeader(changes);
    const sealedBackup = (key: string) => this.sealedBackup(key);
    this.#leadership = new Leadership({
      ...options,
      store,
      raft,
      propose,
      sealedBackup,
      selfNodeId: this.nodeId,
    });
    this.notifier =
      options.post &&
      new Notifier({
        ...options,
        post: options.post,
        store,
        problems:
          options.listProblems ??
          (() => [...this.problems.list().map((one) => problemFor('others', one)), ...movedTagNotes(store)]),
        raftStatus: () => raft.status(),
        leading: () => this.leading(),
        propose: (changes) => this.propose(changes),
      });
    const stopStore = store.onCommit((commit) => {
      this.problems.onCommit(commit);
      this.#keySealer.update();
    });
    const stopRaft = raft.onChange((status) => this.#onRaft(status));
    this.#stopWatching = () => {
      stopStore();
      stopRaft();
    };
    this.#onRaft(raft.status());
  }

  /** Starts a member. See createRaftNode for the errors. */
  static async start(options: ManagerOptions): Promise<Manager> {
    const store = options.store ?? new Store();
    if (options.restored) store.restore(options.restored.stateIndex, options.restored.state);
    if (options.firstChanges) {
      const now = options.clock.now();
      const index = options.restored?.index ?? bootstrapIndex;
      const first = store.applyEntry(index, { now, changes: allocate(store, options.firstChanges, now) });
      if (!first.ok) throw new ShoalError(first.code, first.message);
    }
    const raft = await createRaftNode({
      ...options,
      stateMachine: store,
      entryAfterForce() {
        const now = options.clock.now();
        const changes = recoveryChanges(store, now);
        return changes.length > 0 ? encodeEntry({ now, changes }) : undefined;
      },
      ...raftOptionsOf(store, options.tuning, options.mayLeave),
      onCommit: options.observeCommit,
      ...options.tuning,
    });
    return new Manager(options, store, raft);
  }

  /** This manager's dispatcher; undefined while another manager leads. */
  dispatcher(): Dispatcher | undefined {
    return this.leading()?.dispatcher;
  }

  /** The leader's components; undefined while another manager leads. */
  leading(): Leader | undefined {
    return this.#leadership.leader;
  }

  /** The leader, as far as this manager knows. */
  leaderMember(): Member | undefined {
    return this.raft.status().leader;
  }

  /** Whether this manager has been without a leader for longer than an election takes. The others may still have one. */
  hasLostQuorum(): boolean {
    const leaderlessMs = this.#options.clock.monotonicMs() - (this.#leaderlessSinceMs ?? Infinity);
    return leaderlessMs >= quorumLostAfterMs * timeoutFactorOf(this.store);
  }

  /** All managers, as far as this manager knows. */
  members(): readonly Member[] {
    return this.raft.status().members;
  }

  /** The unlock key that opens this manager's disk; undefined without autolock. */
  sealedUnder(): string | undefined {
    return this.#keySealer.unlockKey;
  }

  isLeader(): boolean {
    return this.raft.status().role === 'leader';
  }

  /**
   * See Propose. Works on any manager. New objects get their addresses and ports in the same entry. This manager has at most one
   * entry with allocations in progress at a time. If another manager has allocated the same values meanwhile, the allocation is
   * repeated.
   */
  async propose(changes: readonly Change[], audit?: Entry['audit']): Promise<number> {
    const allocated = allocate(this.store, changes, this.#options.clock.now());
    if (sameValue(changes, allocated)) return this.#proposeOnce(changes, audit);
    return this.#allocating(() => this.#proposeWithAddresses(changes, audit));
  }

  async #proposeWithAddresses(changes: readonly Change[], audit: Entry['audit']): Promise<number> {
    for (let attempt = 1; ; attempt += 1) {
      try {
        return await this.#proposeOnce(allocate(this.store, changes, this.#options.clock.now()), audit);
      } catch (error) {
        if (!isShoalError(error, 'taken') || attempt >= maxAllocations) throw error;
      }
    }
  }

  async #proposeOnce(changes: readonly Change[], audit: Entry['audit']): Promise<number> {
    const data = encodeEntry({ now: this.#options.clock.now(), changes, ...(audit && { audit }) });
    return committed(await this.raft.propose(data));
  }

  /** Waits until this manager has all acknowledged changes, in a form that this release can use. */
  async readBarrier(): Promise<void> {
    await this.raft.readBarrier();
    if (isMigrated(this.store) || (await this.#awaitApplied(migrationWaitMs, () => isMigrated(this.store))))
      return;
    throw new ShoalError(
      'unavailable',
      `the leader has not converted the cluster's state for Shoal ${packageVersion()}: upgrade the leader, or read its log (docs/upgrade.md)`,
    );
  }

  /** Returns false if the condition still doesn't hold at the timeout, or when this manager stops. */
  #awaitApplied(timeoutMs: number, condition: () => boolean): Promise<boolean> {
    const pace = { clock: this.#options.clock, everyMs: applyPollMs, timeoutMs };
    return poll(pace, condition, (holds) => holds || this.#stopped);
  }

  /** Like readBarrier, but never times out while entries are being applied, because applying a long log can exceed a read's timeout. */
  async untilCaughtUp(): Promise<void> {
    for (let before = -1; ;) {
      try {
        return await this.raft.readBarrier();
      } catch (error) {
        const { appliedIndex } = this.raft.status();
        if (this.#stopped || appliedIndex <= before) throw error;
        before = appliedIndex;
      }
    }
  }

  /** Returns the state, including all changes acknowledged before the call, and the metadata that a restore needs. */
  async stateForBackup(): Promise<{ facts: BackupFacts; state: Iterable<Uint8Array> }> {
    await this.raft.readBarrier();
    const { appliedIndex, term, members } = this.raft.status();
    const facts = {
      index: Math.max(appliedIndex, this.store.index),
      term,
      nodeId: this.nodeId,
      members: members.map(({ raftId, nodeId, address }) => ({ raftId, nodeId, address })),
    };
    return { facts, state: this.store.snapshotPieces() };
  }

  /** See ManagedCluster.backup. */
  async sealedBackup(
    key: string | undefined,
    format: BackupFormat = latestBackupFormat,
  ): Promise<AsyncIterable<Uint8Array>> {
    const { clock, random } = this.#options;
    const { facts, state } = await this.stateForBackup();
    const cluster = this.store.cluster();
    const sealKey = key ?? cluster?.Private.UnlockKey;
    if (sealKey === undefined) {
      throw new ShoalError(
        'invalid-argument',
        'a backup contains the cluster’s secrets and must be encrypted: provide a key, because this cluster has no unlock key (autolock is off)',
      );
    }
    const head = {
      format,
      clusterId: cluster?.ID ?? '',
      createdAt: new Date(clock.now()).toISOString(),
      version: packageVersion(),
      sealedUnder: key === undefined ? ('unlock-key' as const) : ('backup-key' as const),
    };
    return sealBackup({ head, facts, state }, sealKey, random);
  }

  managerAddresses(): ReturnType<ManagedCluster['managerAddresses']> {
    return this.members().map((member) => ({ NodeID: member.nodeId as NodeId, Addr: member.address }));
  }

  /**
   * Issues this manager's own certificate with the cluster's key. This is needed when the certificate expired while the manager was stopped. The other
   * managers would reject its connections, and their certificates may have expired too.
   */
  async issueToSelf(): Promise<NodeIdentity> {
    const { clock, random } = this.#options;
    const { commitIndex } = this.raft.status();
    if (!(await this.#awaitApplied(selfIssueTimeoutMs, () => this.raft.status().appliedIndex >= commitIndex)))
      throw new ShoalError('unavailable', 'this manager has not applied its log yet');
    const cluster = this.store.cluster();
    if (!cluster) {
      throw new ShoalError(
        'unauthenticated',
        'this node’s certificate expired before it finished joining: run `shoal swarm leave --force` and join again with a current token',
      );
    }
    const issued = await (this.#options.authority ?? x509Authority).issueLocally(
      cluster,
      { nodeId: this.nodeId, role: 'manager' },
      { now: clock.now(), random },
    );
    return issued.identity;
  }

  /**
   * Called before a forced recovery. Throws 'failed-precondition' if this manager had only just joined and lacks the cluster's
   * state, because the recovered cluster would be empty.
   */
  refuseWithoutState(): void {
    if (this.store.cluster() !== undefined && this.store.get('node', this.nodeId) !== undefined) return;
    throw new ShoalError(
      'failed-precondition',
      "this manager was still receiving the cluster's state when the others were lost: continuing with it alone would create an empty cluster. Run --force-new-cluster on another manager, or restore a backup with `shoal backup restore`",
    );
  }

  /** Called after a forced recovery: demotes the lost managers to workers, in case they come back. */
  async forgetOtherManagers(): Promise<void> {
    const others = this.store.find('node', 'role', 'manager').filter((node) => node.ID !== this.nodeId);
    const changes = others.map((node): Change => {
      return { op: 'merge', kind: 'node', id: node.ID, fields: { Spec: { ...node.Spec, Role: 'worker' } } };
    });
    const neverMembers = others.filter(({ ID }) => this.raft.standing(ID) !== 'former');
    if (changes.length > 0) await this.propose([...changes, ...dismissal(this.store, neverMembers)]);
  }

  /**
   * Adds a node with a manager's certificate to the Raft group. Works only on the leader. The node starts as a learner and
   * becomes a voter when it has caught up. A former member that returns with an empty disk gets a new Raft id, because its old id
   * may have voted.
   */
  async admit(
    nodeId: string,
    address: string,
    release: string | undefined,
  ): Promise<{ raftId: number; members: readonly Member[] }> {
    const node = this.store.get('node', nodeId as NodeId);
    if (!node)
      throw new ShoalError('permission-denied', `node ${nodeId} was removed from this cluster; join again`);
    if (node.Spec.Role !== 'manager') {
      throw new ShoalError(
        'permission-denied',
        `node ${nodeId} is now a worker, although it has a manager certificate: promote it first`,
      );
    }
    requireManagerRelease(this.store, 'this node', release);
    const before = this.raft.status().members.find((member) => member.nodeId === nodeId);
    if (before) await this.raft.removeMember(nodeId, { force: true });
    else refuseReplaced(this.store, this.raft.status(), nodeId);
    const raftId = newRaftId(this.#options.random);
    await this.raft.addMember({ raftId, nodeId, address });
    return { raftId, members: this.raft.status().members };
  }

  /** Stops the manager. With `orderly`, a leader first transfers its leadership. */
  async stop(options: { readonly orderly: boolean }): Promise<void> {
    if (this.#stopped) return;
    if (options.orderly && this.isLeader() && this.raft.status().members.length > 1) {
      await this.raft.transferLeadership().catch(() => undefined);
    }
    this.#stopped = true;
    this.#stopWatching();
    this.notifier?.stop();
    this.problems.stop();
    this.#leadership.stop();
    await this.#keySealer.stop();
    await this.raft.stop();
  }

  #onRaft(status: RaftStatus): void {
    if (this.#stopped) return;
    if (status.leader) this.#leaderlessSinceMs = undefined;
    else this.#leaderlessSinceMs ??= this.#options.clock.monotonicMs();
    this.#keySealer.update();
    this.#leadership.onRaft(status);
  }

  async #proposeAsLeader(changes: readonly Change[]): Promise<number> {
    const data = encodeEntry({ now: this.#options.clock.now(), changes });
    return committed(await this.raft.proposeAsLeader(data));
  }
}

/** Returns the index of an applied proposal. Throws the store's error if the proposal was refused. */
function committed({ index, result }: ProposalResult): number {
  const applied = result as ApplyResult;
  if (!applied.ok) throw new ShoalError(applied.code, applied.message);
  return index;
}

/** A new Raft id: 48 random bits, not 0. */
export function newRaftId(random: Random): number {
  let id = 0;
  while (id === 0) id = [...random.bytes(raftIdBytes)].reduce((sum, byte) => sum * 256 + byte, 0);
  return id;
}

/** Returns the Raft options that depend on the cluster's state. `tuning` overrides the settings of `docker swarm update`. */
function raftOptionsOf(
  view: View,
  tuning: Pick<RaftNodeOptions, 'snapshotEntries' | 'keepEntries'> = {},
  mayLeave: (nodeId: string) => boolean = () => true,
) {
  return {
    compactionPolicy() {
      const settings = view.cluster()?.Spec.Raft;
      return {
        snapshotEntries: tuning.snapshotEntries ?? (settings?.SnapshotInterval || undefined),
        keepEntries: tuning.keepEntries ?? settings?.LogEntriesForSlowFollowers,
        keepSnapshots: settings?.KeepOldSnapshots,
      };
    },
    timeoutFactor: () => timeoutFactorOf(view),
    hostnameOf: (nodeId) => view.get('node', nodeId as NodeId)?.Description.Hostname,
    isAutolocked: () => view.cluster()?.Spec.EncryptionConfig?.AutoLockManagers === true,
    // If the replaced manager may not leave yet, promote its successor first and demote it in a later membership change.
    replacedBy(nodeId) {
      const replaced = view.get('node', nodeId as NodeId)?.Private.Replaces;
      return replaced !== undefined && mayLeave(replaced) ? replaced : undefined;
    },
  } satisfies Partial<RaftNodeOptions>;
}
