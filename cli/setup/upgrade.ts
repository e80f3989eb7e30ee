/** Upgrades a cluster over ssh, one host at a time. Containers keep running, so no node is drained. */

import type { Info, ListedNode } from '../../proto/api/docker.ts';
import { ShoalError } from '../../proto/runtime/errors.ts';
import { shoalLine } from '../../proto/syntax/recommended-commands.ts';
import type { ApiClient } from '../client/api-client.ts';
import { agrees } from '../client/confirmation.ts';
import { print } from '../output/output.ts';
import { encryptIfPossible } from './encryption.ts';
import type { HostFacts } from './facts.ts';
import { printPlan } from './fleet.ts';
import { installationOf } from './host-faults.ts';
import type { Questions } from './questions.ts';
import type { RemoteHost } from './remote-host.ts';
import { contextOf, finish, grantLines, type Run } from './setup.ts';
import { planUpgrade } from './upgrade-plan.ts';

export interface UpgradeOptions {
  readonly ignoresDoctor: boolean;
  /** The value of --encrypt. */
  readonly encrypt: boolean | undefined;
  readonly backUp: (manager: ApiClient) => Promise<void>;
}

export async function upgrade(run: Run, options: UpgradeOptions): Promise<void> {
  const { fleet, release } = run;
  const unlockKey = askOnce(run.questions);
  let facts = await fleet.survey();
  let plan = planUpgrade(facts, release, options.encrypt);
  let context = contextOf(run, facts);
  fleet.refuse([...plan.faults, ...(facts.cluster ? context.faults : [])]);
  if (plan.interrupted.length > 0) {
    printPlan(
      plan.interrupted.map(({ name }) => `${name}: finish the interrupted step, and then plan the rest`),
      [],
    );
    if (run.isDryRun) return;
    await fleet.upload(
      plan.interrupted.filter(({ shoal }) => !shoal?.isComplete),
      run.packageFor,
    );
    for (const host of plan.interrupted)
      await fleet.step(host.name, 'finishing the interrupted step', (remote) =>
        restart(run, remote, host.shoal?.isComplete ? undefined : host, unlockKey),
      );
    facts = await fleet.survey();
    plan = planUpgrade(facts, release, options.encrypt);
    context = contextOf(run, facts);
    fleet.refuse([...plan.faults, ...context.faults], 'the upgrade has stopped');
  }
  const { hosts, isFinal, encryption } = plan;
  const managers = facts.hosts.filter(({ swarm }) => swarm?.ControlAvailable);
  const steps = hosts.map(
    ({ name, shoal }) => `${name}: upgrade from ${shoal?.version} to ${release.version}`,
  );
  if (hosts.length > 0) steps.unshift('run doctor, and make a backup');
  printPlan(
    [...steps, ...encryption.steps, ...grantLines(run, managers)],
    [...plan.notes, ...encryption.notes],
    `Plan for cluster ${context.name}:`,
  );
  if (hosts.length === 0) print(`These hosts already run Shoal ${release.version}.`);
  if (run.isDryRun) return;

  const manager = fleet.host(facts.cluster!.manager);
  if (hosts.length > 0) {
    // The cluster could tell the key, but a user without it could not unlock a manager after an interruption.
    if (facts.cluster!.hasAutolock) await checkUnlockKey(manager, await unlockKey());
    // While a manager has the previous release, only its own client can check the hosts.
    const examiner = hosts.find(({ swarm }) => swarm?.ControlAvailable) ?? manager;
    if (!(await fleet.doctor(examiner.name, true)) && !options.ignoresDoctor)
      throw new ShoalError(
        'failed-precondition',
        'no host was upgraded: correct the problems above, or add --ignore-doctor',
      );
    await fleet.upload(hosts, run.packageFor);
    await fleet.step(manager.name, 'making a backup', ({ api }) => options.backUp(api));
  }
  for (const left = [...hosts]; left.length > 0;) {
    const host = await takeNext(left, manager);
    if (isFinal && left.length === 0) await confirmLast(host, context.name, run);
    await fleet.step(host.name, `upgrading to ${release.version}`, async (remote) => {
      await restart(run, remote, host, unlockKey);
      await fleet.untilReady(remote, manager, release.version);
    });
    print(`${host.name}: upgraded`);
  }
  if (encryption.turnsOn)
    await fleet.step(manager.name, 'turning encryption on', ({ api }) => encryptIfPossible(api, run.clock));
  await finish(run, context, managers, hosts.length > 0 || encryption.turnsOn);
}

/** The leader may have changed since the plan was made. */
async function takeNext(left: HostFacts[], manager: RemoteHost): Promise<HostFacts> {
  const nodes = await manager.api.get<ListedNode[]>('/nodes');
  const leader = nodes.find(({ ManagerStatus }) => ManagerStatus?.Leader);
  return left.splice(left.length > 1 && left[0]!.swarm?.NodeID === leader?.ID ? 1 : 0, 1)[0]!;
}

/** Installs the package if `outdated` is given, and unlocks the daemon if it is locked. */
async function restart(
  run: Run,
  remote: RemoteHost,
  outdated: HostFacts | undefined,
  unlockKey: () => Promise<string>,
) {
  if (outdated) await run.fleet.install(remote, installationOf(outdated, run.release, true)!, run.release);
  const { Swarm } = await remote.api.get<Info>('/info');
  if (Swarm.LocalNodeState === 'locked')
    await remote.api.post('/swarm/unlock', { UnlockKey: await unlockKey() });
}

function askOnce(questions: Questions): () => Promise<string> {
  let key = '';
  return async () => {
    key ||= (await questions.secret('Unlock key of the cluster: ')).trim();
    if (key) return key;
    throw new ShoalError(
      'invalid-argument',
      'the cluster has autolock, so the upgrade needs its unlock key: enter it in a terminal, or pass it on standard input',
    );
  };
}

async function checkUnlockKey({ api }: RemoteHost, key: string): Promise<void> {
  if ((await api.get<{ UnlockKey: string }>('/swarm/unlockkey')).UnlockKey === key) return;
  throw new ShoalError(
    'invalid-argument',
    `no host was upgraded: that is not the key that "${shoalLine(['swarm', 'unlock-key'])}" prints`,
  );
}

async function confirmLast(
  { name }: HostFacts,
  cluster: string,
  { questions, isConfirmed }: Run,
): Promise<void> {
  if (isConfirmed) return;
  print(
    `${name} is the last manager with the old release. If its upgrade raises the feature version, only the backup leads back.`,
  );
  if (questions.hasTerminal && (await agrees(`Upgrade the last manager of cluster ${cluster}?`))) return;
  throw new ShoalError(
    'failed-precondition',
    `${name} was not upgraded, and the cluster works as it is. To finish, run the same command with --yes`,
  );
}
