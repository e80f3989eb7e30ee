/** Sets up a cluster over ssh. In: hosts, and the release to install. Out: a cluster that has all of them, and a saved connection. */
import type { Info, ListedNode } from '../../proto/api/docker.ts';
import { defaultHost } from '../../proto/engine/socket-paths.ts';
import type { Cluster } from '../../proto/objects/objects.ts';
import { ignoring, messageOf, ShoalError } from '../../proto/runtime/errors.ts';
import type { Clock } from '../../proto/runtime/runtime.ts';
import { joinHostPort } from '../../proto/syntax/host-port.ts';
import { shellLine } from '../../proto/syntax/shell-line.ts';
import { shortList } from '../../proto/syntax/wording.ts';
import { agrees } from '../client/confirmation.ts';
import { findContext } from '../client/contexts.ts';
import { print, recommendWith } from '../output/output.ts';
import { promotableOf, promotionProbes } from './addresses.ts';
import { knownClusters, saveConnection } from './connection.ts';
import { type ContextPlan, planContext } from './context-plan.ts';
import { clusterPort, type Facts, type HostFacts, isMember, limitsLogins, versionOf } from './facts.ts';
import { type Fleet, printPlan, together, update } from './fleet.ts';
import { installationText, type Release } from './host-faults.ts';
import { type Join, type Plan, planLines, planSetup, usualManagers, type Wishes } from './plan.ts';
import { detached, grantCommand, shell, socketCommand } from './programs/programs.ts';
import type { Questions } from './questions.ts';
import { planSocket, type SocketPlan, type SocketTarget } from './socket-plan.ts';

export interface Run {
  readonly fleet: Fleet;
  readonly clock: Clock;
  readonly release: Release;
  /** Returns the path of the package, which may first have to be made. */
  readonly packageFor: (architecture: string) => Promise<string>;
  readonly questions: Questions;
  readonly isDryRun: boolean;
  /** Whether the user has answered all questions with --yes. */
  readonly isConfirmed: boolean;
  readonly contextName: string | undefined;
  readonly replacesConnection: boolean;
  readonly grantsGroup: boolean;
  /** The value of --docker-socket. */
  readonly dockerSocket: SocketTarget | undefined;
}

export async function setUp(run: Run, wishes: Wishes): Promise<void> {
  const { fleet } = run;
  const shown = await survey(run, wishes);
  const { facts, plan, socket } = shown;
  const context = contextOf(run, facts);
  fleet.refuse([...plan.faults, ...socket.faults, ...context.faults]);
  const cluster = facts.cluster ? 'cluster' : 'the new cluster';
  printPlan(shown.steps, [...plan.notes, ...socket.notes], `Plan for ${cluster} ${context.name}:`);
  if (shown.steps.length === 0) print(`Nothing is missing on the hosts of cluster ${context.name}.`);
  if (context.isReused)
    print(`Note: context ${context.name} is of a former cluster on these hosts, and will be replaced`);
  const stays = context.savedOther && `shoal still connects to cluster ${context.savedOther}.`;
  if (run.isDryRun) return print(run.replacesConnection ? '' : (stays ?? ''));
  if (!facts.cluster && context.others.length > 0 && wishes.consent === 'ask') {
    print(
      `This machine already knows cluster ${shortList(context.others)}. To add hosts to a cluster, also name one of its managers.`,
    );
    if (!(await agrees('Create another cluster?')))
      throw new ShoalError('failed-precondition', 'nothing was changed');
  }
  const managers = await carryOut(run, wishes, shown).catch((cause) => {
    throw stays ? new ShoalError('failed-precondition', `${messageOf(cause)}\n${stays}`, { cause }) : cause;
  });
  await finish(run, context, managers, shown.steps.length > 0);
}

/** Also makes the commands in later messages reach this cluster, which may have no context yet. */
export function contextOf({ fleet, contextName }: Run, { cluster }: Facts): ContextPlan {
  const plan = planContext(knownClusters(), fleet.urls, cluster?.id, contextName);
  if (cluster && plan.savedOther)
    recommendWith({ cluster: shellLine(['-H', fleet.host(cluster.manager).url]) });
  return plan;
}

type Survey = Awaited<ReturnType<typeof survey>>;

