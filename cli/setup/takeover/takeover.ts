/**
 * Takes over a running Docker Swarm. In: its hosts. Out: a Shoal cluster of the same hosts, with the Swarm's objects. The import is one log entry.
 * A run that was killed before that entry has lost the secrets, so the next run brings the Swarm back and begins again.
 */

import type { ListedNode } from '../../../proto/api/docker.ts';
import { defaultSocket } from '../../../proto/engine/socket-paths.ts';
import { nodeName } from '../../../proto/objects/node.ts';
import { messageOf, ShoalError } from '../../../proto/runtime/errors.ts';
import { plainShoal, shoal } from '../../../proto/syntax/recommended-commands.ts';
import { confirm } from '../../client/confirmation.ts';
import { print } from '../../output/output.ts';
import type { HostFacts } from '../facts.ts';
import { printPlan } from '../fleet.ts';
import { contextOf, finish, grantLines, install, openPorts, type Run } from '../setup.ts';
import { ContainerMoves } from './container-moves.ts';
import { askUnlockKey, digestOf, saveNext, setAvailability, survey, untilStarted } from './engines.ts';
import { inspect, readSecrets, removeReader } from './inspection.ts';
import { collectImages, keepImages } from './local-images.ts';
import { engineFault, type Inspection, swarmNodeOf } from './losses.ts';
import { stopSwarm, switchOver } from './outage.ts';
import { type Choices, planTakeover, readableSecrets, type TakeoverPlan } from './plan.ts';
import {
  firstRecord,
  hasEntered,
  newestRecord,
  type Survey,
  savedState,
  type TakeoverRecord,
  withPhase,
} from './record.ts';
import { bringBack, checkUndo } from './undo.ts';

/** The running Swarm, and what the user has been shown. */
interface Planned {
  readonly facts: Survey;
  /** The host through which the Swarm is read and changed. */
  readonly manager: string;
  readonly inspection: Inspection;
  readonly plan: TakeoverPlan;
}

/** Everything that the outage needs. */
interface Prepared extends Planned {
  readonly unlockKey: string | undefined;
  /** The content of the Swarm's secrets by ID. */
  readonly secrets: ReadonlyMap<string, string>;
}

export async function takeOver(run: Run, choices: Choices): Promise<void> {
  let facts = await survey(run.fleet);
  let enteredKey: string | undefined;
  const earlier = newestRecord(facts.hosts);
  if (earlier) {
    if (await hasImported(run, facts, earlier)) return finishEarlierRun(run, facts, earlier);
    await checkUndo(run, facts, earlier);
    print(
      'An earlier run ended before it had stored the secrets, so the Swarm is brought back first. Docker restarts on the hosts that have left it.',
    );
    if (run.isDryRun) return;
    enteredKey = earlier.keyDigest && (await askUnlockKey(run, earlier.keyDigest));
    await bringBack(run, facts, earlier, enteredKey);
    facts = await survey(run.fleet);
  }

  const planned = await showPlan(run, facts, choices);
  if (run.isDryRun) return;
  const prepared = await prepare(run, planned, choices, enteredKey);
  if (!run.isConfirmed)
    await confirm(
      'Everything is ready. Stop all tasks now, and start them under Shoal?',
      'begin the outage',
      'Shoal is installed, and the Swarm runs as before',
    );
  const imported = await moveToShoal(run, prepared, choices);
  await keepSpareImages(run, planned);
  await conclude(run, facts.hosts, imported);
}

async function hasImported({ fleet }: Run, { cluster }: Survey, record: TakeoverRecord): Promise<boolean> {
  if (hasEntered(record, 'imported')) return true;
  if (!cluster) return false;
  // The run may have been killed before it could record its import. A takeover needs a service, and the import creates all objects at once.
  const services = await fleet.host(cluster.manager).api.get<unknown[]>('/services');
  return services.length > 0;
}

async function finishEarlierRun(run: Run, { hosts, cluster }: Survey, record: TakeoverRecord): Promise<void> {
  const { fleet } = run;
  if (hasEntered(record, 'undoing')) fleet.refuse(['an undo was interrupted: finish it with --undo']);
  if (!cluster)
    fleet.refuse([
      'the Swarm has been taken over, but no manager of the new cluster answers: name, start and unlock its managers',
    ]);
  print('The Swarm has already been taken over.');
  if (run.isDryRun) return;
  // Without this phase, an undo would miss the containers that are connected from now on.
  const imported = await saveNext(fleet, hosts, withPhase(record, 'imported'));
  await awaitStart(run, hosts, imported);
  await conclude(run, hosts, imported);
}

