/** Explains why a rehearsal has not replaced a lost task, and which commands would change that. Pure. */

import type { Remedy } from '../../proto/api/problems.ts';
import { mirrorText } from '../../proto/api/volumes.ts';
import type { Obstacle } from '../../proto/api/what-if.ts';
import { asId } from '../../proto/objects/ids.ts';
import {
  type ClusterNode,
  type Service,
  stackLabel,
  type Task,
  type Volume,
} from '../../proto/objects/objects.ts';
import { currentTask, isAssigned, isLive } from '../../proto/objects/task-state.ts';
import { mountsDockerSocket } from '../../proto/options/docker-socket.ts';
import { pinOf } from '../../proto/options/placement-constraint.ts';
import { optionLabel, serviceOption } from '../../proto/options/service-options.ts';
import { isSlotPin, volumeMountsOf } from '../../proto/options/volume-mounts.ts';
import { readOnly, restartRemedy } from '../../proto/problems/remedies.ts';
import { shoal } from '../../proto/syntax/recommended-commands.ts';
import { namedNodes } from '../model/named-nodes.ts';
import { mayRunElsewhere } from '../model/pinned-tasks.ts';
import { unmetDependencies } from '../model/services/dependencies.ts';
import { lostSince } from '../model/services/failures.ts';
import { isFenced } from '../model/services/kept-tasks.ts';
import { managersOf, whyAwaited } from '../model/services/never-twice.ts';
import { slotKey } from '../model/tables.ts';
import { explainTask } from '../model/task-reason.ts';
import { nodeNameById, type View } from '../model/view.ts';
import { claimsOfTask, volumeNamed } from '../model/volumes/claims.ts';
import { copyOn, mayHoldData } from '../model/volumes/copies.ts';
import { hasData, volumesMovedWith } from '../model/volumes/operations.ts';
import { listedMirrors } from '../model/volumes/pair-descriptions.ts';
import { wantsTwoCopies } from '../model/volumes/pairs.ts';
import { newVolume } from '../model/volumes/records.ts';
import { liveTasksOf, namesPlacedWith } from '../model/volumes/users.ts';
import { pathsOfPin } from '../model/volumes/wait-reasons.ts';
import { mayRestart } from '../orchestrator/slot/restart-policy.ts';
import type { ServiceContext } from '../orchestrator/slot/service-context.ts';
import { clusterProblems } from '../problems/cluster-problems.ts';
import type { NodeTable } from '../scheduler/node-table.ts';
import { refusalOfConversion, refusalOfNodes } from '../volumes/replication/conversion.ts';
import { directoryRemedy } from '../volumes/replication/failover-advice.ts';
import { refusalOfFailover, secondaryCandidates } from '../volumes/replication/placement.ts';
import { lackOfProtection } from '../volumes/replication/replication-problems.ts';
import { placementAdvice, updateCommand, whyRemedy } from './placement-advice.ts';

const moreManagers = readOnly(
  'add hosts until there are three managers',
  `${shoal} swarm join-token manager`,
);

export interface Scene {
  readonly before: View;
  /** The state at the end of the rehearsal. */
  readonly after: View;
  readonly lost: ClusterNode;
  readonly table: () => NodeTable;
}

/** `task` ran on the lost node. `image` is the obstacle that its replacements met, if any. */
export function obstaclesOf(
  scene: Scene,
  context: ServiceContext,
  task: Task,
  image: Obstacle | undefined,
): Obstacle[] {
  const { service, view, now } = context;
  const slot = view.find('task', 'slot', slotKey(task));
  const last = currentTask(slot) ?? task;
  const stays = proxyObstacle(view, service);
  const found = [
    ...policyObstacles(context, slot, task),
    ...(stays ? [stays] : dataObstacles(scene, service, task)),
  ];
  if (found.length > 0) return found;
  const awaited = awaitedObstacle(scene, service, task);
  if (awaited) return [awaited];
  if (image && last.Status.State !== 'pending') return [image];
  const [unmet] = last.DesiredState === 'ready' ? unmetDependencies(view, service) : [];
  if (unmet) return [{ Cause: 'dependency', Reason: unmet, Advice: [whyRemedy(service)] }];
  const Reason = task.Slot === undefined ? 'it runs on no other node' : explainTask(view, last, now);
  const owner = claimsOfTask(view, task).map((name) => volumeNamed(view, name)?.NodeID)[0];
  const Advice = placementAdvice(view, scene.table(), service, owner);
  const path = volumeMountsOf(service.Spec, service.ID).find(({ path }) => path)?.path;
  // `compose up` ties a service to the only node that has its paths.
  if (!path || !service.Spec.TaskTemplate.Placement?.Constraints?.includes(`node.id==${scene.lost.ID}`))
    return [{ Cause: 'placement', Reason, Advice }];
  const Text = `copy ${path} to the other nodes, and then run`;
  const copy = Advice.map((remedy) => ({ ...remedy, Text }));
  return [{ Cause: 'directory', Reason: `it mounts ${path} of that node`, Advice: copy }];
}

