/** Explains why a rehearsal has not replaced a lost task, and which commands would change that. Pure. */
import type { Problem, Remedy } from '../../proto/api/problems.ts';
import { mirrorText } from '../../proto/api/volumes.ts';
import type { Obstacle } from '../../proto/api/what-if.ts';
import type { ClusterNode, Service, Task, Volume } from '../../proto/objects/objects.ts';
import { currentTask } from '../../proto/objects/task-state.ts';
import { optionLabel, serviceOption } from '../../proto/options/service-options.ts';
import { isSlotPin, volumeMountsOf } from '../../proto/options/volume-mounts.ts';
import { readOnly } from '../../proto/problems/remedies.ts';
import { projectServiceLabel } from '../../proto/syntax/host-directory.ts';
import { shellLine } from '../../proto/syntax/shell-line.ts';
import { namedNodes } from '../model/named-nodes.ts';
import { slotKey } from '../model/tables.ts';
import { describeUnmetDependencies, explainTask } from '../model/task-reason.ts';
import type { View } from '../model/view.ts';
import { claimsOfTask, volumeNamed } from '../model/volumes/claims.ts';
import { listedMirrors } from '../model/volumes/pair-descriptions.ts';
import { wantsTwoCopies } from '../model/volumes/pairs.ts';
import { volumesPlacedWith } from '../model/volumes/users.ts';
import { mayRestart } from '../orchestrator/slot/restart-policy.ts';
import type { ServiceContext } from '../orchestrator/slot/service-context.ts';
import { clusterProblems } from '../problems/cluster-problems.ts';
import type { NodeTable } from '../scheduler/node-table.ts';
import { refusalOfConversion } from '../volumes/replication/conversion.ts';
import { refusalOfFailover, secondaryCandidates } from '../volumes/replication/placement.ts';
import { placementAdvice, updateCommand } from './placement-advice.ts';