async function survey(run: Run, wishes: Wishes) {
  const { fleet } = run;
  const facts = await fleet.survey();
  const answered = await fleet.probe(facts);
  const toWorkers = promotionProbes(facts, wishes.managers ?? usualManagers);
  const promotable = promotableOf(toWorkers, await fleet.probe(facts, toWorkers));
  const plan = planSetup(facts, answered, wishes, promotable);
  const socket = planSocket(facts.hosts, run.dockerSocket);
  const steps = [
    ...planLines(plan, facts, run.release),
    ...socket.steps,
    ...grantLines(run, managersOf(facts, plan)),
  ];
  return { facts, plan, socket, steps };
}

/** Returns the named hosts that are managers afterwards. */
async function carryOut(run: Run, wishes: Wishes, shown: Survey): Promise<HostFacts[]> {
  const { fleet } = run;
  let { facts, plan } = shown;
  await openPorts(run, plan);
  // Closed ports may have hidden the best addresses.
  if (plan.openings.length > 0 && !facts.hosts.every(isMember)) {
    const rest = await survey(run, { ...wishes, opensPorts: false });
    ({ facts, plan } = rest);
    fleet.refuse(plan.faults, 'only ports were opened');
    printPlan(
      rest.steps.filter((line) => !shown.steps.includes(line)),
      plan.notes.filter((note) => !shown.plan.notes.includes(note)),
      'The rest of the plan:',
    );
  }
  if (plan.asksToPromote && !(await agrees(`Promote ${shortList(plan.promotions)}?`)))
    plan = { ...plan, promotions: [] };
  await install(run, facts, plan);
  // This comes before the joins, because a later run leaves the sockets of members alone.
  await switchSockets(fleet, shown.socket);
  const joins = plan.joins ?? [];
  const manager = facts.cluster?.manager ?? (await createCluster(run, joins[0]!, plan.encrypts));
  await joinAll(run, manager, facts.cluster ? joins : joins.slice(1));
  for (const host of plan.promotions) await promote(run, manager, host);
  return managersOf(facts, plan);
}

export async function openPorts({ fleet }: Run, plan: Plan): Promise<void> {
  await together(
    plan.openings.map(({ host, commands }) =>
      fleet.step(host, 'opening ports', (remote) =>
        remote.run(detached(shell('open-ports', ['set -e', ...commands].join('\n')))),
      ),
    ),
  );
}

export function switchSockets(fleet: Fleet, { hosts, target }: SocketPlan): Promise<void> {
  const doing = `giving the Docker socket to the ${target}`;
  return together(
    hosts.map((host) => fleet.step(host, doing, (remote) => remote.run(socketCommand(target)))),
  );
}

/** Until closed ports are opened, every host may become a manager. */
function managersOf({ hosts }: Facts, { joins, promotions }: Plan): HostFacts[] {
  return hosts.filter(
    ({ name, swarm }) =>
      swarm?.ControlAvailable ||
      promotions.includes(name) ||
      (joins?.some(({ host, role }) => host === name && role === 'manager') ?? true),
  );
}

export function grantLines({ grantsGroup }: Run, managers: readonly HostFacts[]): string[] {
  return managers
    .filter(({ mayUseSocket }) => grantsGroup && !mayUseSocket)
    .map(
      ({ name, user }) =>
        `${name}: as a manager, add ${user} to the group docker, which amounts to root without a password (--no-docker-group declines)`,
    );
}

export async function install(
  { fleet, release, packageFor }: Run,
  { hosts }: Facts,
  { installations, disabledEngines }: Plan,
) {
  const getsShoal = ({ name }: HostFacts) => installations.some((one) => one.host === name && one.hasShoal);
  await fleet.upload(hosts.filter(getsShoal), packageFor);
  await together(
    installations.map(async (installation) => {
      const host = hosts.find(({ name }) => name === installation.host)!;
      await fleet.step(host.name, `installing ${installationText(installation, release)}`, async (remote) => {
        await fleet.install(remote, installation, release);
        // A daemon finds WireGuard only when it starts. Members are left alone, because a restart may lock a manager.
        if (!installation.hasShoal && !isMember(host))
          await remote.run(shell('restart', 'systemctl restart shoald'));
      });
      print(`${host.name}: installed`);
    }),
  );
  for (const host of disabledEngines)
    await fleet.step(host, 'enabling Docker', (remote) =>
      remote.run(shell('enable', 'systemctl enable docker.service')),
    );
}

