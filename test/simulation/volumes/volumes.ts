import { explainTask } from '../../../manager/model/task-reason.ts';
import type { View } from '../../../manager/model/view.ts';
import type { Service } from '../../../proto/objects/objects.ts';
import { isActive, isTerminal } from '../../../proto/objects/task-state.ts';
import { plain } from '../../plain.ts';
import type { ClusterView } from '../cluster/cluster-view.ts';
import { short } from '../invariants/invariants.ts';
import { hasVolumes, stickyLabel } from './applications.ts';
import { VolumeUsers } from './users.ts';
import { type Count, VolumeInvariants } from './volume-invariants.ts';

const checkEveryMs = 1_000;
/** A user runs a waiting task's suggested command once the task's reason has been unchanged for this long. */
const patienceMs = 12_000;
/** Simulated engines can't copy volumes, so the user runs `volume assign` even when the reason suggests `volume move`. */
const command = /"shoal volume (?:assign|move) (\S+) ([^\s"]+)/;
/** Matches the reason for a lost copy, which points to the volume's remedies. The user then accepts a replaced copy or chooses another node. */
const lostCopy = /"shoal volume inspect --pretty (\S+)" shows how to continue/;
const replacedCopy = /on node (\S+) is not the one that had the data/;

export class Volumes {
  readonly invariants: VolumeInvariants;
  /** How often each case occurred, to see how much was checked. */
  readonly counts: Record<string, number> = { runs: 1 };
  readonly #cluster: ClusterView;
  readonly #users: VolumeUsers;
  /** For each volume, the time at which a task was first seen waiting for it. */
  #waits = new Map<string, number>();

  constructor(cluster: ClusterView) {
    this.#cluster = cluster;
    this.invariants = new VolumeInvariants(cluster, this.#count);
    this.#users = new VolumeUsers(cluster, this.invariants, this.#count);
  }

  readonly #count: Count = (what) => {
    this.counts[what] = (this.counts[what] ?? 0) + 1;
  };

  start(): void {
    this.#users.start();
  }

  /** Called when the faults end. */
  finish(): void {
    this.#users.stop();
    this.#answerSoon();
  }

  #answerSoon(): void {
    this.#cluster.clock.after(checkEveryMs, () => {
      const leader = this.#cluster.leader();
      if (leader) this.#answer(leader.manager.store, leader.process.now());
      this.#answerSoon();
    });
  }

  #answer(view: View, now: number): void {
    this.#users.correctImages(view);
    const before = this.#waits;
    this.#waits = new Map();
    // While a node is offline, the wait may still end without a user's command.
    if (
      view.list('node').some(({ Status, Spec }) => Status.State !== 'ready' || Spec.Availability !== 'active')
    )
      return;
    const nowMs = this.#cluster.clock.monotonicMs();
    for (const [volume, { host, reason }] of awaitedVolumes(view, now)) {
      const sinceMs = before.get(volume) ?? nowMs;
      if (nowMs - sinceMs < patienceMs) {
        this.#waits.set(volume, sinceMs);
        continue;
      }
      this.#cluster.trace.note(`user reads: ${reason}`);
      this.#users.endWait(volume, host);
    }
  }

  /** Lists how a job with volumes differs from its desired state. Returns undefined for other services. */
  differences(view: View, service: Service): string[] | undefined {
    if (!hasVolumes(service) || !service.Spec.Mode.ReplicatedJob) return undefined;
    const isDone = view
      .find('task', 'service', service.ID)
      .some(
        ({ JobIteration, Status }) =>
          JobIteration?.Index === service.JobStatus?.JobIteration.Index && Status.State === 'complete',
      );
    return isDone ? [] : [`job ${service.Spec.Name} has not completed`];
  }

  /** Lists the containers that run on a wrong copy, the data that is still unprotected, and the reasons of waiting tasks. */
  unsettled(view: View): string[] {
    const waiting = view
      .list('task')
      .filter(
        (task) => isActive(task) && task.Status.State === 'pending' && task.Status.Err?.includes('volume'),
      );
    return [
      ...this.invariants.differences(view),
      ...waiting.map((task) => `task ${short(task.ID)} waits: ${task.Status.Err}`),
    ];
  }
}

/** Returns the volumes that need a user's command, each with the waiting task's reason that suggests the command. Caches never wait. */
function awaitedVolumes(view: View, now: number) {
  const awaited = new Map<string, { host: string; reason: string }>();
  for (const task of view.list('task')) {
    if (
      !isActive(task) ||
      isTerminal(task.Status.State) ||
      view.get('service', task.ServiceID)?.Spec.Labels[stickyLabel] === 'false'
    )
      continue;
    const reason = explainTask(view, task, now);
    const [, volume, host] = command.exec(plain(reason)) ?? [];
    const [, lost] = lostCopy.exec(plain(reason)) ?? [];
    if (volume && host) awaited.set(volume, { host, reason });
    else if (lost) awaited.set(lost, { host: replacedCopy.exec(plain(reason))?.[1] ?? 'NODE', reason });
  }
  return awaited;
}