export interface Scene {
  readonly before: View;
  /** The state at the end of the rehearsal. */
  readonly after: View;
  readonly lost: ClusterNode;
  readonly table: () => NodeTable;
  /** The problems that the volumes have before the loss. */
  readonly volumeProblems: () => readonly Problem[];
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
  const found = [...policyObstacles(context, slot, task), ...dataObstacles(scene, service, task)];
  if (found.length > 0) return found;
  if (image && last.Status.State !== 'pending') return [image];
  if (last.DesiredState === 'ready' && describeUnmetDependencies(view, service).length > 0)
    return [{ Cause: 'dependency', Reason: describeUnmetDependencies(view, service)[0]!, Advice: [] }];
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

function policyObstacles(context: ServiceContext, slot: readonly Task[], task: Task): Obstacle[] {
  const { service } = context;
  if (!service.Spec.Mode.Replicated) return [];
  const found: Obstacle[] = [];
  if (!mayRestart(context, slot, task)) {
    const isProject = projectServiceLabel in service.Spec.Labels;
    const Text = isProject ? 'add "restart: unless-stopped" to its compose file, or run' : 'to restart it';
    const Advice = [{ Text, Command: updateCommand(service, '--restart-condition', 'any') }];
    found.push({ Cause: 'restart-policy', Reason: 'it has no restart policy', Advice });
  }
  if (!Number.isFinite(serviceOption(service.Spec.Labels, 'partition').afterMs)) {
    const Advice = [{ Text: 'to replace them', Command: updateCommand(service, '--partition', 'replace') }];
    const Reason = `its lost tasks are not replaced (${optionLabel('partition')}=never)`;
    found.push({ Cause: 'partition-policy', Reason, Advice });
  }
  return found;
}

/** Volumes that are mounted together get their copies together, so one of them is enough to explain. A directory holds back all others. */
function dataObstacles(scene: Scene, service: Service, task: Task): Obstacle[] {
  const { before, after, lost } = scene;
  const name = claimsOfTask(after, task).find((one) => (volumeNamed(after, one) ?? task).NodeID === lost.ID);
  if (name === undefined) return [];
  const volume = volumeNamed(before, name);
  const group = volume ? volumesPlacedWith(before, volume) : [];
  const directories = group.filter(({ Path }) => Path);
  if (directories.length > 0) return directories.map((one) => directoryObstacle(scene, one));
  if (isSlotPin(name)) {
    const label = optionLabel('volume.sticky');
    const Text = 'to let it start elsewhere, without the files of that node';
    const Advice = [{ Text, Command: updateCommand(service, '--label-rm', label) }];
    return [{ Cause: 'directory', Reason: `it is pinned to its node (${label})`, Advice }];
  }
  const lagging = group.find(({ Pair }) => Pair?.State !== 'current') ?? volume;
  return [lagging ? copyObstacle(scene, service, lagging) : singleCopy(name)];
}

function directoryObstacle({ before, lost }: Scene, { Path, Spec }: Volume): Obstacle {
  const name = Spec.Name.replace(/\.at-\w+$/, '');
  const { reference } = namedNodes(before.list('node')).find(({ node }) => node.ID === lost.ID)!;
  const Command = `shoal compose stop && shoal volume export ${Spec.Name} - | shoal volume import --node ${reference} ${name} -`;
  const Text = `then mount the named volume ${name.slice(name.indexOf('_') + 1)} instead of the directory in the compose file, and run`;
  return {
    Cause: 'directory',
    Reason: `the directory ${Path} can't have a second copy`,
    Advice: [
      { Text: 'to copy it into a volume', Command },
      { Text, Command: 'shoal compose up -d --volume-copies 2' },
    ],
  };
}

function singleCopy(name: string, refusal?: string): Obstacle {
  const Text = refusal ? `${refusal}. Fix that, and then run` : 'to keep a second copy';
  const Advice = [{ Text, Command: `shoal volume update ${name} --copies 2` }];
  return { Cause: 'copies', Reason: `volume ${name} has only one copy`, Advice };
}

/** Explains why a volume has not failed over, or can't be written without its second copy. */
export function copyObstacle(scene: Scene, service: Service, volume: Volume): Obstacle {
  const { before, after } = scene;
  const { Name } = volume.Spec;
  if (!volume.Pair && !wantsTwoCopies(before, volume))
    return singleCopy(Name, refusalOfConversion(before, volume, 2));
  const problem = scene.volumeProblems().find((one) => one.Object.Name === Name);
  const inspect = `shoal volume inspect --pretty ${Name}`;
  const [, second] = listedMirrors(before, volume);
  const isFilling = second
    ? ['connecting', 'catching-up'].includes(second.State) && !second.Error
    : !problem || (volume.Pair && secondaryCandidates(before, volume).some(({ refusal }) => !refusal));
  if (isFilling) {
    const Reason = `the second copy of volume ${Name} is not complete yet${second ? ` on ${mirrorText(second)}` : ''}`;
    return {
      Cause: 'unfinished-copy',
      Reason,
      Advice: [readOnly('wait for it; to see how far it is', inspect)],
    };
  }
  const target = second?.State === 'current' ? volume.Pair?.Secondary : undefined;
  const cause = problem?.Cause ?? refusalOfFailover(after, volumeNamed(after, Name) ?? volume);
  const Advice = [
    ...(target ? placementAdvice(after, scene.table(), service, target) : []),
    ...(problem?.Advice ?? [readOnly('to see its copies', inspect)]),
  ];
  const fixes = Advice.filter(({ IsReadOnly }) => !IsReadOnly);
  const Reason = `volume ${Name}: ${cause ?? 'its other copy is not known to be current'}`;
  return { Cause: 'copies', Reason, Advice: fixes.length > 0 ? fixes : Advice };
}

export function quorumObstacle(view: View, now: number): Obstacle {
  const join: Remedy = readOnly('add hosts until there are three managers', 'shoal swarm join-token manager');
  const [best] = clusterProblems(namedNodes(view.list('node')), now).flatMap(({ Advice }) => Advice);
  const Reason = 'the managers have no quorum, so no task is replaced and no volume fails over';
  return { Cause: 'quorum', Reason, Advice: [best?.Command ? best : join] };
}

export function isolationObstacle(service: Service): Obstacle {
  const Command = updateCommand(service, '--stop-on-isolation', 'false');
  const Advice = [{ Text: 'if two of its tasks may overlap', Command }];
  return { Cause: 'isolation', Reason: 'its tasks stop when no manager leads (stop-on-isolation)', Advice };
}

export function notRunning(view: View, task: Task, name: string, now: number): Obstacle {
  const Reason = task.Private.Failures?.Last.Text ?? (explainTask(view, task, now) || 'it has not started');
  const Advice = [readOnly('to see why', shellLine(['shoal', 'service', 'why', name]))];
  return { Cause: 'not-running', Reason, Advice };
}
