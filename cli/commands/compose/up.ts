/** shoal compose up: deploys a project as a stack, and waits for it or follows its logs. */

import { type Command, Option } from 'commander';
import { nameInStack, type Safeguards } from '../../../proto/api/stacks.ts';
import { type Service, stackLabel } from '../../../proto/objects/objects.ts';
import { hasRunningContainer } from '../../../proto/objects/task-state.ts';
import { messageOf } from '../../../proto/runtime/errors.ts';
import { shoal } from '../../../proto/syntax/recommended-commands.ts';
import { type Context, collect } from '../../client/command-context.ts';
import { endWaitingLine } from '../../client/waiting-line.ts';
import type { Project } from '../../compose/project/project.ts';
import { safeguardsOf } from '../../compose/safeguards.ts';
import { printNote } from '../../output/output.ts';
import { showValuesOption } from '../../output/plan-summary.ts';
import { fetchTasks } from '../../output/task-table.ts';
import { refuseFlags, UsageError } from '../../usage-error.ts';
import { waitFor } from '../progress/wait.ts';
import { printNewRoutes } from '../route/new-routes.ts';
import { fetchServices } from '../service/service.ts';
import { waitUntilStopped } from '../service/stopping-tasks.ts';
import { chosenSafeguards, deployStack, fetchPlan, printPlan } from '../stack/deploy.ts';
import { messageOption } from '../stack/last-inputs.ts';
import { awaitOutcome, explainingFailure, safeguardOptions } from '../stack/outcome.ts';
import { noteWhatIf } from '../what-if.ts';
import { warnOfChangedFiles } from './changed-files.ts';
import { ComposePlugin, type ProjectFlags } from './compose-plugin.ts';
import { refuseTimeout, removeAnonymousVolumes } from './down.ts';
import { holdExited, printExited, startExited } from './exited-replicas.ts';
import { type DisplayFlags, displayOptions, printLogs } from './logs.ts';
import { imageVolumeStep } from './mounts/image-volumes.ts';
import { type PreparationFlags, prepareStack } from './preparation.ts';
import { removeNextImages } from './project-images.ts';
import { restartDependents } from './restart.ts';
import { fetchStack, hasExited, needsNewRun, type StackState } from './stack-state.ts';
import { type ProjectGoal, type Waiting, waitUntil } from './waiting.ts';

interface UpFlags extends PreparationFlags, DisplayFlags, Safeguards {
  readonly detach?: boolean;
  readonly wait?: boolean;
  readonly waitTimeout?: string;
  readonly format?: string;
  readonly renewAnonVolumes?: boolean;
  readonly resolveImage: boolean;
}

export function addUp(compose: Command, context: Context): void {
  const command = compose
    .command('up')
    .description('deploy the project as a stack, and follow its logs')
    .argument('[service...]', 'deploy only these services and their dependencies')
    .option('-d, --detach', 'exit when a new project has started, or the changed services are ready')
    .option('--wait', 'exit when all services are ready')
    .option('--wait-timeout <seconds>', 'fail when -d or --wait has waited this long')
    .option('--dry-run', 'show the plan without building or applying it')
    .option(...showValuesOption)
    .addOption(new Option('--format <format>', 'output format of --dry-run').choices(['json']))
    .addOption(
      new Option(
        '--plan-version <version>',
        'deploy only if the plan still has this version, which --dry-run prints',
      ).conflicts('dryRun'),
    )
    .addOption(
      new Option('--force-recreate', 'replace the containers even if nothing has changed').conflicts(
        'recreate',
      ),
    )
    .addOption(
      new Option(
        '-V, --renew-anon-volumes',
        'replace the containers, and remove the data in their anonymous volumes',
      )
        .conflicts(['recreate', 'planVersion'])
        .implies({ forceRecreate: true }),
    )
    .option(
      '-y, --yes',
      'deploy without variables that the last deploy had set, and do not ask before -V removes volumes',
    )
    .option(...messageOption)
    .option('--no-recreate', 'do not change the containers of services that exist')
    .addOption(
      new Option('--use-local <path>', 'replace the cluster’s data of a mounted path with this machine’s')
        .argParser(collect)
        .conflicts(['recreate', 'planVersion']),
    )
    .addOption(
      new Option('--use-cluster <path>', 'keep the cluster’s data of a mounted path, and never send it again')
        .argParser(collect)
        .conflicts('recreate'),
    )
    .option('--scale <service=replicas>', 'set the number of replicas of a service', collect)
    .addOption(
      new Option(
        '--volume-copies <number>',
        '2 keeps the named volumes on two nodes, so that the services survive the loss of either',
      ).choices(['1', '2']),
    )
    .option('--timestamps', 'show timestamps in the logs');
  // This flag is accepted and ignored, because it describes Shoal's default behaviour.
  command.addOption(new Option('--quiet-pull').hideHelp());
  refuseUnsupported(displayOptions(safeguardOptions(deployOptions(command))));
  command.action((services: string[], flags: UpFlags) =>
    up(context, compose.opts<ProjectFlags>(), services, flags),
  );
}

