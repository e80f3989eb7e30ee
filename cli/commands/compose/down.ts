/** shoal compose down: removes the stack of a project or some of its services, and on request their volumes. */
import { createInterface } from 'node:readline/promises';
import type { Command } from 'commander';
import type { DeployAnswer } from '../../../proto/api/stacks.ts';
import type { ListedVolume, RemoveResponse } from '../../../proto/api/volumes.ts';
import { anonymousVolumePrefix, isAnonymous, type Project } from '../../../proto/compose/project/project.ts';
import { stackLabel } from '../../../proto/objects/objects.ts';
import { isShoalError, ShoalError } from '../../../proto/runtime/errors.ts';
import { delay } from '../../../proto/runtime/runtime.ts';
import { type Context, filterQuery, forEach } from '../../client/command-context.ts';
import { print, printNote } from '../../output/output.ts';
import type { ListedTask } from '../../output/task-table.ts';
import { naturalOrder } from '../../output/value-text.ts';
import { sizeText } from '../../output/volume-text.ts';
import { refuseFlags, UsageError } from '../../usage-error.ts';
import { printWarnings } from '../service/service-edit.ts';
import { stackPath } from '../stack/deploy.ts';
import { getVolumes, volumePath } from '../volume/volume-requests.ts';
import { ComposePlugin, givenName, type ProjectFlags } from './compose-plugin.ts';
import { fetchStack, type ServiceState, type StackState, servicesNamed } from './stack-state.ts';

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
  refuseFlags(
    command,
    ['-t, --timeout <seconds>'],
    'is not supported: set stop_grace_period in the compose file',
  );
  refuseFlags(
    command,
    ['--rmi <type>'],
    'is not supported: nodes remove unused images by the cleanup policy (docs/operations.md)',
  );
  command.action((names: string[], flags: DownFlags) =>
    down(context, compose.opts<ProjectFlags>(), names, flags),
  );
}

async function down(
  context: Context,
  projectFlags: ProjectFlags,
  names: readonly string[],
  flags: DownFlags,
): Promise<void> {
  // Only the files say which volumes Compose would remove.
  const name = flags.volumes ? undefined : givenName(projectFlags);
  const plugin = name === undefined ? new ComposePlugin(projectFlags) : undefined;
  const project = plugin?.project(names);
  const stack = await fetchStack(context, name ?? project!.name);
  const known = flags.removeOrphans ? plugin?.withAllProfiles()?.services : undefined;
  const isSelected = (one: ServiceState) =>
    names.length > 0 ? names.includes(one.name) : !project || Object.hasOwn(project.services, one.name);
  if (!project) servicesNamed(stack, names);
  const removed = stack.services.filter(
    (one) => isSelected(one) || (known && !Object.hasOwn(known, one.name)),
  );
  const volumes = project && flags.volumes ? await volumesToRemove(context, project, names, removed) : [];
  if (flags.dryRun) {
    for (const { service } of removed) print(`remove service ${service.Spec.Name}`);
    for (const volume of volumes) print(`remove volume ${volumeText(volume)}`);
    return print('Nothing was changed.');
  }
  if (volumes.length > 0) await confirm(volumes, flags);
  await removeServices(context, stack, removed, names);
  await forEach(
    volumes.map(({ Name }) => Name),
    async (volume) => {
      print(`Removing volume ${volume}`);
      printWarnings((await context.client().delete<RemoveResponse>(volumePath(volume))).Warnings);
    },
  );
}

/**
 * Those that Compose would remove. A volume that stands for a directory of the project is not among them, because
 * Compose never removes a directory.
 */
async function volumesToRemove(
  context: Context,
  project: Project,
  names: readonly string[],
  removed: readonly ServiceState[],
): Promise<ListedVolume[]> {
  const mounts = Object.entries(project.services)
    .filter(([name]) => names.length === 0 || names.includes(name))
    .flatMap(([name, { volumes = [] }]) => volumes.map((mount) => ({ name, mount })));
  const isOfProject = ({ Name }: ListedVolume) =>
    mounts.some(({ name, mount }) => {
      if (isAnonymous(mount))
        return Name.replace(/\d+$/, '') === anonymousVolumePrefix(project.name, name, mount);
      const declared = mount.type === 'volume' ? project.volumes?.[mount.source ?? ''] : undefined;
      return declared?.name === Name && !declared.external;
    });
  const isUnused = ({ Users }: ListedVolume) =>
    Users.every(({ ServiceID }) => removed.some(({ service }) => service.ID === ServiceID));
  const all = await getVolumes(context.client(), { size: 'true' });
  const chosen = all.filter((volume) => isOfProject(volume) && isUnused(volume));
  for (const volume of all) {
    if (
      chosen.includes(volume) ||
      !(isOfProject(volume) || (volume.Stack === project.name && names.length === 0))
    )
      continue;
    const why = isUnused(volume)
      ? `the project does not declare it as a volume of its own. To remove it, run: shoal volume rm ${volume.Name}`
      : 'another service mounts it';
    printNote(`Volume ${volume.Name} is kept, because ${why}`);
  }
  return chosen.sort((a, b) => naturalOrder(a.Name, b.Name));
}

function volumeText(volume: ListedVolume): string {
  return `${volume.Name} (on ${volume.Node || 'several nodes'}, size ${sizeText(volume)})`;
}

async function confirm(volumes: readonly ListedVolume[], { yes }: DownFlags): Promise<void> {
  printNote('These volumes will be removed with their data. Their backups are kept.');
  for (const volume of volumes) printNote(`  ${volumeText(volume)}`);
  if (yes) return;
  if (!process.stdin.isTTY)
    throw new UsageError('nothing was removed: add --yes to remove these volumes without a terminal');
  const terminal = createInterface({ input: process.stdin, output: process.stderr });
  const answer = await terminal
    .question('Remove them? [y/N] ')
    .catch(() => '')
    .finally(() => terminal.close());
  if (!/^y(es)?$/i.test(answer.trim())) throw new ShoalError('failed-precondition', 'nothing was removed');
}

const pollMs = 200;

/** Returns when their containers have stopped, as Compose does. */
async function removeServices(
  context: Context,
  stack: StackState,
  removed: readonly ServiceState[],
  names: readonly string[],
): Promise<void> {
  const client = context.client();
  const kept = stack.services.filter((one) => !removed.includes(one));
  if (kept.length === 0 && names.length === 0) {
    const done = await client.delete<DeployAnswer>(stackPath(stack.name)).catch((error: unknown) => {
      if (!isShoalError(error, 'not-found')) throw error;
      printNote(`There is no stack ${stack.name}.`);
    });
    for (const { Kind, Name } of done?.Removed ?? []) print(`Removing ${Kind} ${Name}`);
  } else {
    for (const { service } of removed) {
      print(`Removing service ${service.Spec.Name}`);
      await client.delete(`/services/${service.ID}`);
    }
    if (names.length === 0) {
      printNote(
        `Services that are in an inactive profile or no longer in the project keep running: ${kept.map(({ name }) => name).join(', ')}. To remove them, add --profile or --remove-orphans.`,
      );
    }
  }
  const filters = filterQuery([`label=${stackLabel}=${stack.name}`]);
  const isLeft = (task: ListedTask) => removed.some(({ service }) => service.ID === task.ServiceID);
  while ((await client.get<ListedTask[]>('/tasks', { filters })).some(isLeft))
    await delay(context.clock, pollMs);
}
