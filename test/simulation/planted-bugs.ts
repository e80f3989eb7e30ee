/**
 * Bugs that are planted in a simulated cluster, each by wrapping one of the product's dependencies. The simulation must find
 * every bug, which shows that its invariants work.
 */

import type { Engine } from '../../agent/engine/engine.ts';
import { type Decisions, decisions } from '../../manager/leader/leader.ts';
import type { Change } from '../../manager/model/change.ts';
import type { Reconciler, Reconciliation } from '../../manager/model/reconciler-interface.ts';
import type { View } from '../../manager/model/view.ts';
import type { ProblemList } from '../../manager/problems/problem-list.ts';
import type { Message } from '../../manager/raft/core/types.ts';
import type { AppendFile, Disk } from '../../manager/raft/log/disk.ts';
import type { RaftTransport } from '../../manager/raft/raft-node.ts';
import type { Problem } from '../../proto/api/problems.ts';
import type { TaskId } from '../../proto/objects/ids.ts';
import type { Task } from '../../proto/objects/objects.ts';
import { isTerminal } from '../../proto/objects/task-state.ts';
import { delay } from '../../proto/runtime/runtime.ts';
import type { MachineContext, Plant, PlantedMachine } from './cluster/machine-context.ts';
import type { SimulatedDisk } from './effects/disk.ts';
import { plantsOfKinds } from './kinds/planted-bugs.ts';
import { plantsOfOverload } from './planted-overload-bugs.ts';
import { plantsOfReplication } from './replication/planted-bugs.ts';
import { plantsOfVolumes } from './volumes/planted-bugs.ts';

/** This time is longer than the managers' safety margin. */
const hastyMs = 15_000;
/** How long written bytes stay in the disk's cache after the disk has falsely reported them as flushed. */
const lyingCacheMs = 400;

/** Reports bytes as durable before they are. */
function ackBeforeFlush(disk: SimulatedDisk, { clock }: MachineContext): Disk {
  const lying = (inner: AppendFile): AppendFile => {
    let tail: Promise<unknown> = Promise.resolve();
    return {
      async append(data) {
        const copy = data.slice();
        const write = async (): Promise<void> => {
          await delay(clock, lyingCacheMs);
          await inner.append(copy);
        };
        // After a crash, the rest of the cache is lost.
        tail = tail.then(write);
        tail.catch(() => {});
      },
      close: () => inner.close(),
    };
  };
  return {
    list: () => disk.list(),
    read: (name) => disk.read(name),
    create: async (name) => lying(await disk.create(name)),
    reopen: async (name, keepBytes) => lying(await disk.reopen(name, keepBytes)),
    replace: (name, data) => disk.replace(name, data),
    remove: (name) => disk.remove(name),
  };
}

/** A voter that forgets its vote: it also votes for a second candidate of the same term. */
function voteTwice(transport: RaftTransport, machine: PlantedMachine): RaftTransport {
  const grant = (message: Message): Message => {
    if (message.type !== 'MsgVoteResp' || message.reject !== true) return message;
    const status = machine.manager?.manager.raft.status();
    return status?.term === message.term ? { ...message, reject: false } : message;
  };
  return { ...transport, send: (to, messages) => transport.send(to, messages.map(grant)) };
}

function keepProblems(list: ProblemList): void {
  const real = list.list.bind(list);
  const seen = new Map<string, Problem>();
  list.list = () => {
    for (const problem of real()) seen.set(problem.ID, problem);
    return [...seen.values()];
  };
}

/** Gives other managers an old read index. */
function staleRead(transport: RaftTransport): RaftTransport {
  return { ...transport, forwardReadIndex: async () => 0 };
}