/** Adds the flags that `up` and `run` share. */
export function deployOptions(command: Command): Command {
  return command
    .option('--build', 'build the images with Docker on this machine, and send them to the cluster')
    .option('--no-build', 'do not build an image, even if it is missing')
    .option('--quiet-build', 'do not show the output of builds')
    .addOption(
      new Option(
        '--import-mounts',
        'copy mounted directories that have files only on this machine into volumes, without asking',
      ).conflicts('planVersion'),
    )
    .option('--remove-orphans', 'remove services that are no longer in the project')
    .option('--no-deps', 'do not deploy the dependencies of the named services')
    .addOption(
      new Option(
        '--pull <policy>',
        'pull policy: always (deploy the current image of each tag) or missing (keep the images that the project has used)',
      )
        .choices(['always', 'missing', 'policy'])
        .default('policy')
        .conflicts('resolveImage'),
    )
    .option('--no-resolve-image', 'do not ask registries for the digests of images')
    .option('--with-registry-auth', 'send registry authentication details to the nodes');
}

function refuseUnsupported(command: Command): void {
  const refuse = (flags: string[], instead: string) =>
    refuseFlags(command, flags, `is not supported: ${instead}`);
  refuse(['-w, --watch'], `run \`${shoal} compose up --build\` after a change`);
  refuse(
    ['--abort-on-container-exit', '--abort-on-container-failure', '--exit-code-from <service>'],
    `use --wait, which fails when a service fails, then \`${shoal} compose down\``,
  );
  refuse(
    ['--attach <service>', '--no-attach <service>', '--attach-dependencies'],
    `use -d, then \`${shoal} compose logs -f SERVICE\``,
  );
  refuse(['--always-recreate-deps'], 'name the dependencies too, and use --force-recreate');
  refuse(['--no-start'], 'use --dry-run, or --scale SERVICE=0');
  refuseTimeout(command);
}

async function up(
  context: Context,
  projectFlags: ProjectFlags,
  services: readonly string[],
  flags: UpFlags,
): Promise<void> {
  const isDetached = flags.detach || flags.wait;
  if (flags.format && !flags.dryRun) throw new UsageError('--format applies only to the plan: add --dry-run');
  if (flags.waitTimeout !== undefined && !(isDetached && /^\d+$/.test(flags.waitTimeout))) {
    throw new UsageError('--wait-timeout takes a number of seconds, and needs --wait or -d');
  }
  const prepared = await prepareStack(context, projectFlags, services, flags);
  const { compiled, before, selected, attached, prune, hasUploads } = prepared;
  const complete = imageVolumeStep(context, before, prepared.project.services, prepared.known, flags);
  const safeguards = chosenSafeguards(flags, safeguardsOf(prepared.project));
  const request = { ...flags, ...safeguards, prune, resolveImage: 'never', complete } as const;
  if (flags.renewAnonVolumes && (safeguards.rollbackOnFailure || safeguards.backupFirst))
    throw new UsageError(
      '-V removes data before the deploy, so add --no-rollback-on-failure and --no-backup-first',
    );
  const renewed = !flags.renewAnonVolumes
    ? before
    : await removeAnonymousVolumes(
        context,
        before,
        prepared.project,
        services.length > 0 ? services : selected,
        flags,
        () => fetchPlan(context, before.name, compiled, request, { isQuiet: true }),
      );
  if (flags.dryRun) {
    printExited(before, selected);
    const howToApply = (flag: string) => `repeat this command with ${flag} instead of --dry-run`;
    return printPlan(context, before.name, compiled, request, hasUploads ? null : howToApply);
  }
  const held = await holdExited(context, renewed, prepared.project, selected);
  const { routes, deployment } = await deployStack(context, before.name, compiled, {
    ...request,
    record: prepared.record,
    isPartial: services.length > 0,
    hasSentFiles: prepared.hasSentFiles,
    detach: true,
  });
  // After a failed look-up the service keeps its old image, so the next `up` must look again.
  const isDone = ({ NextImage, Spec }: Service) =>
    NextImage === 'pull' ? prepared.resolved.includes(Spec.Name) : NextImage !== undefined;
  if (flags.recreate) {
    const deployed = await fetchServices(context, [`label=${stackLabel}=${before.name}`]);
    const isSelected = ({ Spec }: Service) => selected.includes(nameInStack(before.name, Spec));
    await removeNextImages(context, deployed.filter(isSelected).filter(isDone));
  } else {
    const kept = before.services.filter((one) => selected.includes(one.name) && !needsNewRun(one));
    await warnOfChangedFiles(context, () => new ComposePlugin(context, projectFlags), before, kept);
  }
  await startExited(context, held, selected);
  const isGuarded = safeguards.rollbackOnFailure === true && deployment !== undefined;
  const interrupt = new AbortController();
  const onInterrupt = () => {
    printNote(
      isGuarded
        ? `The managers keep watching the deploy. To see its outcome, run: ${shoal} stack history ${before.name}`
        : `The services keep running. To remove them, run: ${shoal} compose down`,
    );
    process.exitCode = 130;
    interrupt.abort();
  };
  process.once('SIGINT', onInterrupt);
  const { project } = prepared;
  const waiting = { project, before, selected, routes, deployment, isGuarded, signal: interrupt.signal };
  try {
    if (isDetached) {
      await waitForDeploy(
        context,
        flags.wait ? 'healthy' : 'started',
        waiting,
        Number(flags.waitTimeout ?? 0),
      );
      if (!interrupt.signal.aborted) await waitForRemoved(context, before);
      await noteSurvival(context, waiting, flags);
    } else await follow(context, waiting, attached, flags);
  } finally {
    process.off('SIGINT', onInterrupt);
  }
}

