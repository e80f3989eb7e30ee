/** shoal compose down: removes the stack of a project or some of its services, and on request their volumes. */

import type { Command } from 'commander';
import type { DeployAnswer } from '../../../proto/api/stacks.ts';
import type { InspectedVolume, RemoveResponse } from '../../../proto/api/volumes.ts';
import { type Mount, type ServiceSpec, stackLabel } from '../../../proto/objects/objects.ts';
import { optionLabel } from '../../../proto/options/service-options.ts';
import { isSlotPin } from '../../../proto/options/volume-mounts.ts';
import { isShoalError, ShoalError } from '../../../proto/runtime/errors.ts';
import { naturalOrder } from '../../../proto/syntax/natural-order.ts';
import { shoal } from '../../../proto/syntax/recommended-commands.ts';
import { mountsOf, withMounts } from '../../../proto/volumes/kept-volumes.ts';
import { type Context, forEach, severalAtOnce } from '../../client/command-context.ts';
import { confirm } from '../../client/confirmation.ts';
import { isAnonymousVolumeOf, type Project } from '../../compose/project/project.ts';
import {
  declaredVolumes,
  pinsToRemove,
  unknownOrphans,
  volumesToRemove,
} from '../../compose/project/removal.ts';
import { print, printNote } from '../../output/output.ts';
import { sizeText } from '../../output/volume-text.ts';
import { refuseFlags } from '../../usage-error.ts';
import { fetchServices } from '../service/service.ts';
import { changeService, printWarnings } from '../service/service-edit.ts';
import { stopServices } from '../service/stop-start.ts';
import { liveTasks, waitUntilStopped } from '../service/stopping-tasks.ts';
import { stackPath } from '../stack/deploy.ts';
import { findVolume, getOtherCopies, getVolumes, removeCopy, volumePath } from '../volume/volume-requests.ts';
import { ComposePlugin, givenName, type ProjectFlags } from './compose-plugin.ts';
import { requireOwnProject } from './project-inputs.ts';
import {
  fetchStack,
  type ServiceState,
  type StackState,
  servicesNamed,
  stopOrder,
  usesNetworkOf,
  withStopped,
} from './stack-state.ts';

interface DownFlags {
  readonly volumes?: boolean;
  readonly yes?: boolean;
  readonly removeOrphans?: boolean;
  readonly dryRun?: boolean;
}

export function addDown(compose: Command, context: Context): void {
  const command = compose
    .command('down')
    .description('remove the stack of the project')
    .argument('[service...]', 'remove only these services')
    .option('-v, --volumes', 'also remove the volumes of the project with their data; backups are kept')
    .option('-y, --yes', 'do not ask before volumes are removed')
    .option('--remove-orphans', 'also remove services that are no longer in the project')
    .option('--dry-run', 'show what would be removed');
  refuseTimeout(command);
  refuseFlags(
    command,
    ['--rmi <type>'],
    'is not supported: nodes remove unused images by the cleanup policy (docs/operations.md). To get new images, use `up --pull always` or `up --build`',
  );
  command.action((names: string[], flags: DownFlags) =>
    down(context, compose.opts<ProjectFlags>(), names, flags),
  );
}

export function refuseTimeout(command: Command): void {
  refuseFlags(
    command,
    ['-t, --timeout <seconds>'],
    'is not supported: set stop_grace_period in the compose file',
  );
}

