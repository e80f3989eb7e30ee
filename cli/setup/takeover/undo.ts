/** Brings a Docker Swarm back from any point of a takeover. In: the hosts with their record. Out: the Swarm, with each task where its data is. */
import type { Info, NetworkResource } from '../../../proto/api/docker.ts';
import type { ListedVolume } from '../../../proto/api/volumes.ts';
import { networkIdLabel } from '../../../proto/objects/objects.ts';
import { isLive } from '../../../proto/objects/task-state.ts';
import { ignoring, messageOf } from '../../../proto/runtime/errors.ts';
import { shortList } from '../../../proto/syntax/wording.ts';
import type { ApiClient } from '../../client/api-client.ts';
import { confirm } from '../../client/confirmation.ts';
import { contextOfCluster, removeContext } from '../../client/contexts.ts';
import { print } from '../../output/output.ts';
import { type ClusterFacts, isHealthy, isMember } from '../facts.ts';
import { type Fleet, printPlan, together, update } from '../fleet.ts';
import { detached, takeoverCommand } from '../programs/programs.ts';
import type { RemoteHost } from '../remote-host.ts';
import { type Run, switchSockets } from '../setup.ts';
import { planSocket } from '../socket-plan.ts';
import { gatewayBridgeOf } from './changes.ts';
import { ContainerMoves, settingsArguments } from './container-moves.ts';
import {
  askUnlockKey,
  readWorkload,
  saveNext,
  setAvailability,
  survey,
  untilStarted,
  untilStopped,
} from './engines.ts';
import { removeReader } from './inspection.ts';
import {
  awaitedServices,
  type Layout,
  layoutOf,
  type SourceService,
  startRounds,
  stoppedServices,
  undoConstraints,
  withUndoConstraints,
} from './layout.ts';
import { canBeTagged, type Pruned, prunedImages, tagPrunedImages } from './local-images.ts';
import { engineFault } from './losses.ts';
import {
  type EngineHost,
  hasEntered,
  hasLeft,
  newestRecord,
  type Survey,
  type TakeoverRecord,
  undoFaults,
  withPhase,
} from './record.ts';
import { byHost, returningContainers } from './standalone.ts';

const swarmTimeoutMs = 180_000;
/** A task that is not assigned by then does not fit on its node any more. */
const assignTimeoutMs = 30_000;
/** An unlock can detach Docker's network controller from the Swarm until Docker restarts, because of a race in dockerd. */
const startHint =
  '"docker service ps --no-trunc NAME" says why; if a task hangs or fails with "swarm is not active", restart Docker on its host';

export async function undo(run: Run): Promise<void> {
  const { fleet } = run;
  const facts = await survey(fleet);
  const record = newestRecord(facts.hosts);
  if (!record) return undoPreparation(run, facts.hosts);
  await checkUndo(run, facts, record);
  const pruned = await prunedImages(fleet, facts, record);
  printPlan(undoSteps(facts.hosts), undoNotes(facts.hosts, record, pruned));
  if (run.isDryRun) return;
  const key = record.keyDigest && (await askUnlockKey(run, record.keyDigest));
  if (!run.isConfirmed) await confirm('Bring the Swarm back?', 'bring the Swarm back', 'nothing was changed');
  await tagPrunedImages(fleet, pruned.withCopy);
  await bringBack(run, facts, record, key);
  print(
    'The Swarm runs again. Shoal and its firewall rules stay; "apt-get purge shoal" removes the package.',
  );
}

/** A takeover that ended before its first record can only have left the reader of the secrets behind. */
async function undoPreparation({ fleet, isDryRun }: Run, hosts: readonly EngineHost[]): Promise<void> {
  fleet.refuse(hosts.filter(hasLeft).map(({ name }) => `${name}: it has no saved state of a Swarm`));
  const manager = hosts.find((host) => host.engineSwarm.ControlAvailable && !engineFault(host));
  if (manager && !isDryRun) await removeReader(fleet, hosts, fleet.host(manager.name).engine);
  print('There is nothing to undo: these hosts are in their Swarm.');
}

