/** shoal stack: deploys and manages stacks, which are groups of services defined by compose files. */

import { type Command, Option } from 'commander';
import type { DeployAnswer } from '../../../proto/api/stacks.ts';
import { resolveChoices } from '../../../proto/images/resolution.ts';
import { stackLabel } from '../../../proto/objects/objects.ts';
import { naturalOrder } from '../../../proto/syntax/natural-order.ts';
import {
  type Context,
  forEach,
  listCommand,
  listOptions,
  type WaitFlags,
  waitOptions,
} from '../../client/command-context.ts';
import { type Column, type ListOptions, print, printExact, printList } from '../../output/output.ts';
import { showValuesOption } from '../../output/plan-summary.ts';
import { listTasks, type TaskListFlags, taskListOptions } from '../../output/task-table.ts';
import { refuseFlags } from '../../usage-error.ts';
import { addHints } from '../docker-command-hints.ts';
import { fetchServices, serviceColumns } from '../service/service.ts';
import { printWarnings } from '../service/service-edit.ts';
import { liveTasks, waitUntilStopped } from '../service/stopping-tasks.ts';
import { type ComposeFlags, compiler, compileStack, composeInput, composeOptions } from './compose-files.ts';
import {
  chosenSafeguards,
  type DeployFlags,
  deployStack,
  type PlanFlags,
  printPlan,
  stackPath,
} from './deploy.ts';
import { checkInputs } from './deploy-inputs.ts';
import { type InputFlags, messageOption } from './last-inputs.ts';
import { safeguardOptions } from './outcome.ts';
import { addStackHistory, addStackRollback } from './rollback.ts';

interface ListedStack {
  Name: string;
  Services: number;
}

export function addStackCommands(program: Command, context: Context): void {
  const stack = program.command('stack').description('manage stacks');
  addDeploy(stack, context);
  addPlan(stack, context);
  addHints(stack, {
    rename:
      'a stack keeps its name. A deploy under a new name starts with empty volumes, so see "Renaming" in docs/compose.md first',
  });
  listCommand(stack, 'list stacks', { quiet: 'names' }).action(async (flags: ListOptions) => {
    const stacks = await context.client().get<ListedStack[]>('/stacks');
    stacks.sort((a, b) => naturalOrder(a.Name, b.Name));
    printList(stacks, stackColumns, (row) => row.Name, flags);
  });
  taskListOptions(stack.command('ps').description('list the tasks in the stack').argument('<stack>')).action(
    async (name: string, flags: TaskListFlags) => {
      await requireStack(context, name);
      await listTasks(context, [`label=${stackLabel}=${name}`], flags);
    },
  );
  listOptions(stack.command('services').description('list the services in the stack').argument('<stack>'), {
    filters: 'id, name, label or mode',
  }).action(async (name: string, flags: ListOptions & { filter?: string[] }) => {
    await requireStack(context, name);
    const services = await fetchServices(context, [...(flags.filter ?? []), `label=${stackLabel}=${name}`]);
    printList(services, serviceColumns, (row) => row.ID, flags);
  });
  addRemove(stack, context);
  addStackHistory(stack, context);
  addStackRollback(stack, context);
  const config = composeOptions(
    stack.command('config').description('output the final compose file, after merging and interpolation'),
  ).action(async (flags: ComposeFlags) => {
    const input = composeInput(flags);
    const { compileCompose, parseCompose } = await compiler();
    parseCompose(input);
    const compiled = compileCompose(input, 'stack');
    printWarnings(compiled.warnings);
    printExact(compiled.source.trimEnd());
  });
  refuseFlags(config, ['--skip-interpolation']);
}

function addRemove(stack: Command, context: Context): void {
  stack
    .command('rm')
    .aliases(['remove', 'down'])
    .description('remove stacks')
    .argument('<stack...>')
    .option('-d, --detach', 'do not wait for stack removal (default; use --detach=false to wait)')
    .action((names: string[], flags: WaitFlags) =>
      forEach(names, async (name) => {
        const tasks = flags.detach === false ? await liveTasks(context, name) : [];
        const done = await context.client().delete<DeployAnswer>(stackPath(name));
        for (const { Kind, Name } of done.Removed) print(`Removing ${Kind} ${Name}`);
        await waitUntilStopped(context, tasks);
      }),
    );
}

const stackColumns: Column<ListedStack>[] = [
  { heading: 'NAME', field: 'Name', value: (row) => row.Name },
  { heading: 'SERVICES', field: 'Services', value: (row) => String(row.Services) },
];

async function requireStack(context: Context, name: string): Promise<void> {
  await context.client().get(stackPath(name));
}

function registryOptions(command: Command): Command {
  const description = 'query the registry for the digest and platforms of each image';
  return command
    .option('--with-registry-auth', 'send registry authentication details to the nodes')
    .addOption(new Option('--resolve-image <when>', description).choices(resolveChoices).default('always'));
}

function addDeploy(stack: Command, context: Context): void {
  const command = stack
    .command('deploy')
    .alias('up')
    .description('deploy a new stack or update an existing stack atomically')
    .argument('<stack>')
    .option('--prune', 'prune services that are no longer referenced')
    .option('-y, --yes', 'deploy without variables that the last deploy or .env has set')
    .option(...messageOption)
    .option(...showValuesOption)
    .option(
      '--plan-version <version>',
      'deploy only if the plan still has this version, which `stack plan` prints',
    );
  waitOptions(safeguardOptions(composeOptions(registryOptions(command)))).action(
    async (name: string, flags: ComposeFlags & DeployFlags & InputFlags) => {
      const input = composeInput(flags);
      const compiled = await compileStack(name, input);
      await deployStack(context, name, compiled, {
        ...flags,
        record: await checkInputs(context, name, { compiled, input }, flags),
        ...chosenSafeguards(flags, compiled.safeguards),
      });
    },
  );
}

function addPlan(stack: Command, context: Context): void {
  const command = stack
    .command('plan')
    .description('show what a deploy would change, without applying it')
    .argument('<stack>')
    .option('--prune', 'include the services that deploy --prune would remove');
  composeOptions(registryOptions(command))
    .option(...showValuesOption)
    .option('--format <format>', 'output format: json')
    .action(async (name: string, flags: ComposeFlags & PlanFlags) => {
      const input = composeInput(flags);
      const compiled = await compileStack(name, input);
      await checkInputs(context, name, { compiled, input }, { dryRun: true });
      await printPlan(context, name, compiled, flags);
    });
}