async function down(
  context: Context,
  projectFlags: ProjectFlags,
  names: readonly string[],
  flags: DownFlags,
): Promise<void> {
  // With --volumes the compose files must be read, because only they say which volumes Compose would remove.
  const name = flags.volumes ? undefined : await givenName(context, projectFlags);
  const plugin = name === undefined ? new ComposePlugin(context, projectFlags) : undefined;
  const project = await plugin?.project(names);
  const [stack] = await Promise.all([
    fetchStack(context, name ?? project!.name, project),
    plugin && requireOwnProject(context, plugin, project!.name),
  ]);
  const known = flags.removeOrphans ? (await plugin?.withAllProfiles())?.services : undefined;
  if (flags.removeOrphans && plugin && !known) throw unknownOrphans();
  const isSelected = (one: ServiceState) =>
    names.length > 0 ? names.includes(one.name) : !project || Object.hasOwn(project.services, one.name);
  if (!project) servicesNamed(stack, names);
  const chosen = stack.services.filter(
    (one) => isSelected(one) || (known && !Object.hasOwn(known, one.name)),
  );
  const removed = stack.services.filter((one) => chosen.includes(one) || usesNetworkOf(one, chosen));
  const volumes = project && flags.volumes ? await findVolumes(context, project, names, removed) : [];
  if (flags.dryRun) {
    for (const { service } of removed) print(`remove service ${service.Spec.Name}`);
    for (const volume of volumes) print(`remove volume ${volumeText(volume)}`);
    return print('Nothing was changed.');
  }
  if (names.length === 0 && !flags.removeOrphans) await requireNoRun(context, stack.name);
  if (volumes.length > 0) await confirmRemoval(context, volumes, flags);
  await removeServices(context, stack, removed, names);
  if (!project || !flags.volumes) return;
  const gone = volumes.map(({ Name }) => Name);
  await forEach(volumes, (volume) => removeVolume(context, volume));
  // Reserved volumes are skipped, because the leader removes their records automatically.
  const recorded = (await getVolumes(context.client()))
    .filter(({ Stack, State }) => Stack === stack.name && State !== 'reserved')
    .map(({ Name }) => Name);
  for (const pin of pinsToRemove(project, names, gone, recorded))
    await context.client().delete(volumePath(pin));
}

/** Removing the stack would end a one-off container, which may be somebody's migration. */
async function requireNoRun(context: Context, stack: string): Promise<void> {
  const [job] = await fetchServices(context, [
    `label=${stackLabel}=${stack}`,
    `label=${optionLabel('oneOff')}`,
  ]);
  if (job)
    throw new ShoalError(
      'failed-precondition',
      `the one-off container ${job.Spec.Name} is still running: wait for it, or add --remove-orphans to end it`,
    );
}

/**
 * For `up -V`: stops the services among `names` that have anonymous volumes, and removes those volumes. The deploy then mounts new ones, so `checkDeploy`
 * must pass first. Removing the services would lose their settings from flags, such as a route's password. Returns the stack for `startExited`.
 */
export async function removeAnonymousVolumes(
  context: Context,
  stack: StackState,
  project: Project,
  names: readonly string[],
  flags: DownFlags,
  checkDeploy: () => Promise<unknown>,
): Promise<StackState> {
  const named = stack.services.filter(({ name }) => names.includes(name));
  const all = named.length === 0 ? [] : await findVolumes(context, project, names, named, () => {});
  const isOf = ({ name }: ServiceState, { Name }: InspectedVolume) =>
    isAnonymousVolumeOf(stack.name, name, Name);
  const volumes = all.filter((volume) => named.some((service) => isOf(service, volume)));
  if (volumes.length === 0) return stack;
  if (!flags.dryRun) await checkDeploy();
  if (flags.dryRun)
    for (const volume of volumes)
      printNote(`Volume ${volumeText(volume)} will be removed, which the plan below does not show.`);
  if (flags.dryRun) return stack;
  await confirmRemoval(context, volumes, flags);
  const users = named.filter((service) => volumes.some((volume) => isOf(service, volume)));
  for (const group of stopOrder(users))
    await stopServices(
      context,
      group.map(({ service }) => service.ID),
    );
  // No service may mount a volume that is removed.
  for (const { name, service } of users)
    await changeService(context, service.ID, {
      change: (spec) => withoutAnonymousVolumes(stack.name, name, spec),
    });
  for (const volume of volumes) await removeVolume(context, volume);
  return withStopped(stack, users);
}

function withoutAnonymousVolumes(stackName: string, service: string, spec: ServiceSpec): ServiceSpec {
  // The source ends with a template for the slot or the node.
  const isAnonymous = ({ Source = '' }: Mount) =>
    isAnonymousVolumeOf(stackName, service, Source.replace(/\{\{.*\}\}$/, '1'));
  return withMounts(
    spec,
    mountsOf(spec).filter((mount) => !isAnonymous(mount)),
  );
}