function undoSteps(hosts: readonly EngineHost[]): string[] {
  const steps: string[] = [];
  if (hosts.some(isMember)) steps.push('stop all tasks, and dissolve the Shoal cluster');
  steps.push(...planSocket(hosts, 'engine').steps);
  const restored = hosts.filter(hasLeft).map(({ name }) => name);
  if (restored.length > 0)
    steps.push(
      `${shortList(restored)}: restart Docker with the Swarm’s state, which also restarts standalone containers`,
    );
  steps.push(
    'start each task of the Swarm on the node that has its data, and reconnect the standalone containers',
  );
  return steps;
}

function undoNotes(
  hosts: readonly EngineHost[],
  record: TakeoverRecord,
  { withCopy, lost }: Pruned,
): string[] {
  const notes = [
    'volumes keep their present data, but services, secrets and configs return to what they were before the takeover',
  ];
  if (hosts.some((host) => returningContainers(host, record).length > 0))
    notes.push(
      'standalone containers get new addresses, unless they had chosen one with --ip before the takeover',
    );
  const tags = new Set(withCopy.filter(canBeTagged).map(({ image }) => image));
  if (tags.size > 0)
    notes.push(`a prune has removed ${shortList([...tags])}, so the cluster’s copies get those names`);
  const missing = withCopy.filter((image) => !canBeTagged(image));
  for (const { host, image, copy } of missing)
    notes.push(
      `${host} no longer has ${image}. If the Swarm can’t pull it, run "docker service update --no-resolve-image --image ${copy} SERVICE" for its services while this command waits`,
    );
  for (const image of lost)
    notes.push(
      `no host has the image ${image} any more. If the Swarm can’t pull it, build or load it before the undo`,
    );
  return notes;
}

export async function checkUndo({ fleet, clock }: Run, facts: Survey, record: TakeoverRecord): Promise<void> {
  const list = async <T>(path: string) =>
    facts.cluster ? fleet.host(facts.cluster.manager).api.get<T[]>(path) : [];
  const objects = {
    volumes: await list<ListedVolume>('/swarm/volumes'),
    networks: await list<NetworkResource>('/networks'),
  };
  fleet.refuse(
    undoFaults(record, facts, objects, clock.now()),
    'the Swarm can’t be brought back, and nothing was changed',
  );
}

export async function bringBack(
  run: Run,
  facts: Survey,
  before: TakeoverRecord,
  UnlockKey: string | undefined,
): Promise<void> {
  const { fleet } = run;
  const record = hasEntered(before, 'undoing') ? before : await recordUndo(fleet, facts, before);
  await leaveShoal(run, facts, record);
  // A worker's Docker starts slowly while the managers are locked, so no host waits for another.
  await together(facts.hosts.map((host) => restore(fleet, host, record, UnlockKey)));
  await startSwarm(fleet, facts.hosts, record);
}

async function leaveShoal({ fleet }: Run, { hosts, cluster }: Survey, record: TakeoverRecord): Promise<void> {
  if (cluster) await stopTasks(fleet, hosts, cluster);
  // A container is left alone if its host is back in the Swarm, or has never left it.
  const stranded = new ContainerMoves(fleet, hosts.filter(hasLeft), record.containers);
  await stranded.stop();
  await stranded.disconnect();
  await dissolve(fleet, hosts);
  await switchSockets(fleet, planSocket(hosts, 'engine'));
}

/** Starts the tasks and the standalone containers, and then removes the record. */
async function startSwarm(fleet: Fleet, hosts: readonly EngineHost[], record: TakeoverRecord): Promise<void> {
  const moves = new ContainerMoves(fleet, hosts, record.containers);
  const manager = await managerOf(fleet, hosts);
  await fleet.step(manager, 'starting the Swarm’s tasks', async (remote) => {
    const { engine } = remote;
    await fleet.until(remote, swarmTimeoutMs, async () =>
      (await readWorkload(engine)).nodes.every(isHealthy) ? undefined : 'not all nodes are ready',
    );
    await startTasks(fleet, hosts, manager, record);
    // The Swarm attaches containers only on active nodes.
    await moves.connect('engine');
    await moves.start('stopped');
    await untilStarted(fleet, manager, engine, record.layout, startHint);
    await moves.start('failed');
    // Docker Swarm stops scheduling a waiting task when its service changes, so this comes after the wait.
    await removeUndoConstraints(engine, record.layout);
    await together(
      hosts.map(({ name, engineRoot }) => fleet.host(name).run(takeoverCommand('forget', engineRoot))),
    );
  });
}