/** Reads the Swarm, prints the plan, and refuses a plan with faults. It changes nothing. */
async function showPlan(run: Run, facts: Survey, choices: Choices): Promise<Planned> {
  const { fleet } = run;
  const { hosts } = facts;
  const managers = hosts.filter(({ engineSwarm }) => engineSwarm.ControlAvailable);
  const usableManagers = managers.filter((host) => !engineFault(host));
  if (usableManagers.length === 0) {
    const engineFaults = hosts.flatMap((host) => engineFault(host) ?? []);
    fleet.refuse(
      engineFaults.length > 0 ? engineFaults : ['no host is a manager of the Swarm: name all its hosts'],
    );
  }
  const manager = usableManagers[0]!.name;
  const { engine } = fleet.host(manager);
  const inspection = await fleet.step(manager, 'reading the Swarm', () => inspect(fleet, hosts, engine));
  const plan = planTakeover(inspection, choices);
  const context = contextOf(run, facts);
  const faults = [...plan.faults, ...context.faults];
  if (run.isDryRun || faults.length === 0)
    printPlan(
      [...plan.steps, ...grantLines(run, managers)],
      plan.notes,
      `Plan for the new cluster ${context.name}:`,
    );
  fleet.refuse(faults);
  return { facts, manager, inspection, plan };
}

/** Does all that is possible while the Swarm's tasks run. The user is not asked again for `enteredKey`. */
async function prepare(
  run: Run,
  planned: Planned,
  choices: Choices,
  enteredKey: string | undefined,
): Promise<Prepared> {
  const { fleet } = run;
  const { facts, manager, inspection, plan } = planned;
  const { UnlockKey } = await fleet.host(manager).engine.get<{ UnlockKey: string }>('/swarm/unlockkey');
  let unlockKey = enteredKey;
  if (enteredKey !== UnlockKey)
    unlockKey = UnlockKey ? await askUnlockKey(run, digestOf(UnlockKey)) : undefined;
  await openPorts(run, plan.setup);
  await install(run, facts, plan.setup);
  const secrets = await secretsOf(run, inspection, manager, choices);
  await collectImages(fleet, manager, plan.images);
  return { ...planned, unlockKey, secrets };
}

/** Stops the Swarm's tasks, and waits until they run under Shoal. */
async function moveToShoal(run: Run, prepared: Prepared, choices: Choices): Promise<TakeoverRecord> {
  const { fleet, clock } = run;
  const { facts, manager, inspection, plan, unlockKey, secrets } = prepared;
  const { record, frozen } = await offeringUndo(freeze(run, manager, inspection, unlockKey));
  // Only the images of the first plan have been collected.
  const finalPlan = { ...planTakeover(frozen, choices, secrets), images: plan.images };
  if (finalPlan.faults.length > 0) {
    await bringBack(run, facts, record, unlockKey);
    fleet.refuse(finalPlan.faults, 'the Swarm has changed since the plan was made, and keeps running');
  }

  const outageStartMs = clock.monotonicMs();
  const { layout, volumes, images } = finalPlan;
  const stopped = await offeringUndo(stopSwarm(run, manager, frozen, { ...record, layout, volumes, images }));
  await offeringUndo(switchOver(run, manager, frozen, finalPlan, stopped, unlockKey));
  const imported = await saveNext(fleet, facts.hosts, withPhase(stopped, 'imported'));
  await awaitStart(run, facts.hosts, imported);
  print(`The outage lasted ${Math.ceil((clock.monotonicMs() - outageStartMs) / 1000)} s.`);
  return imported;
}

/** No service names these copies, so they can wait until the outage is over, and a failure is only a note. */
async function keepSpareImages({ fleet }: Run, { manager, plan }: Planned): Promise<void> {
  const copies = plan.images.filter(({ replaces }) => !replaces);
  await keepImages(fleet, manager, copies).catch((error) => print(`Note: ${messageOf(error.cause)}`));
}