async function createCluster({ fleet, release }: Run, { host, address }: Join, encrypts: boolean) {
  await fleet.step(host, 'creating the cluster', async (remote) => {
    // The command's output has a join token, which must stay out of the log.
    const flags = ['--advertise-addr', joinHostPort(address!, clusterPort), `--encrypt=${encrypts}`];
    // Root may have selected another cluster's context on this host.
    const init = `shoal -H ${defaultHost} swarm init "$@" >/dev/null`;
    await remote.run(detached(shell('init', init, ...flags)));
    await fleet.untilReady(remote, remote, release.version);
  });
  return host;
}

export async function joinAll(
  { fleet, release }: Run,
  managerName: string,
  joins: readonly Join[],
): Promise<void> {
  if (joins.length === 0) return;
  const manager = fleet.host(managerName);
  const { JoinTokens } = await manager.api.get<Cluster>('/swarm');
  const { RemoteManagers, NodeID } = (await manager.api.get<Info>('/info')).Swarm;
  const RemoteAddrs = RemoteManagers?.filter((one) => one.NodeID === NodeID).map(({ Addr }) => Addr);
  const join = ({ host, role, address, settings }: Join) =>
    fleet.step(host, `joining as a ${role}`, async (remote) => {
      const JoinToken = role === 'manager' ? JoinTokens.Manager : JoinTokens.Worker;
      const request = {
        RemoteAddrs,
        JoinToken,
        AdvertiseAddr: address && joinHostPort(address, clusterPort),
        ...settings,
      };
      // After a timeout, the daemon keeps trying.
      await remote.api.post('/swarm/join', request).catch(ignoring('timeout'));
      await fleet.untilReady(remote, manager, release.version);
    });
  for (const one of joins.filter(({ role }) => role === 'manager')) await join(one);
  await together(joins.filter(({ role }) => role === 'worker').map(join));
}

async function promote({ fleet }: Run, managerName: string, host: string): Promise<void> {
  const manager = fleet.host(managerName);
  await fleet.step(host, 'becoming a manager', async (remote) => {
    const path = `/nodes/${(await remote.api.get<Info>('/info')).Swarm.NodeID}`;
    const node = await update<ListedNode>(manager.api, path, (spec) => ({ ...spec, Role: 'manager' }));
    await fleet.untilReady(remote, manager, versionOf(node)!);
  });
}

/** Makes the named `managers` usable from this machine, saves the context, and checks the cluster. */
export async function finish(
  run: Run,
  context: ContextPlan,
  managers: readonly HostFacts[],
  hasChanged: boolean,
): Promise<void> {
  const { fleet } = run;
  const usable = managers.filter(({ mayUseSocket }) => mayUseSocket || run.grantsGroup);
  for (const { name, user } of usable.filter(({ mayUseSocket }) => !mayUseSocket))
    await fleet.step(name, `adding ${user} to the group docker`, (remote) => remote.run(grantCommand(user)));
  const { api, name: first } = fleet.host(managers[0]!.name);
  const cluster = {
    id: (await api.get<Cluster>('/swarm')).ID,
    managers: (await api.get<ListedNode[]>('/nodes')).filter(({ Spec }) => Spec.Role === 'manager'),
    urls: fleet.urls,
    usable: usable.map((host) => ({
      url: fleet.host(host.name).url,
      pause: limitsLogins(host) ? () => fleet.awaitLoginLimit(host.name) : undefined,
    })),
  };
  const { faults, warning } = await saveConnection(context, cluster, run.replacesConnection, print);
  if (warning && findContext(context.name)) recommendWith({ cluster: `--context ${context.name}` });
  const problems = [
    ...((await fleet.doctor(first, hasChanged)) ? [] : ['doctor found the problems above']),
    ...faults.map((fault) => `a manager can’t be used from this machine: ${fault}`),
  ];
  if (problems.length > 0)
    throw new ShoalError(
      'failed-precondition',
      `all steps are done, but ${[...problems, warning ?? []].flat().join('\nAlso, ')}`,
    );
  print(warning ? `The cluster is ready, but ${warning}` : 'The cluster is ready.');
}