async function removeUndoConstraints(engine: ApiClient, layout: Layout): Promise<void> {
  for (const { Spec } of (await readWorkload(engine)).services) {
    if (!layout[Spec.Name]?.hosts) continue;
    await change(engine, Spec.Name, layout, { constraints: [] });
    // Otherwise `docker service rollback` would return to the constraints.
    await change(engine, Spec.Name, layout, {});
  }
}

/** Records the hosts on which the tasks ran last, because that is where their newest data is, and the containers that use the networks now. */
async function recordUndo(
  fleet: Fleet,
  { hosts, cluster }: Survey,
  before: TakeoverRecord,
): Promise<TakeoverRecord> {
  const underShoal: Layout = cluster ? layoutOf(await readWorkload(fleet.host(cluster.manager).api)) : {};
  const layouts = Object.entries(before.layout).map(([name, old]) => [
    name,
    { ...old, hosts: old.hosts?.map((host, index) => underShoal[name]?.hosts?.[index] ?? host) },
  ]);
  let record: TakeoverRecord = { ...before, layout: Object.fromEntries(layouts) };
  // Before the import, a container may be between two networks.
  if (hasEntered(before, 'imported'))
    record = { ...record, containers: byHost(hosts, (host) => returningContainers(host, before)) };
  return saveNext(fleet, hosts, withPhase(record, 'undoing'));
}

async function stopTasks(fleet: Fleet, hosts: readonly EngineHost[], cluster: ClusterFacts): Promise<void> {
  await fleet.step(cluster.manager, 'stopping Shoal’s tasks', async ({ api }) => {
    for (const { ID } of (await readWorkload(api)).services) await api.post(`/services/${ID}/stop`);
    await untilStopped(fleet, hosts, cluster.manager);
  });
  const context = contextOfCluster(cluster.id);
  if (context) await removeContext(context.name).catch((error) => print(`Note: ${messageOf(error)}`));
}

async function dissolve(fleet: Fleet, hosts: readonly EngineHost[]): Promise<void> {
  const members = hosts.filter(isMember);
  const workers = members.filter(({ swarm }) => !swarm?.ControlAvailable);
  const managers = members.filter(({ swarm }) => swarm?.ControlAvailable);
  const leave = ({ name }: EngineHost) =>
    fleet.step(name, 'leaving the Shoal cluster', ({ api }) =>
      api.post('/swarm/leave', undefined, { force: 'true' }),
    );
  // Workers go first, because they report to the managers.
  await together(workers.map(leave));
  await together(managers.map(leave));
}

async function restore(
  fleet: Fleet,
  host: EngineHost,
  record: TakeoverRecord,
  UnlockKey: string | undefined,
): Promise<void> {
  if (hasLeft(host))
    await fleet.step(host.name, 'restoring the Swarm’s state', async (remote) => {
      const bridge = record.gatewayBridges?.[host.hostname];
      if (bridge && !gatewayBridgeOf(host)) await restoreBridge(remote, bridge);
      const settings = settingsArguments(record.containers?.[host.hostname] ?? []);
      await remote.run(detached(takeoverCommand('restore', host.engineRoot, networkIdLabel, ...settings)));
    });
  await fleet.step(host.name, 'waiting for the Swarm', (remote) =>
    fleet.until(remote, swarmTimeoutMs, async () => {
      const { Swarm } = await remote.engine.get<Info>('/info');
      if (Swarm.LocalNodeState === 'locked') await remote.engine.post('/swarm/unlock', { UnlockKey });
      if (Swarm.LocalNodeState !== 'active') return `its node is ${Swarm.LocalNodeState}`;
      return Swarm.Error || undefined;
    }),
  );
}