async function secretsOf({ fleet }: Run, { swarm, hosts }: Inspection, manager: string, choices: Choices) {
  const { engine } = fleet.host(manager);
  const secrets = readableSecrets(swarm, choices.secrets);
  await removeReader(fleet, hosts, engine);
  if (secrets.length === 0) return new Map<string, string>();
  // A manager has all secrets anyway.
  const active = hosts.filter((host) => swarmNodeOf(host, swarm)?.Spec.Availability === 'active');
  const host = active.find(({ engineSwarm }) => engineSwarm.ControlAvailable) ?? active[0] ?? hosts[0]!;
  return fleet
    .step(host.name, 'reading the secrets', () =>
      readSecrets(fleet, host, swarmNodeOf(host, swarm)!, engine, secrets),
    )
    .finally(() => removeReader(fleet, [host], engine));
}

/** Pauses all nodes, so that no task can move any more, and inspects the Swarm again. The tasks keep running. */
function freeze({ fleet }: Run, manager: string, { hosts, images }: Inspection, key: string | undefined) {
  return fleet.step(manager, 'pausing the Swarm’s nodes', async ({ engine }) => {
    const nodes = await engine.get<ListedNode[]>('/nodes');
    const availability = Object.fromEntries(nodes.map((node) => [nodeName(node), node.Spec.Availability]));
    const record = await saveNext(fleet, hosts, firstRecord(key && digestOf(key), availability));
    await setAvailability(engine, (name) => (availability[name] === 'drain' ? 'drain' : 'pause'));
    const paused = await inspect(fleet, (await survey(fleet)).hosts, engine, images);
    return { record, frozen: { ...paused, swarm: { ...paused.swarm, nodes } } };
  });
}

function offeringUndo<T>(work: Promise<T>): Promise<T> {
  return work.catch((cause) => {
    throw new ShoalError('unavailable', `${messageOf(cause)}\nTo bring the Swarm back instead, add --undo.`, {
      cause,
    });
  });
}

/** Services and standalone containers may need each other, so a container that fails gets a second start when the services run. */
async function awaitStart({ fleet }: Run, hosts: Survey['hosts'], record: TakeoverRecord): Promise<void> {
  const manager = hosts.find((host) => isManager(host) || host.engineSwarm.ControlAvailable)!.name;
  const hint = `"${plainShoal} service why NAME" on a manager says why`;
  const unstarted = hasEntered(record, 'containers-started') ? {} : record.containers;
  const moves = new ContainerMoves(fleet, hosts, unstarted);
  await moves.start('stopped');
  await offeringUndo(
    fleet.step(manager, 'waiting for the services', ({ api }) =>
      untilStarted(fleet, manager, api, record.layout, hint),
    ),
  );
  await moves.start('failed');
  await saveNext(fleet, hosts, withPhase(record, 'containers-started'));
}

function isManager({ swarm }: HostFacts): boolean {
  return swarm?.ControlAvailable === true;
}

async function conclude(run: Run, hosts: Survey['hosts'], record: TakeoverRecord): Promise<void> {
  const { fleet } = run;
  const facts = await fleet.survey();
  const context = contextOf(run, facts);
  const saved = [...new Set(hosts.map((host) => `${savedState(host)}*`))].join(' ');
  const managers = facts.hosts.filter(isManager);
  await finish(run, context, managers, true).finally(() =>
    print(
      [
        'From now on:',
        `  Deploy with "${shoal} stack deploy", or with "docker --context ${context.name} stack deploy".`,
        ...(managers.every(({ has }) => has.includes('host-relay'))
          ? ['  On the managers, and with DOCKER_HOST=ssh://MANAGER, "docker" reaches the cluster as before.']
          : [
              `  On a manager, "docker" reaches the cluster with DOCKER_HOST=unix://${defaultSocket}.`,
              `  A CI job sets DOCKER_HOST=${fleet.host(managers[0]!.name).url}${defaultSocket}, or gets a limited user (docs/guides/deploy-from-ci.md).`,
            ]),
        ...(record.keyDigest
          ? ['  The Swarm’s unlock key also unlocks this cluster, with "shoal swarm unlock".']
          : []),
        '  To bring the Swarm back, run this command with --undo.',
        `  The Swarm’s saved state contains its secrets. When you no longer need the way back, run this as root on each host: rm -r ${saved}`,
      ].join('\n'),
    ),
  );
}
