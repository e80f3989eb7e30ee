/** Compares the tasks before a loss with the tasks at the end of its rehearsal. */

import { type AffectedService, type Obstacle, staysDown } from '../../proto/api/what-if.ts';
import type { NewId } from '../../proto/objects/ids.ts';
import type { Service, Task, Volume } from '../../proto/objects/objects.ts';
import { membersOf } from '../../proto/objects/pair.ts';
import { hasRunningContainer, isLive } from '../../proto/objects/task-state.ts';
import { namesOfDependency, serviceOption } from '../../proto/options/service-options.ts';
import { hostPathOf, volumeMountsOf } from '../../proto/options/volume-mounts.ts';
import { plural, shortList } from '../../proto/syntax/wording.ts';
import { lostSince } from '../model/services/failures.ts';
import { isFenced, worksUnobserved } from '../model/services/kept-tasks.ts';
import { managersOf, stopsOnIsolation } from '../model/services/never-twice.ts';
import { slotStates } from '../model/services/slot-states.ts';
import { slotKey } from '../model/tables.ts';
import { nodeNameById, type View } from '../model/view.ts';
import { claimsOfTask, mayBeRecorded, volumeNamed } from '../model/volumes/claims.ts';
import { copyOn, isExternal } from '../model/volumes/copies.ts';
import { mirrorOn } from '../model/volumes/pairs.ts';
import { makeContext } from '../orchestrator/slot/service-context.ts';
import { copyObstacle, isolationObstacle, notRunning, obstaclesOf, type Scene } from './obstacles.ts';
import type { Reachability } from './reachability.ts';
import { pairedWith, type Rehearsal, writesAlone } from './rehearsal.ts';

interface Loss extends Scene {
  readonly rehearsal: Rehearsal;
  readonly now: number;
  readonly newId: NewId;
  readonly noQuorum: Obstacle | undefined;
  readonly quorumDoubt: string | undefined;
  readonly reach: (service: Service) => Reachability;
  readonly pause: () => Promise<void>;
}

/** The tasks of a large service have the same few obstacles, so only this many are examined. */
const mostExplained = 10;
/** A service gets at most this many remedies from its dependencies, which may be hundreds. Each dependency lists all of its own. */
const mostInherited = 10;

/** Returns one task for each slot that works. A container that waits for its first health check counts, unless its slot has failed before. */
export function workingTasks(view: View, service: Service): Task[] {
  const works = (task: Task) =>
    hasRunningContainer(task) && (task.Status.State === 'running' || !task.Private.Failures);
  const tasks = view
    .find('task', 'service', service.ID)
    .filter((task) => isLive(task) && works(task) && lostSince(view, task.NodeID) === undefined);
  return [...new Map(tasks.map((task) => [slotKey(task), task])).values()];
}

/** Describes a service without a working task, unless it has done its work. */
export function alreadyDown(view: View, service: Service, now: number): AffectedService[] {
  const slot = slotStates(view, service).find(({ task, isFinished }) =>
    service.JobStatus ? isLive(task) && task.Status.Err : !(isFinished && task.Status.State === 'complete'),
  );
  if (!slot) return [];
  const { Name } = service.Spec;
  const Obstacles = [notRunning(view, service, slot.task, now)];
  const MayWork = view.find('task', 'service', service.ID).some((task) => worksUnobserved(view, task));
  return [
    {
      Name,
      Outcome: 'down',
      Before: 0,
      After: 0,
      To: [],
      DelayMs: 0,
      Obstacles,
      Notes: [],
      ...(MayWork && { MayWork }),
    },
  ];
}

/** Returns the services that the loss affects. `running` has the working tasks before the loss. */
export async function outcomesOf(
  loss: Loss,
  running: ReadonlyMap<Service, readonly Task[]>,
): Promise<AffectedService[]> {
  const paired = pairedWith(loss.before, loss.lost.ID).filter((one) => awaitsPeer(loss.before, one));
  const outcomes = new Map<string, AffectedService>();
  for (const [service, tasks] of running) {
    outcomes.set(service.Spec.Name, outcomeOf(loss, paired, service, tasks));
    await loss.pause();
  }
  const explain = dependencyExplainer(loss.before, outcomes);
  const affected: AffectedService[] = [];
  for (const outcome of outcomes.values()) {
    affected.push(explain(outcome));
    await loss.pause();
  }
  return affected.filter((one) => one.Outcome !== 'runs' || one.After < one.Before || one.Notes.length > 0);
}

/** Whether the primary's writes wait for the secondary. They don't while the secondary is being filled. */
function awaitsPeer(view: View, volume: Volume): boolean {
  const [primary, secondary] = membersOf(volume.Pair!).map((id) => mirrorOn(view, id, volume));
  return primary?.Link === 'equal' || (primary?.Link === 'lagging' && secondary?.Disk !== 'partial');
}

