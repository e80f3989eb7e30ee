/** shoal stack: services that belong together, from compose files. */
import { existsSync, readFileSync } from 'node:fs';
import { dirname, resolve } from 'node:path';
import { type Command, Option } from 'commander';
import type { Plan } from '../../proto/api/services.ts';
import { type DeployAnswer, deployBody, type ObjectName } from '../../proto/api/stacks.ts';
import { type ServiceSpec, stackLabel } from '../../proto/objects/objects.ts';
import { ShoalError } from '../../proto/runtime/errors.ts';
import { delay } from '../../proto/runtime/runtime.ts';
import { type Context, collect, forEach, listOptions } from '../client/command-context.ts';
import { registryAuthHeaders } from '../client/registry-auth.ts';
import { readTextFile } from '../client/text-files.ts';
import { type Column, type ListOptions, print, printExact, printList, printNote } from '../output/output.ts';
import { printServices } from '../output/plan-summary.ts';
import { listTasks, type TaskListFlags, taskListOptions } from '../output/task-table.ts';
import { naturalOrder } from '../output/value-text.ts';
import { refuseFlags, UsageError } from '../usage-error.ts';
import { addHistory } from './service/history.ts';
import { fetchServices, serviceColumns } from './service/service.ts';
import { printWarnings, type WaitFlags, waitForConvergence, waitOptions } from './service/service-edit.ts';

interface ListedStack {
  Name: string;
  Services: number;
}

interface ComposeFlags {
  readonly composeFile?: string[];
}

/** Adds the noun with its verbs. */
export function addStackCommands(program: Command, context: Context): void {
  const stack = program.command('stack').description('manage stacks');
  addDeploy(stack, context);
  addPlan(stack, context);
  listOptions(stack.command('ls').alias('list').description('list stacks')).action(
    async (flags: ListOptions) => {
      const stacks = await context.client().get<ListedStack[]>('/stacks');
      stacks.sort((a, b) => naturalOrder(a.Name, b.Name));
      printList(stacks, stackColumns, (row) => row.Name, flags);
    },
  );
  taskListOptions(stack.command('ps').description('list the tasks in the stack').argument('<stack>')).action(
    async (name: string, flags: TaskListFlags) => {
      await requireStack(context, name);
      await listTasks(context, { label: [`${stackLabel}=${name}`] }, flags);
    },
  );
  listOptions(stack.command('services').description('list the services in the stack').argument('<stack>'))
    .option('-f, --filter <filter>', 'filter by id, name, label or mode (key=value)', collect)
    .action(async (name: string, flags: ListOptions & { filter?: string[] }) => {
      await requireStack(context, name);
      const services = await fetchServices(context, [...(flags.filter ?? []), `label=${stackLabel}=${name}`]);
      printList(services, serviceColumns, (row) => row.ID, flags);
    });
  addRemove(stack, context);
  addHistory(stack, context, 'stacks');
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
        const done = await context.client().delete<DeployAnswer>(stackPath(name));
        for (const { Kind, Name } of done.Removed) print(`Removing ${Kind} ${Name}`);
        if (flags.detach === false) await waitUntilGone(context, name);
      }),
    );
}

const gonePollMs = 200;

/** Waits until no task of a removed stack is left. */
async function waitUntilGone(context: Context, name: string): Promise<void> {
  const filters = JSON.stringify({ label: { [`${stackLabel}=${name}`]: true } });
  while ((await context.client().get<unknown[]>('/tasks', { filters })).length > 0) {
    await delay(context.clock, gonePollMs);
  }
}

function stackPath(name: string): string {
  return `/stacks/${encodeURIComponent(name)}`;
}

const stackColumns: Column<ListedStack>[] = [
  { heading: 'NAME', field: 'Name', value: (row) => row.Name },
  { heading: 'SERVICES', field: 'Services', value: (row) => String(row.Services) },
];

async function requireStack(context: Context, name: string): Promise<void> {
  await context.client().get(stackPath(name));
}

/** Loaded on demand: the YAML parser and the schema take longer to load than the rest of the program. */
function compiler() {
  return import('../../proto/compose/compose.ts');
}

function composeOptions(command: Command): Command {
  return command.option(
    '-c, --compose-file <path>',
    'path to a compose file, or - for standard input; repeat to merge files',
    collect,
  );
}

function composeInput(flags: ComposeFlags) {
  // Docker's own clients take a list with commas as well.
  const paths = (flags.composeFile ?? []).flatMap((path) => (existsSync(path) ? [path] : path.split(',')));
  if (paths.length === 0) throw new UsageError('specify the compose file with -c/--compose-file');
  return {
    files: paths.map((path) => ({
      path: path === '-' ? 'stdin' : path,
      content: readTextFile(path, 'the compose file'),
    })),
    folder: paths[0] === '-' ? process.cwd() : dirname(resolve(paths[0]!)),
    environment: definedOnly(process.env),
    readFile: (path: string) => (existsSync(resolve(path)) ? readFileSync(resolve(path)) : undefined),
  };
}

function definedOnly(environment: NodeJS.ProcessEnv): Record<string, string> {
  return Object.fromEntries(
    Object.entries(environment).filter((pair): pair is [string, string] => pair[1] !== undefined),
  );
}