/** Occasionally treats an occupied slot as empty. */
function forgetSlot(): Decisions {
  const real = decisions(() => undefined);
  let creations = 0;
  const forgetful = (reconciler: Reconciler): Reconciler => ({
    ...reconciler,
    reconcile(view, key, now, newId, steadySince) {
      const wanted = reconciler.reconcile(view, key, now, newId, steadySince);
      const doubled = wanted.changes.flatMap((change): Change[] => {
        if (change.op !== 'create' || change.kind !== 'task') return [change];
        creations += 1;
        if (creations % 7 !== 0) return [change];
        return [change, { ...change, object: { ...change.object, ID: newId<TaskId>() } }];
      });
      return { ...wanted, changes: doubled };
    },
  });
  return {
    ...real,
    reconcilers: real.reconcilers.map((one) => (one.name === 'replicated' ? forgetful(one) : one)),
  };
}

/** Schedules tasks, but stores no reason for unschedulable tasks. */
function wordlessScheduler(): Decisions {
  const real = decisions(() => undefined);
  const unexplained = (reconciliation: Reconciliation): Reconciliation => {
    const { changes, rest } = reconciliation;
    return {
      ...reconciliation,
      changes: changes.filter(
        (change) =>
          change.op !== 'merge' || change.kind !== 'task' || change.fields.Status?.State !== 'pending',
      ),
      ...(rest ? { rest: (now: number) => unexplained(rest(now)) } : {}),
    };
  };
  return {
    ...real,
    reconcilers: real.reconcilers.map((one) =>
      one.name === 'scheduler'
        ? { ...one, reconcile: (view, key, now, newId) => unexplained(one.reconcile(view, key, now, newId)) }
        : one,
    ),
  };
}

/** Never reclaims the address of a task that has no node, as if the task were running. */
function keptAddresses(): Decisions {
  const real = decisions(() => undefined);
  const withoutWaiting = (view: View): View =>
    new Proxy(view, {
      get(target, name) {
        const value: unknown = Reflect.get(target, name);
        if (name !== 'find') return typeof value === 'function' ? value.bind(target) : value;
        return (...args: Parameters<View['find']>) => (args[2] === 'pending' ? [] : target.find(...args));
      },
    });
  return { ...real, finish: (view, changes, now) => real.finish!(withoutWaiting(view), changes, now) };
}

/** Never evicts a task that waits for its dependencies. */
function noPreemption(): Decisions {
  const real = decisions(() => undefined);
  const isKept = (change: Change) =>
    change.op !== 'update' || change.kind !== 'task' || !change.object.Private.Eviction?.isPreemption;
  return { ...real, finish: (view, changes, now) => real.finish!(view, changes.filter(isKept), now) };
}

/** Replaces the tasks of a lost node too early, before they are certain to have stopped. */
function hastySuccessor(): Decisions {
  const real = decisions(() => undefined);
  const hasty = (reconciler: Reconciler): Reconciler => ({
    ...reconciler,
    reconcile: (view, key, now, newId, steadySince) =>
      reconciler.reconcile(view, key, now + hastyMs, newId, steadySince),
  });
  return {
    ...real,
    reconcilers: real.reconcilers.map((one) => (one.name === 'replicated' ? hasty(one) : one)),
  };
}

/** Occasionally gives a task the address of another task on the network. */
function addressTwice(): Decisions {
  const real = decisions(() => undefined);
  let creations = 0;
  const finish = (view: View, changes: readonly Change[], now: number): readonly Change[] =>
    (real.finish?.(view, changes, now) ?? changes).map((change) => {
      if (change.op !== 'create' || change.kind !== 'task') return change;
      creations += 1;
      return creations % 3 === 0 ? { ...change, object: withTakenAddress(view, change.object) } : change;
    });
  return { ...real, finish };
}

function withTakenAddress(view: View, task: Task): Task {
  const [first, ...rest] = task.NetworksAttachments ?? [];
  const holder =
    first && view.find('task', 'network', first.NetworkID).find((one) => !isTerminal(one.Status.State));
  const taken = holder?.NetworksAttachments?.find((one) => one.NetworkID === first?.NetworkID);
  return first && taken
    ? { ...task, NetworksAttachments: [{ ...first, Addresses: taken.Addresses }, ...rest] }
    : task;
}