/** What the loss does to the working tasks of one service. */
interface TaskFates {
  /** The tasks on the lost node. */
  readonly gone: readonly Task[];
  /** The tasks on other nodes. */
  readonly kept: readonly Task[];
  /** The tasks that work in place of the `gone` ones, provided that the managers have a quorum. */
  readonly replacements: readonly Task[];
  /** The replacements that really start. */
  readonly moved: readonly Task[];
  /** One volume for each kept task that can no longer write. */
  readonly frozen: readonly Volume[];
  /** Whether the kept tasks stop, because the managers have no quorum and the tasks stop on isolation. */
  readonly isIsolated: boolean;
}

function outcomeOf(
  loss: Loss,
  paired: readonly Volume[],
  service: Service,
  tasks: readonly Task[],
): AffectedService {
  const fates = fatesOf(loss, paired, service, tasks);
  const { moved } = fates;
  const working = workingCount(fates);
  const reach = working > 0 ? loss.reach(service) : { obstacles: [], notes: [] };
  const isDown = working === 0 || reach.obstacles.length > 0;
  const obstacles = [
    ...quorumAndCopyObstacles(loss, service, fates),
    ...replacementObstacles(loss, service, fates),
    ...reach.obstacles,
  ];
  return {
    Name: service.Spec.Name,
    Outcome: isDown ? 'down' : moved.length > 0 ? 'moves' : 'runs',
    Before: tasks.length,
    After: working,
    To: [...new Set(moved.map(({ NodeID }) => nodeNameById(loss.after, NodeID)))].sort(),
    DelayMs: lastStartMs(moved, loss.now) - loss.now,
    Obstacles: withDistinctReasons(obstacles),
    Notes: [...moveNotes(loss, service, fates), ...reach.notes, ...quorumNotes(loss, paired, fates)],
  };
}

function fatesOf(loss: Loss, paired: readonly Volume[], service: Service, tasks: readonly Task[]): TaskFates {
  const { after, lost, noQuorum } = loss;
  const gone = tasks.filter(({ NodeID }) => NodeID === lost.ID);
  const kept = tasks.filter(({ NodeID }) => NodeID !== lost.ID);
  const replacements = replacementsOf(after, service, { gone, kept });
  return {
    gone,
    kept,
    replacements,
    moved: noQuorum ? [] : replacements,
    frozen: kept.flatMap((task) => frozenVolumeOf(loss, paired, task) ?? []),
    isIsolated: noQuorum !== undefined && (isFenced(service) || kept.some((task) => isLeftAlone(loss, task))),
  };
}

/** Whether the task stops by default, because no manager on another node is left to say that the quorum is lost. */
function isLeftAlone({ before, lost }: Loss, task: Task): boolean {
  if (!stopsOnIsolation(task, before.get('node', task.NodeID)!)) return false;
  return managersOf(before).every(
    ({ ID, Status }) => ID === lost.ID || ID === task.NodeID || Status.State === 'down',
  );
}

function replacementsOf(
  after: View,
  service: Service,
  { gone, kept }: Pick<TaskFates, 'gone' | 'kept'>,
): Task[] {
  if (gone.length === 0) return [];
  const keptSlots = new Set(kept.map(slotKey));
  return workingTasks(after, service)
    .filter((task) => !keptSlots.has(slotKey(task)))
    .slice(0, gone.length);
}

/** A primary that has lost its peer completes no write until the managers let it write alone. */
function frozenVolumeOf(
  { before, after, noQuorum }: Loss,
  paired: readonly Volume[],
  task: Task,
): Volume | undefined {
  // Without a quorum, the managers can't change the pair.
  const view = noQuorum ? before : after;
  return paired.find(
    (volume) =>
      isClaimed(before, task, volume) && !writesAlone(volumeNamed(view, volume.Spec.Name)!, task.NodeID),
  );
}

function isClaimed(view: View, task: Task, volume: Volume): boolean {
  return claimsOfTask(view, task).includes(volume.Spec.Name);
}

function workingCount({ kept, frozen, moved, isIsolated }: TaskFates): number {
  return isIsolated ? 0 : kept.length - frozen.length + moved.length;
}

/** Whether the service gets its tasks back only through a decision of the managers. */
function needsQuorum({ gone, frozen, isIsolated }: TaskFates): boolean {
  return isIsolated || frozen.length > 0 || gone.some((task) => task.Slot !== undefined);
}

function quorumAndCopyObstacles(loss: Loss, service: Service, fates: TaskFates): Obstacle[] {
  if (!loss.noQuorum) return fates.frozen.map((volume) => copyObstacle(loss, service, volume));
  const obstacles: Obstacle[] = [];
  if (needsQuorum(fates)) obstacles.push(loss.noQuorum);
  if (fates.isIsolated && fates.kept.length > 0) obstacles.push(isolationObstacle(service));
  return obstacles;
}

