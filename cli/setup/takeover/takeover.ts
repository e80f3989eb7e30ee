/**
 * Takes over a running Docker Swarm. In: its hosts. Out: a Shoal cluster of the same hosts, with the Swarm's objects. The import is one log entry.
 * A run that was killed before that entry has lost the secrets, so the next run brings the Swarm back and begins again.
 */

import type { ListedNode } from '../../../proto/api/docker.ts';
import { defaultSocket } from '../../../proto/engine/socket-paths.ts';
import { nodeName } from '../../../proto/objects/node.ts';
import { messageOf, ShoalError } from '../../../proto/runtime/errors.ts';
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
import { type Choices, planTakeover, readableSecrets } from './plan.ts';
import { newestRecord, type Survey, savedState, type TakeoverRecord } from './record.ts';
import { bringBack, checkUndo } from './undo.ts';

export async function takeOver(run: Run, choices: Choices): Promise<void> {
  const { fleet } = run;
  let found = await survey(fleet);
  const earlier = newestRecord(found.hosts);
  if (earlier && (earlier.isImported || (await hasImported(run, found)))) {
    if (earlier.isUndoing) fleet.refuse(['an undo was interrupted: finish it with --undo']);
    if (!found.cluster)
      fleet.refuse([
        'the Swarm has been taken over, but no manager of the new cluster answers: name, start and unlock its managers',
      ]);
    print('The Swarm has already been taken over.');
    if (run.isDryRun) return;
    await awaitStart(run, found.hosts, earlier);
    return conclude(run, found.hosts, earlier);
  }
  let key: string | undefined;
  if (earlier) {
    await checkUndo(run, found, earlier);
    print(
      'An earlier run ended before it had stored the secrets, so the Swarm is brought back first. Docker restarts on the hosts that have left it.',
    );
    if (run.isDryRun) return;
    key = earlier.keyDigest && (await askUnlockKey(run, earlier.keyDigest));
    await bringBack(run, found, earlier, key);
    found = await survey(fleet);
  }

  const { hosts } = found;
  const managers = hosts.filter(({ engineSwarm }) => engineSwarm.ControlAvailable);
  const manager = managers.find((host) => !engineFault(host))?.name;
  if (!manager) {
    const faults = hosts.flatMap((host) => engineFault(host) ?? []);
    return fleet.refuse(
      faults.length > 0 ? faults : ['no host is a manager of the Swarm: name all its hosts'],
    );
  }
  const { engine } = fleet.host(manager);
  const inspection = await fleet.step(manager, 'reading the Swarm', () => inspect(fleet, hosts, engine));
  const plan = planTakeover(inspection, choices);
  const context = contextOf(run, found);
  const faults = [...plan.faults, ...context.faults];
  if (run.isDryRun || faults.length === 0)
    printPlan(
      [...plan.steps, ...grantLines(run, managers)],
      plan.notes,
      `Plan for the new cluster ${context.name}:`,
    );
  fleet.refuse(faults);
  if (run.isDryRun) return;

  const { UnlockKey } = await engine.get<{ UnlockKey: string }>('/swarm/unlockkey');
  if (key !== UnlockKey) key = UnlockKey ? await askUnlockKey(run, digestOf(UnlockKey)) : undefined;
  await openPorts(run, plan.setup);
  await install(run, found, plan.setup);
  const values = await secretsOf(run, inspection, manager, choices);
  await collectImages(fleet, manager, plan.images);
  if (!run.isConfirmed)
    await confirm(
      'Everything is ready. Stop all tasks now, and start them under Shoal?',
      'begin the outage',
      'Shoal is installed, and the Swarm runs as before',
    );

  const { record, frozen } = await offeringUndo(freeze(run, manager, inspection, key));
  // Only the images of the first plan have been collected.
  const final = { ...planTakeover(frozen, choices, values), images: plan.images };
  if (final.faults.length > 0) {
    await bringBack(run, found, record, key);
    fleet.refuse(final.faults, 'the Swarm has changed since the plan was made, and keeps running');
  }
  const startMs = run.clock.monotonicMs();
  const stopped = await offeringUndo(
    stopSwarm(run, manager, frozen, {
      ...record,
      layout: final.layout,
      volumes: final.volumes,
      images: final.images,
    }),
  );
  await offeringUndo(switchOver(run, manager, frozen, final, stopped, key));
  const imported = await saveNext(fleet, hosts, { ...stopped, isImported: true });
  await awaitStart(run, hosts, imported);
  print(`The outage lasted ${Math.ceil((run.clock.monotonicMs() - startMs) / 1000)} s.`);
  const copies = plan.images.filter(({ replaces }) => !replaces);
  await keepImages(fleet, manager, copies).catch((error) => print(`Note: ${messageOf(error.cause)}`));
  await conclude(run, hosts, imported);
}

/** For a run that was killed before it could record its import. A takeover needs a service, and the import creates all objects at once. */
async function hasImported({ fleet }: Run, { cluster }: Survey): Promise<boolean> {
  return !!cluster && (await fleet.host(cluster.manager).api.get<unknown[]>('/services')).length > 0;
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
    const record = await saveNext(fleet, hosts, {
      format: 1,
      serial: 0,
      keyDigest: key && digestOf(key),
      availability,
      layout: {},
      volumes: [],
    });
    await setAvailability(engine, (name) => (availability[name] === 'drain' ? 'drain' : 'pause'));
    const now = await inspect(fleet, (await survey(fleet)).hosts, engine, images);
    return { record, frozen: { ...now, swarm: { ...now.swarm, nodes } } };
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
  const hint = '"shoal service why NAME" on a manager says why';
  const moves = new ContainerMoves(fleet, hosts, record.areContainersStarted ? {} : record.containers);
  await moves.start('stopped');
  await offeringUndo(
    fleet.step(manager, 'waiting for the services', ({ api }) =>
      untilStarted(fleet, manager, api, record.layout, hint),
    ),
  );
  await moves.start('failed');
  await saveNext(fleet, hosts, { ...record, areContainersStarted: true });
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
        `  Deploy with "shoal stack deploy", or with "docker --context ${context.name} stack deploy".`,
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