/** Returns undefined for a task that only its constraints keep on its node, because the advice on those is of more use. */
function awaitedObstacle({ after: view, lost }: Scene, service: Service, { ID }: Task): Obstacle | undefined {
  const task = view.get('task', ID);
  const Reason = task && whyAwaited(view, task, view.get('node', lost.ID)!);
  if (!Reason || !mayRunElsewhere(view, service, task)) return undefined;
  const Advice = [managersOf(view).length < 3 ? moreManagers : overlapRemedy(service)];
  return { Cause: 'partition-policy', Reason, Advice };
}

/** `compose up` ties a proxy and its services to one node. Without the constraint, requests would get 404. */
function proxyObstacle(view: View, { Spec }: Service): Obstacle | undefined {
  const pin = pinOf(Spec);
  const proxy = view
    .find('service', 'stack', Spec.Labels[stackLabel] ?? '')
    .find((one) => pinOf(one.Spec) === pin && mountsDockerSocket(one.Spec.TaskTemplate.ContainerSpec));
  if (!pin || !proxy) return undefined;
  const Reason = `a proxy's services stay on the node whose Docker socket ${proxy.Spec.Name} reads`;
  const text = "replace the proxy with routes; to see them, run in the project's directory";
  return { Cause: 'placement', Reason, Advice: [readOnly(text, `${shoal} compose up --dry-run`)] };
}

function policyObstacles(context: ServiceContext, slot: readonly Task[], task: Task): Obstacle[] {
  const { service } = context;
  if (!service.Spec.Mode.Replicated) return [];
  const found: Obstacle[] = [];
  if (!mayRestart(context, slot, task))
    found.push({
      Cause: 'restart-policy',
      Reason: 'no restart policy is set',
      Advice: [restartRemedy(service)],
    });
  if (!Number.isFinite(serviceOption(service.Spec.Labels, 'partition').afterMs)) {
    const Advice = [
      { Text: 'to replace them', Command: updateCommand(service, '--label-rm', optionLabel('partition')) },
    ];
    const Reason = `its lost tasks are not replaced (${optionLabel('partition')}=never)`;
    found.push({ Cause: 'partition-policy', Reason, Advice });
  }
  return found;
}

/** Volumes that are mounted together get their copies together, so one of them is enough to explain. A directory holds back all others. */
function dataObstacles(scene: Scene, service: Service, task: Task): Obstacle[] {
  const { before, after, lost } = scene;
  const claims = claimsOfTask(after, task);
  const name = claims.find((one) => (volumeNamed(after, one) ?? task).NodeID === lost.ID);
  if (name === undefined) return [];
  const volume = volumeNamed(before, name);
  const group = namesPlacedWith(before, name).flatMap((one) => volumeNamed(before, one) ?? []);
  const directories = group.filter(({ Path }) => Path);
  if (directories.length > 0) return directories.map((one) => directoryObstacle(before, one));
  const paths = isSlotPin(name) ? pathsOfPin(after, name) : [];
  if (paths.length > 0) {
    const Text = 'if all nodes share that data, or it may be lost, let the service start elsewhere';
    const Advice = [{ Text, Command: updateCommand(service, '--volume-sticky', 'false') }];
    return [{ Cause: 'directory', Reason: `it has its data in ${paths.join(', ')} of that node`, Advice }];
  }
  if (isSlotPin(name)) {
    const label = optionLabel('volume.sticky');
    const Text = 'to let it start elsewhere, without the files of that node';
    const Advice = [{ Text, Command: updateCommand(service, '--label-rm', label) }];
    return [{ Cause: 'directory', Reason: `it is pinned to its node (${label})`, Advice }];
  }
  const lagging = group.find(({ Pair }) => Pair?.State !== 'current') ?? volume;
  // A volume gets its record shortly after its first task has a node.
  return [copyObstacle(scene, service, lagging ?? newVolume(asId(name), name, undefined, lost))];
}

function directoryObstacle(view: View, directory: Volume): Obstacle {
  const Reason = `the directory ${directory.Path} can't have a second copy`;
  return { Cause: 'directory', Reason, Advice: [directoryRemedy(view, directory)] };
}

/** If no other node may run the service, that must change before the volume can get a second copy. */
function unpairedObstacle({ before, after, table }: Scene, service: Service, volume: Volume): Obstacle {
  const Reason = `volume ${volume.Spec.Name} has only one copy`;
  const copy = `${shoal} volume update ${volume.Spec.Name} --copies 2`;
  const fixes = placementAdvice(after, table(), service).filter(({ IsReadOnly }) => !IsReadOnly);
  if (fixes.length > 0) {
    const Advice = fixes.map(({ Text, Command }) => ({ Text, Command: `${Command} && ${copy}` }));
    return { Cause: 'copies', Reason: `${Reason}, and no other node may run the service`, Advice };
  }
  const refusal = lastingRefusal(before, volume);
  const Text = refusal
    ? `${refusal}. Fix that, and then run`
    : 'to keep a second copy, which restarts the service';
  return { Cause: 'copies', Reason, Advice: [{ Text, Command: copy }] };
}