/** Says why tasks of the lost node would get no replacement even with a quorum. */
function replacementObstacles(loss: Loss, service: Service, fates: TaskFates): Obstacle[] {
  const { after, rehearsal, newId } = loss;
  const replacedSlots = new Set(fates.replacements.map(slotKey));
  const unreplaced = fates.gone.filter((task) => !replacedSlots.has(slotKey(task)));
  // A global service is meant to lose the task of a lost node, unless no other task works.
  const missed =
    workingCount(fates) === 0 ? unreplaced : unreplaced.filter((task) => task.Slot !== undefined);
  const context = makeContext(after, service, rehearsal.now, newId);
  const imageObstacle = rehearsal.images.get(service.ID)?.obstacle;
  return missed.slice(0, mostExplained).flatMap((task) => obstaclesOf(loss, context, task, imageObstacle));
}

function withDistinctReasons(obstacles: readonly Obstacle[]): Obstacle[] {
  return [...new Map(obstacles.map((obstacle) => [obstacle.Reason, obstacle])).values()];
}

function lastStartMs(tasks: readonly Task[], earliestMs: number): number {
  return tasks.reduce((last, { Private }) => Math.max(last, Private.RunningSince ?? 0), earliestMs);
}

function moveNotes(loss: Loss, service: Service, { moved }: TaskFates): string[] {
  const [firstMoved] = moved;
  if (!firstMoved) return [];
  const imageDoubt = loss.rehearsal.images.get(service.ID)?.doubt;
  const dataNotes = leftData(loss, service, firstMoved);
  return imageDoubt ? [imageDoubt, ...dataNotes] : dataNotes;
}

/** A doubt about the quorum concerns only the services that would need the managers. */
function quorumNotes({ before, quorumDoubt }: Loss, paired: readonly Volume[], fates: TaskFates): string[] {
  if (!quorumDoubt) return [];
  const losesPeer = (task: Task) => paired.some((volume) => isClaimed(before, task, volume));
  return needsQuorum(fates) || fates.kept.some(losesPeer) ? [quorumDoubt] : [];
}

/** Notes the data that doesn't follow a task, because nothing ties the task to it, or the task doesn't write to its replicated volume. */
function leftData({ after: view, lost }: Scene, { ID, Spec }: Service, task: Task): string[] {
  const isBypassed = (name: string) => copyOn(lost, name)?.Mirror?.Unreplicated?.Containers.length;
  const claims = claimsOfTask(view, task);
  const volumes = volumeMountsOf(Spec, ID)
    .filter((mount) => mount.isWritable && mayBeRecorded(mount))
    .map(({ nameIn }) => nameIn(task.Slot ?? 1))
    .filter((name) => (claims.includes(name) ? isBypassed(name) : !isExternal(view, name)));
  const paths = (Spec.TaskTemplate.ContainerSpec.Mounts ?? []).flatMap((mount) => hostPathOf(mount) ?? []);
  return [
    ...volumes.map((name) => `the lost node's data in volume ${name} does not move with it`),
    ...paths.map((path) => `its new node must have ${path}, which was not checked`),
  ];
}

type Explain = (outcome: AffectedService) => AffectedService;

/** Returns a function that adds the effects of dependencies to an outcome. It examines each service once, because many paths may lead to it. */
function dependencyExplainer(view: View, outcomes: ReadonlyMap<string, AffectedService>): Explain {
  const explained = new Map<AffectedService, AffectedService>();
  const explain: Explain = (outcome) => {
    if (!explained.has(outcome))
      explained.set(outcome, withDependencies(outcome, downDependencies(view, outcomes, outcome), explain));
    return explained.get(outcome)!;
  };
  return explain;
}

function downDependencies(
  view: View,
  outcomes: ReadonlyMap<string, AffectedService>,
  { Name }: AffectedService,
): AffectedService[] {
  const { Labels } = view.find('service', 'name', Name)[0]!.Spec;
  const exists = (name: string) => view.find('service', 'name', name).length > 0;
  return serviceOption(Labels, 'dependsOn')
    .flatMap((dependency) => outcomes.get(namesOfDependency(Labels, dependency).find(exists) ?? '') ?? [])
    .filter(({ After }) => After === 0);
}

/** A service that waits for a dependency gets that dependency's remedies. A service that keeps running gets a note. */
function withDependencies(
  outcome: AffectedService,
  down: readonly AffectedService[],
  explain: Explain,
): AffectedService {
  if (down.length === 0) return outcome;
  const names = shortList(down.map(({ Name }) => Name));
  const Reason = `its new task waits for ${names} (depends_on)`;
  const note = `it depends on ${names}, which ${plural(down.length, 'stays', 'stay')} down`;
  if (!staysDown(outcome) && !outcome.Obstacles.some(({ Cause }) => Cause === 'dependency'))
    return { ...outcome, Notes: [...outcome.Notes, note] };
  const remedies = new Set(down.flatMap((one) => explain(one).Obstacles).flatMap((one) => one.Advice));
  const Advice = [...remedies].slice(0, mostInherited);
  const Obstacles = outcome.Obstacles.map((one) =>
    one.Cause === 'dependency' ? { ...one, Reason, Advice } : one,
  );
  return { ...outcome, Obstacles };
}