function addDeploy(stack: Command, context: Context): void {
  const command = stack
    .command('deploy')
    .alias('up')
    .description('deploy a new stack or update an existing stack atomically')
    .argument('<stack>')
    .option('--prune', 'prune services that are no longer referenced')
    .option('--plan-version <version>', 'deploy only if `stack plan` still gives this version')
    .option('--with-registry-auth', 'send registry authentication details to the nodes')
    .addOption(
      // The nodes resolve an image when they pull it.
      new Option('--resolve-image <when>').choices(['always', 'changed', 'never']).hideHelp(),
    );
  waitOptions(composeOptions(command)).action((name: string, flags: DeployFlags) =>
    deploy(context, name, flags),
  );
}

function addStackRollback(stack: Command, context: Context): void {
  const command = stack
    .command('rollback')
    .description('roll back a stack to an earlier deployment')
    .argument('<stack>')
    .requiredOption('--to <number>', 'deployment to roll back to (see `stack history`)');
  waitOptions(command).action(async (name: string, flags: WaitFlags & { readonly to: string }) => {
    const done = await context
      .client()
      .post<DeployAnswer>(`${stackPath(name)}/rollback`, {}, { to: flags.to });
    report(done);
    await waitForStack(context, name, done, flags);
  });
}

type DeployFlags = ComposeFlags &
  WaitFlags & {
    readonly prune?: boolean;
    readonly planVersion?: string;
    readonly withRegistryAuth?: boolean;
  };

async function deploy(context: Context, name: string, flags: DeployFlags): Promise<void> {
  const body = await compiledBody(name, flags);
  const done = await context
    .client()
    .put<DeployAnswer>(stackPath(name), body, { planVersion: flags.planVersion });
  printWarnings(done.Warnings);
  report(done);
  await waitForStack(context, name, done, flags);
}

async function waitForStack(
  context: Context,
  name: string,
  done: DeployAnswer,
  flags: WaitFlags,
): Promise<void> {
  if (flags.detach) return;
  const changed = [...done.Created, ...done.Updated].map((one) => one.Name);
  for (const service of await fetchServices(context, [`label=${stackLabel}=${name}`])) {
    if (!flags.quiet) printNote(service.Spec.Name);
    // A service that this deployment does not change may show an earlier rollback, which is no failure of the deployment.
    const rollback = !changed.includes(service.Spec.Name);
    await waitForConvergence(context, service.ID, { ...flags, rollback });
  }
}

async function compiledBody(name: string, flags: DeployFlags) {
  const { compileCompose } = await compiler();
  const compiled = compileCompose(composeInput(flags), name);
  if (compiled.refusals.length > 0) throw new ShoalError('not-supported', compiled.refusals.join('\n'));
  printWarnings(compiled.warnings);
  const credentials = flags.withRegistryAuth ? { Credentials: credentialsOf(compiled.services) } : {};
  return { ...deployBody(compiled, flags.prune ?? false), ...credentials };
}

/** Service → the credentials of its image's registry, as the API's header carries them. */
function credentialsOf(services: readonly ServiceSpec[]): Record<string, string> {
  const authHeaderOf = registryAuthHeaders(process.env, printNote);
  return Object.fromEntries(
    services.flatMap(({ Name, TaskTemplate }) => {
      const header = authHeaderOf(TaskTemplate.ContainerSpec.Image)['X-Registry-Auth'];
      return header === undefined ? [] : [[Name, header]];
    }),
  );
}

function addPlan(stack: Command, context: Context): void {
  const command = stack
    .command('plan')
    .description('show what a deploy would change, without applying it')
    .argument('<stack>')
    .option('--prune', 'include the services that deploy --prune would remove');
  composeOptions(command)
    .option('--format <format>', 'output format: json')
    .action(async (name: string, flags: DeployFlags & { readonly format?: string }) => {
      const body = await compiledBody(name, flags);
      const plan = await context.client().post<DeployAnswer & Plan>(`${stackPath(name)}/plan`, body);
      if (flags.format === 'json') return printExact(JSON.stringify(plan, undefined, 2));
      printWarnings(plan.Warnings);
      const others = (names: readonly ObjectName[]) => names.filter((one) => one.Kind !== 'service');
      for (const { Kind, Name } of others(plan.Created)) print(`create ${Kind} ${Name}`);
      for (const { Kind, Name } of others(plan.Updated)) print(`update ${Kind} ${Name}`);
      printServices(plan.Services);
      for (const { Kind, Name } of plan.Unchanged) print(`leave ${Kind} ${Name}`);
      print(`Nothing was changed. To apply exactly this plan: stack deploy --plan-version ${plan.Version}`);
    });
}

function report(done: DeployAnswer): void {
  const printAll = (verb: string, names: readonly ObjectName[]): void => {
    for (const { Kind, Name } of names) print(`${verb} ${Kind} ${Name}`);
  };
  printAll('Creating', done.Created);
  printAll('Updating', done.Updated);
  printAll('Removing', done.Removed);
  if (done.Created.length + done.Updated.length + done.Removed.length === 0) print('Nothing to change.');
}
