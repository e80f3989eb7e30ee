/** Sets up a cluster over ssh. In: hosts, and the release to install. Out: a cluster that has all of them, and a saved connection. */
import type { Info } from '../../proto/api/docker.ts';
import type { Cluster } from '../../proto/objects/objects.ts';
import { ignoring, ShoalError } from '../../proto/runtime/errors.ts';
import { joinHostPort } from '../../proto/syntax/host-port.ts';
import { chooseHost, savedHost, saveHost } from '../client/saved-connection.ts';
import { print } from '../output/output.ts';
import { type Facts, type HostFacts, isMember } from './facts.ts';
import { type Fleet, printPlan, together } from './fleet.ts';
import { installationText, type Release } from './host-faults.ts';
import { clusterPort, detached, grantScript, installScript, quoted } from './host-scripts.ts';
import { type Join, type Plan, planLines, planSetup, type Wishes } from './plan.ts';

export interface Run {
  readonly fleet: Fleet;
  readonly release: Release;
  /** Returns the path of the package, which may first have to be made. */
  readonly packageFor: (architecture: string) => Promise<string>;
  readonly isDryRun: boolean;
  readonly replacesConnection: boolean;
}

export async function setUp(run: Run, wishes: Wishes): Promise<void> {
  const { fleet, release } = run;
  let facts = await fleet.survey();
  let plan = planSetup(facts, await fleet.probe(facts), wishes);
  fleet.refuse(plan.faults);
  const steps = planLines(plan, facts, release);
  printPlan(steps, plan.notes);
  if (!managersOf(facts, plan).some(({ mayUseSocket }) => mayUseSocket))
    print(
      'Note: so that shoal can connect without sudo, your user on one manager may be added to the group docker',
    );
  if (steps.length === 0) print('Nothing is missing on the hosts.');
  if (run.isDryRun) return;

  await together(
    plan.openings.map(({ host, commands }) =>
      fleet.step(host, 'opening ports', (remote) => remote.run(detached(commands.join('\n')))),
    ),
  );
  // Closed ports may have hidden the best addresses.
  if (plan.openings.length > 0 && !facts.hosts.every(isMember)) {
    facts = await fleet.survey();
    const shown = plan;
    plan = planSetup(facts, await fleet.probe(facts), { ...wishes, opensPorts: false });
    fleet.refuse(plan.faults, 'only ports were opened');
    printPlan(
      planLines(plan, facts, release).filter((line) => !steps.includes(line)),
      plan.notes.filter((note) => !shown.notes.includes(note)),
      'The rest of the plan:',
    );
  }
  await install(run, facts, plan);
  const joins = plan.joins ?? [];
  const manager = facts.cluster?.manager ?? (await createCluster(run, joins[0]!, plan.encrypts));
  await joinAll(run, manager, facts.cluster ? joins : joins.slice(1));
  await finish(run, managersOf(facts, plan), steps.length > 0);
}

/** Until closed ports are opened, every host may become a manager. */
function managersOf({ hosts }: Facts, { joins }: Plan): HostFacts[] {
  return hosts.filter(
    ({ name, swarm }) =>
      swarm?.ControlAvailable ||
      !joins ||
      joins.some(({ host, role }) => host === name && role === 'manager'),
  );
}

async function install({ fleet, release, packageFor }: Run, { hosts }: Facts, { installations }: Plan) {
  const getsShoal = ({ name }: HostFacts) => installations.some((one) => one.host === name && one.hasShoal);
  await fleet.upload(hosts.filter(getsShoal), packageFor);
  await together(
    installations.map(async (installation) => {
      const host = hosts.find(({ name }) => name === installation.host)!;
      await fleet.step(host.name, `installing ${installationText(installation, release)}`, async (remote) => {
        await remote.run(installScript(installation));
        // A daemon finds WireGuard only when it starts. Members are left alone, because a restart may lock a manager.
        if (!installation.hasShoal && !isMember(host)) await remote.run('systemctl restart shoald');
      });
      print(`${host.name}: installed`);
    }),
  );
}

async function createCluster({ fleet, release }: Run, { host, address }: Join, encrypts: boolean) {
  await fleet.step(host, 'creating the cluster', async (remote) => {
    // The command's output has a join token, which must stay out of the log.
    const flags = `--advertise-addr ${quoted(joinHostPort(address!, clusterPort))}${encrypts ? ' --encrypt' : ''}`;
    await remote.run(detached(`shoal swarm init ${flags} >/dev/null`));
    await fleet.untilReady(remote, remote, release.version);
  });
  return host;
}

async function joinAll({ fleet, release }: Run, managerName: string, joins: readonly Join[]): Promise<void> {
  if (joins.length === 0) return;
  const manager = fleet.host(managerName);
  const { JoinTokens } = await manager.api.get<Cluster>('/swarm');
  const { RemoteManagers, NodeID } = (await manager.api.get<Info>('/info')).Swarm;
  const RemoteAddrs = RemoteManagers?.filter((one) => one.NodeID === NodeID).map(({ Addr }) => Addr);
  const join = ({ host, role, address }: Join) =>
    fleet.step(host, `joining as a ${role}`, async (remote) => {
      const JoinToken = role === 'manager' ? JoinTokens.Manager : JoinTokens.Worker;
      const request = {
        RemoteAddrs,
        JoinToken,
        AdvertiseAddr: address && joinHostPort(address, clusterPort),
      };
      // After a timeout, the daemon keeps trying.
      await remote.api.post('/swarm/join', request).catch(ignoring('timeout'));
      await fleet.untilReady(remote, manager, release.version);
    });
  for (const one of joins.filter(({ role }) => role === 'manager')) await join(one);
  await together(joins.filter(({ role }) => role === 'worker').map(join));
}

/** Saves the connection to one of `managers`, and checks the cluster. */
export async function finish(run: Run, managers: readonly HostFacts[], hasChanged: boolean): Promise<void> {
  const { fleet, replacesConnection: replace } = run;
  const saved = savedHost();
  const { name, user, mayUseSocket } =
    managers.find((one) => fleet.host(one.name).url === saved) ??
    managers.find((one) => one.mayUseSocket) ??
    managers[0]!;
  const { url } = fleet.host(name);
  if (!mayUseSocket && (replace || (saved ?? url) === url)) {
    const doing = `adding ${user} to the group docker, so that shoal can connect without sudo`;
    await fleet.step(name, doing, (remote) => remote.run(grantScript(user)));
  }
  const result = await saveHost(url, { replace });
  const chosen = chooseHost(undefined).text;
  const isWell = await fleet.doctor(name, hasChanged);
  print(
    result.kind === 'other'
      ? `The saved connection stays ${result.host}. For this cluster, set SHOAL_HOST=${url}, or run this command with --replace-connection.`
      : chosen === url
        ? `shoal now connects to ${url}. On other machines, set SHOAL_HOST=${url}.`
        : `The connection to ${url} is saved, but SHOAL_HOST or a local daemon comes first, so shoal still connects to ${chosen}.`,
  );
  if (!isWell)
    throw new ShoalError('failed-precondition', 'all steps are done, but doctor found the problems above');
  print('The cluster is ready.');
}
