/**
 * Says what the loss of a node would do. In: the store, and what hosts and registries answer. Out: the services that keep running, move or stay down,
 * with reasons and remedies. The leader's own reconcilers decide that in rehearsal.ts. Nothing is changed.
 */
import pLimit from 'p-limit';
import type { AffectedService, NodeLoss, WhatIf } from '../../proto/api/what-if.ts';
import { type Id, newId } from '../../proto/objects/ids.ts';
import type { Service, Task } from '../../proto/objects/objects.ts';
import { absentManagers } from '../../proto/options/reboot.ts';
import { isOneOff } from '../../proto/options/service-options.ts';
import type { Clock, Runtime } from '../../proto/runtime/runtime.ts';
import { BufferAssembler, pause, runInSlices } from '../event-loop/time-slicing.ts';
import { isDnsHookJob } from '../model/dns-hook.ts';
import { type NamedNode, namedNodes } from '../model/named-nodes.ts';
import type { View } from '../model/view.ts';
import type { HostProbes, WhatIfQuestion } from '../model/what-if-question.ts';
import { NodeTable } from '../scheduler/node-table.ts';
import { Store } from '../store/store.ts';
import { diskObstacle, doubtOfQuorum } from './full-disks.ts';
import { type ImageVerdict, imageVerdict } from './images.ts';
import { quorumObstacle } from './obstacles.ts';
import { alreadyDown, outcomesOf, workingTasks } from './outcomes.ts';
import { reachabilityWithout } from './reachability.ts';
import { Rehearsal, type RehearsalOptions } from './rehearsal.ts';

/** The same as a turn of the leader's reconcile loop. */
const sliceMs = 20;

type Tools = Pick<Runtime, 'clock' | 'random'>;

/** Questions take turns, because each needs memory for a copy of the store. */
const inTurn = pLimit(1);

/** Answers from a copy of the store, so that the work can pause while the store changes. */
export function whatIfNow(store: Store, question: WhatIfQuestion, tools: Tools): Promise<WhatIf> {
  return inTurn(async () => {
    question.signal.throwIfAborted();
    const [copy, index] = [new Store(), store.index];
    const bytes = await new BufferAssembler(tools.clock, store.snapshotPieces()).whole();
    await runInSlices(tools.clock, copy.restoreSteps(index, bytes));
    return whatIf(copy, question, tools);
  });
}

/** `before` must not change until the answer is complete. */
export async function whatIf(before: View, question: WhatIfQuestion, tools: Tools): Promise<WhatIf> {
  const { nodeIds, isShown, probes, signal } = question;
  const now = tools.clock.now();
  const makeId = <I extends Id<string>>() => newId<I>(tools.random);
  const pauseIfDue = pauser(tools.clock, signal);
  const shown = before
    .list('service')
    .filter((one) => isShown(one) && !one.IsStopped && !isOneOff(one.Spec) && !isDnsHookJob(one.Spec));
  const running = new Map<Service, Task[]>();
  const AlreadyDown: AffectedService[] = [];
  for (const service of shown.sort((a, b) => a.Spec.Name.localeCompare(b.Spec.Name))) {
    const tasks = workingTasks(before, service);
    if (tasks.length > 0) running.set(service, tasks);
    else AlreadyDown.push(...alreadyDown(before, service, now));
    await pauseIfDue();
  }
  const asked = namedNodes(before.list('node'))
    .filter(({ node }) => nodeIds.length === 0 || nodeIds.includes(node.ID))
    .sort((a, b) => a.name.localeCompare(b.name, 'en', { numeric: true }));
  const Losses: NodeLoss[] = [];
  for (const one of asked)
    Losses.push(await lossOf(one, running, probes, { before, now, newId: makeId, pause: pauseIfDue }));
  return { Services: [...running.keys()].map(({ Spec }) => Spec.Name), AlreadyDown, Losses };
}

/** `running` has the working tasks of the services that the answer is about. */
async function lossOf(
  { node: lost, name }: NamedNode,
  running: ReadonlyMap<Service, readonly Task[]>,
  probes: HostProbes,
  shared: Omit<RehearsalOptions, 'lost' | 'imageOf'>,
): Promise<NodeLoss> {
  const { before, now } = shared;
  const imageOf = async (view: View, task: Task): Promise<ImageVerdict> => {
    // The scheduler chooses a full node last, so another attempt would end there too.
    const obstacle = diskObstacle(view.get('node', task.NodeID));
    return obstacle ? { obstacle, isAwaited: true } : imageVerdict(probes, lost, view, task);
  };
  const rehearsal = new Rehearsal({ ...shared, lost, imageOf });
  const after = rehearsal.view;
  const ids = new Set(before.find('task', 'node', lost.ID).map(({ ServiceID }) => ServiceID));
  const hit = [...running].filter(([{ ID, Spec }]) => ids.has(ID) && !Spec.Mode.Global);
  // Without a quorum, the rehearsal still shows what else would keep a service down.
  await rehearsal.run(() => hit.every(([one, tasks]) => workingTasks(after, one).length >= tasks.length));
  const noQuorum = absentManagers(lost, before.list('node')) && quorumObstacle(before, now);
  const quorumDoubt = noQuorum ? undefined : doubtOfQuorum(before.list('node'), lost);
  const reach = await reachabilityWithout(before, lost, probes);
  const table = once(() => NodeTable.build(after));
  const Services = await outcomesOf(
    { ...shared, lost, after, table, rehearsal, noQuorum, quorumDoubt, reach },
    running,
  );
  const IsDown = lost.Status.State === 'down';
  return { NodeID: lost.ID, Node: name, IsDown, ...(noQuorum && { NoQuorum: noQuorum }), Services };
}

/** Returns a function that pauses when a time slice is used up, and throws when the client has left. */
function pauser(clock: Clock, signal: AbortSignal): () => Promise<void> {
  let beganMs = clock.monotonicMs();
  return async () => {
    if (clock.monotonicMs() - beganMs < sliceMs) return;
    await pause(clock);
    signal.throwIfAborted();
    beganMs = clock.monotonicMs();
  };
}

function once<T>(compute: () => T): () => T {
  let value: T | undefined;
  return () => {
    value ??= compute();
    return value;
  };
}