async function noteSurvival(context: Context, { before, signal }: Waiting, flags: UpFlags): Promise<void> {
  if (flags.volumeCopies === '2' && !signal?.aborted) await noteWhatIf(context, before.name, signal);
}

/** As with Compose, the command ends only when the containers of orphans and of surplus replicas have stopped. */
export async function waitForRemoved(context: Context, before: StackState): Promise<void> {
  const running = before.services.flatMap(({ tasks }) => tasks.filter(hasRunningContainer));
  if (running.length === 0) return;
  const listed = await fetchTasks(context.client(), [`label=${stackLabel}=${before.name}`]);
  const kept = new Set(listed.flatMap(({ ID, DesiredState }) => (DesiredState === 'remove' ? [] : [ID])));
  await waitUntilStopped(
    context,
    running.filter(({ ID }) => !kept.has(ID)),
  );
}

interface Deploy extends Waiting {
  readonly project: Project;
  /** The names of the new routes. */
  readonly routes: readonly string[];
  /** Whether the command waits for the deployment's outcome. */
  readonly isGuarded: boolean;
}

async function waitForDeploy(
  context: Context,
  goal: ProjectGoal,
  deploy: Deploy,
  timeoutSeconds = 0,
): Promise<void> {
  const { before, deployment, routes, signal } = deploy;
  if (deploy.isGuarded)
    await awaitOutcome(context, before.name, deployment!, { signal, timeoutMs: timeoutSeconds * 1000 });
  else
    await explainingFailure(context, before.name, deployment, { signal }, (observe) =>
      waitUntil(context, goal, { ...deploy, observe }, timeoutSeconds),
    );
  if (!signal?.aborted) await restartDependents(context, deploy.project, before, deploy.selected);
  if (!signal?.aborted) await printNewRoutes(context, routes, { signal });
}

/** Follows the logs from the time of the deploy until the followed containers have exited. */
async function follow(
  context: Context,
  waiting: Deploy,
  attached: readonly string[],
  flags: UpFlags,
): Promise<void> {
  const { before, selected, signal } = waiting;
  const stack = await fetchStack(context, before.name);
  const ended = new AbortController();
  const watch = async () => {
    await waitForDeploy(context, 'started', waiting);
    await noteSurvival(context, waiting, flags);
    endWaitingLine();
    const services = attached.length > 0 ? attached : selected;
    await waitFor(context, { stack: before.name, services, goal: 'exited' }, { signal });
  };
  const exits = new Map(
    before.services
      .flatMap(({ tasks }) => tasks.filter(hasExited))
      .map(({ ID, Status }) => [ID, Date.parse(Status.Timestamp)]),
  );
  const logs = printLogs(
    context,
    stack,
    stack.services.filter(({ name }) => attached.includes(name)),
    {
      ...flags,
      follow: true,
      shows: ({ ID }, atMs) => atMs > (exits.get(ID) ?? 0),
      signal: ended.signal,
    },
  );
  await Promise.all([
    logs.catch((error) => printNote(messageOf(error))),
    watch().finally(() => ended.abort()),
  ]);
}