/** If another network has taken the subnet, the Swarm chooses a new one. */
async function restoreBridge({ engine, name }: RemoteHost, bridge: NetworkResource): Promise<void> {
  const { Name, Driver, IPAM, Options, Labels, EnableIPv6 } = bridge;
  await engine
    .post('/networks/create', { Name, Driver, IPAM, Options, Labels, EnableIPv6 })
    .catch((error) => print(`Note: ${name}: ${Name} gets the default settings: ${messageOf(error)}`));
}

async function managerOf(fleet: Fleet, hosts: readonly EngineHost[]): Promise<string> {
  const infos = await Promise.all(hosts.map(({ name }) => fleet.host(name).engine.get<Info>('/info')));
  return hosts[infos.findIndex(({ Swarm }) => Swarm.ControlAvailable)]!.name;
}

async function startTasks(
  fleet: Fleet,
  hosts: readonly EngineHost[],
  manager: string,
  { availability, layout }: TakeoverRecord,
): Promise<void> {
  const remote = fleet.host(manager);
  const { engine } = remote;
  const { nodes } = await readWorkload(engine);
  // The nodes get their availability back last, so the Swarm is then either untouched or has had all rounds.
  const hasScaled = nodes.every(
    ({ Description, Spec }) => Spec.Availability === availability[Description.Hostname],
  );
  const allow = (hostname?: string) =>
    setAvailability(engine, (name) =>
      availability[name] === 'drain' ? 'drain' : name === hostname ? 'active' : 'pause',
    );
  await allow();
  const services = stoppedServices(await readWorkload(engine), layout, { hasScaled });
  const stopped = services.map(({ Spec }) => Spec.Name);
  for (const service of services)
    await change(engine, service.Spec.Name, layout, {
      replicas: 0,
      constraints: undoConstraints(service, layout, nodes),
    });
  // Two tasks must never write to one volume.
  await fleet.until(remote, assignTimeoutMs, async () => {
    const workload = await readWorkload(engine);
    const ids = workload.services.filter(({ Spec }) => stopped.includes(Spec.Name)).map(({ ID }) => ID);
    return workload.tasks.some((task) => ids.includes(task.ServiceID) && isLive(task))
      ? 'services are scaling down'
      : undefined;
  });
  await untilStopped(fleet, hosts, manager, engine);
  const active = Object.keys(availability).filter((name) => availability[name] === 'active');
  for (const round of startRounds(layout, stopped, active)) {
    for (const [name, replicas] of round.replicas) await change(engine, name, layout, { replicas });
    await allow(round.hostname);
    const lackOf = (kind: 'required' | 'wanted') => async () => {
      const names = awaitedServices(await readWorkload(engine), layout, round)[kind];
      return names.length > 0
        ? `${shortList(names)} must start on ${round.hostname}. ${startHint}`
        : undefined;
    };
    await fleet.until(remote, swarmTimeoutMs, lackOf('required'));
    await fleet.until(remote, assignTimeoutMs, lackOf('wanted')).catch(ignoring('timeout'));
    await allow();
  }
  await setAvailability(engine, (name) => availability[name] ?? 'active');
}

/** `constraints` replace those that the undo has set before. */
function change(
  engine: ApiClient,
  name: string,
  layout: Layout,
  { replicas, constraints }: { readonly replicas?: number; readonly constraints?: readonly string[] },
): Promise<unknown> {
  return update<SourceService>(engine, `/services/${name}`, (Spec) => {
    const { Mode, TaskTemplate, ...spec } = Spec;
    const Constraints = constraints && withUndoConstraints({ Spec }, layout, constraints);
    const Placement = Constraints && { ...TaskTemplate.Placement, Constraints };
    // The Swarm counts a stopped task that may not restart as a replica, unless the task is outdated.
    const { Condition, MaxAttempts } = TaskTemplate.RestartPolicy ?? {};
    const isForced = replicas === 0 && (Condition === 'none' || !!MaxAttempts);
    const ForceUpdate = (TaskTemplate.ForceUpdate ?? 0) + (isForced ? 1 : 0);
    return {
      ...spec,
      Mode: replicas === undefined ? Mode : { Replicated: { Replicas: replicas } },
      TaskTemplate: { ...TaskTemplate, ForceUpdate, ...(Placement && { Placement }) },
    };
  });
}