/** Removes a volume and its copies on other nodes, so that a later `up` doesn't reuse them. A copy on a down node is never used again. */
async function removeVolume(
  context: Context,
  { ID, Name, NodeID, State, Copies }: InspectedVolume,
): Promise<void> {
  const client = context.client();
  print(`Removing volume ${Name}`);
  const isRecorded = ID !== '';
  for (const copy of Copies) {
    const goesWithVolume = copy.NodeID === NodeID || copy.Status === 'secondary';
    if (isRecorded && (goesWithVolume || copy.IsNodeDown)) continue;
    const { Warnings } = await removeCopy(client, Name, copy.NodeID, true).catch((error: unknown) => {
      // The leader may have turned an outdated copy into an old copy since it was listed.
      if (isShoalError(error, 'not-found')) return { Warnings: [] };
      if (!isShoalError(error, 'not-supported')) throw error;
      return { Warnings: [error.message] };
    });
    printWarnings(Warnings);
  }
  if (!isRecorded) return;
  const force = String(State === 'node-down' || State === 'node-removed');
  printWarnings((await client.delete<RemoveResponse>(volumePath(Name), { force })).Warnings);
}

/** Finds the volumes to remove, and prints which volumes are kept. */
async function findVolumes(
  context: Context,
  project: Project,
  names: readonly string[],
  services: readonly ServiceState[],
  say = printNote,
): Promise<InspectedVolume[]> {
  const client = context.client();
  const inspect = async (some: readonly string[], size: boolean) =>
    (await Promise.all(some.map((name) => findVolume(client, name, { size })))).filter(
      (one) => one !== undefined,
    );
  const recorded = (await getVolumes(client)).filter(({ ID, Name }) => ID !== '' && !isSlotPin(Name));
  // The cluster has no record of volumes that belong to global services or to services with several replicas.
  const unrecorded = (await getOtherCopies(client)).filter(({ Name }) =>
    Object.keys(project.services).some((one) => isAnonymousVolumeOf(project.name, one, Name)),
  );
  const others = [
    ...new Set([...declaredVolumes(project, names), ...unrecorded.map(({ Name }) => Name)]),
  ].filter((name) => !recorded.some(({ Name }) => Name === name));
  const all = [...recorded, ...(await inspect(others, false))].sort((a, b) => naturalOrder(a.Name, b.Name));
  const removed = new Map(services.map(({ service, name }) => [service.ID, name]));
  const { volumes, notes } = volumesToRemove({ project, names, removed }, all);
  for (const note of notes) say(note);
  return inspect(
    volumes.map(({ Name }) => Name),
    true,
  );
}

function volumeText(volume: InspectedVolume): string {
  const others = volume.Copies.filter(({ NodeID }) => NodeID !== volume.NodeID);
  const places = [...(volume.ID === '' ? [] : [volume]), ...others];
  return `${volume.Name} (${places.map((one) => `on ${one.Node}, size ${sizeText(one)}`).join('; ')})`;
}

async function confirmRemoval(
  context: Context,
  volumes: readonly InspectedVolume[],
  { yes }: DownFlags,
): Promise<void> {
  printNote('These volumes will be removed with their data. Their backups are kept.');
  for (const volume of volumes) printNote(`  ${volumeText(volume)}`);
  if (!yes) await confirm('Remove them?', 'remove these volumes', 'nothing was removed', context.client());
}

/** Like Compose, returns only after the services' containers have stopped. */
async function removeServices(
  context: Context,
  stack: StackState,
  removed: readonly ServiceState[],
  names: readonly string[],
): Promise<void> {
  const client = context.client();
  const tasks = await liveTasks(context, stack.name);
  const kept = stack.services.filter((one) => !removed.includes(one));
  const untilStopped = (group: readonly ServiceState[]) =>
    waitUntilStopped(
      context,
      tasks.filter(({ ServiceID }) => group.some(({ service }) => service.ID === ServiceID)),
    );
  const groups = stopOrder(removed);
  const removesStack = kept.length === 0 && names.length === 0;
  const withStack = (removesStack && groups.pop()) || [];
  for (const group of groups) {
    for (const { service } of group) print(`Removing service ${service.Spec.Name}`);
    await forEach(group, ({ service }) => client.delete(`/services/${service.ID}`), severalAtOnce);
    await untilStopped(group);
  }
  if (removesStack) {
    const done = await client.delete<DeployAnswer>(stackPath(stack.name)).catch((error: unknown) => {
      if (!isShoalError(error, 'not-found')) throw error;
      printNote(`There is no stack ${stack.name}.`);
    });
    for (const { Kind, Name } of done?.Removed ?? []) print(`Removing ${Kind} ${Name}`);
    await untilStopped(withStack);
  } else if (names.length === 0) {
    printNote(
      `Services that are in an inactive profile or no longer in the project keep running: ${kept.map(({ name }) => name).join(', ')}. To remove them, run \`${shoal} compose --profile '*' down --remove-orphans\`.`,
    );
  }
}