/** Occasionally gives a node the virtual address of a service. */
function ownAddressTwice(): Decisions {
  const real = decisions(() => undefined);
  let given = 0;
  const finish = (view: View, changes: readonly Change[], now: number): readonly Change[] =>
    (real.finish?.(view, changes, now) ?? changes).map((change): Change => {
      if (change.op !== 'merge' || change.kind !== 'node' || !change.fields.Attachments) return change;
      given += 1;
      if (given % 3 !== 0) return change;
      const Attachments = change.fields.Attachments.map((one) => {
        const services = view.find('service', 'network', one.NetworkID);
        const vip = services
          .flatMap((service) => service.Endpoint.VirtualIPs ?? [])
          .find(({ NetworkID }) => NetworkID === one.NetworkID);
        return vip ? { ...one, Addresses: [vip.Addr] } : one;
      });
      return { ...change, fields: { ...change.fields, Attachments } };
    });
  return { ...real, finish };
}

/** Returns an engine that reports containers as removed without removing them. */
function lostRemove(engine: Engine): Engine {
  return new Proxy(engine, {
    get(target, name) {
      if (name === 'remove') return async () => {};
      const value: unknown = Reflect.get(target, name);
      return typeof value === 'function' ? value.bind(target) : value;
    },
  });
}

export const plants: Readonly<Record<string, Plant>> = {
  'ack-before-flush': { what: 'the disk says that bytes are durable before they are', disk: ackBeforeFlush },
  'vote-twice': {
    what: 'a voter forgets its vote within a term',
    transport: voteTwice,
    weather: { delayMs: [50, 250], lossRate: 0.02, duplicateRate: 0, reorderRate: 0 },
  },
  'forget-slot': {
    what: 'a reconciler creates a task for an occupied slot',
    decide: forgetSlot,
    whole: true,
  },
  'address-twice': {
    what: 'the allocator hands out a used address',
    decide: addressTwice,
    isStoreBlind: true,
    whole: true,
  },
  'own-address-twice': {
    what: 'the allocator gives a node the address of a service',
    decide: ownAddressTwice,
    isStoreBlind: true,
    whole: true,
  },
  'hasty-successor': {
    what: 'a successor is started before the task that stops on isolation has stopped',
    decide: hastySuccessor,
    guarded: true,
  },
  'rule-of-swarm': {
    what: 'replicas on shared storage and jobs that forbid overlap are replaced at once, as in Docker Swarm',
    mark: (change) => change,
  },
  'wordless-scheduler': {
    what: 'the scheduler does not say why a task has no node',
    decide: wordlessScheduler,
    whole: true,
  },
  'kept-addresses': {
    what: 'tasks without a node keep their addresses on a full network',
    decide: keptAddresses,
    scarce: true,
  },
  'no-preemption': {
    what: 'tasks that wait for their dependencies keep what other tasks need',
    decide: noPreemption,
    scarce: true,
  },
  'unheard-tasks': {
    what: 'the list of problems does not hear of changes',
    problems: (list) => {
      list.onCommit = () => {};
    },
    whole: true,
  },
  'endless-problems': {
    what: 'problems stay in the list when they have ended',
    problems: keepProblems,
    whole: true,
  },
  'stale-read': { what: 'a read is answered with an old read index', transport: staleRead },
  'lost-remove': { what: 'the engine forgets to remove containers', engine: lostRemove, whole: true },
  'no-way-back': {
    what: 'managers refuse to re-enrol a node whose certificate has expired',
    authority: (authority) => ({ ...authority, isSigned: () => false }),
  },
  ...plantsOfKinds,
  ...plantsOfOverload,
  ...plantsOfVolumes,
  ...plantsOfReplication,
};