/** Explains why a volume has not failed over, or can't be written without its second copy. */
export function copyObstacle(scene: Scene, service: Service, volume: Volume): Obstacle {
  const { before, after } = scene;
  const { Name } = volume.Spec;
  const inspect = `${shoal} volume inspect --pretty ${Name}`;
  const [, second] = listedMirrors(before, volume);
  const lack = volume.Pair && lackOfProtection(before, volume);
  if (isBeingFilled(before, volume)) {
    const where = second ? ` on ${mirrorText(second)}` : '';
    const Reason = `the second copy of volume ${Name} is not complete yet${where}`;
    const Advice = [readOnly('wait for it; to see how far it is', inspect), ...(lack?.advice ?? [])];
    return { Cause: 'unfinished-copy', Reason, Advice };
  }
  if (!volume.Pair) return unpairedObstacle(scene, service, volume);
  // Other tasks of the lost node may have taken the room on the secondary.
  const cause = lack?.cause ?? refusalOfFailover(after, volumeNamed(after, Name) ?? volume);
  const target = second?.State === 'current' ? volume.Pair.Secondary : undefined;
  const placement = target ? placementAdvice(after, scene.table(), service, target) : [];
  const fixes = placement.length > 0 ? placement : (lack?.advice ?? []);
  const Advice = fixes.some(({ Command }) => Command)
    ? fixes
    : [...fixes, readOnly('to see its copies', inspect)];
  return { Cause: 'copies', Reason: `volume ${Name}: ${cause ?? 'no copy is known to be current'}`, Advice };
}

/** Whether the volume will have a second current copy without anyone's help. */
function isBeingFilled(view: View, volume: Volume): boolean {
  const [, second] = listedMirrors(view, volume);
  if (second) return ['connecting', 'catching-up'].includes(second.State) && !second.Error;
  if (volume.Operation) return volume.Operation.Kind === 'conversion' && wantsTwoCopies(view, volume);
  if (volume.Pair) return secondaryCandidates(view, volume).some(({ refusal }) => !refusal);
  const hasFailed = volume.Outcome?.Kind === 'conversion' && volume.Outcome.Error !== undefined;
  return wantsTwoCopies(view, volume) && !hasFailed && !lastingRefusal(view, volume);
}

/** A node reports a new volume's data shortly after its first task has started, so that refusal ends by itself. */
function lastingRefusal(view: View, volume: Volume): string | undefined {
  const isNew = (one: Volume) =>
    !one.Seen &&
    !mayHoldData(copyOn(view.get('node', one.NodeID), one.Spec.Name)) &&
    liveTasksOf(view, one).length > 0;
  const hasNew = [volume, ...volumesMovedWith(view, volume)].filter(hasData).some(isNew);
  return hasNew ? refusalOfNodes(view, volume) : refusalOfConversion(view, volume, 2);
}

export function quorumObstacle(view: View, now: number): Obstacle {
  const [best] = clusterProblems(namedNodes(view.list('node')), now).flatMap(({ Advice }) => Advice);
  const Reason = 'the managers have no quorum, so no task is replaced and no volume fails over';
  return { Cause: 'quorum', Reason, Advice: [best?.Command ? best : moreManagers] };
}

export function isolationObstacle(service: Service): Obstacle {
  const Reason = isFenced(service)
    ? 'its tasks stop when no manager leads (stop-on-isolation)'
    : 'it must not run twice, so it stops when its node reaches no other manager';
  return { Cause: 'isolation', Reason, Advice: [overlapRemedy(service)] };
}

function overlapRemedy(service: Service): Remedy {
  return {
    Text: 'if two of its tasks may overlap',
    Command: updateCommand(service, '--stop-on-isolation', 'false'),
  };
}

export function notRunning(view: View, service: Service, task: Task, now: number): Obstacle {
  const failure = task.Private.Failures?.Last.Text;
  const text = failure ?? (explainTask(view, task, now) || 'it has not started');
  const isStarting =
    !failure && isLive(task) && isAssigned(task) && lostSince(view, task.NodeID) === undefined;
  if (!isStarting) return { Cause: 'not-running', Reason: text, Advice: [whyRemedy(service)] };
  const Advice = [{ ...whyRemedy(service), Text: 'wait and ask again; if this lasts' }];
  return {
    Cause: 'not-running',
    Reason: `it is starting on ${nodeNameById(view, task.NodeID!)}: ${text}`,
    Advice,
  };
}
