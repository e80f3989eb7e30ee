/** shoal compose ls, config, top and stats. */
import type { Command } from 'commander';
import type { Usage } from '../../../proto/api/overview.ts';
import { type ProcessLists, processTitles } from '../../../proto/api/processes.ts';
import { stackLabel } from '../../../proto/objects/objects.ts';
import { type DeployOrigin, originText } from '../../../proto/objects/stack.ts';
import { isUpgraded } from '../../../proto/rpc/upgraded.ts';
import { delay } from '../../../proto/runtime/runtime.ts';
import { binarySize } from '../../../proto/syntax/quantity.ts';
import {
  type Context,
  forEach,
  listCommand,
  listOptions,
  severalAtOnce,
} from '../../client/command-context.ts';
import { projectServiceLabel } from '../../compose/project/project.ts';
import { type Column, type ListOptions, printExact, printList } from '../../output/output.ts';
import type { ListedTask } from '../../output/task-table.ts';
import { fetchServices } from '../service/service.ts';
import { ComposePlugin, type ProjectFlags } from './compose-plugin.ts';
import { fetchStack, replicasOf, type ServiceState, type StackState, selectServices } from './stack-state.ts';

export function addReports(compose: Command, context: Context): void {
  listCommand(compose, 'list the projects in the cluster')
    .option('-a, --all', 'also show stopped projects')
    .action((flags: ListOptions & { all?: boolean }) => listProjects(context, flags));
  compose
    .command('config')
    .description('print the project as Docker Compose reads it')
    .argument('[words...]', 'flags and services for `docker compose config`')
    .allowUnknownOption()
    .action(async (words: string[]) => {
      process.exitCode = await new ComposePlugin(context, compose.opts<ProjectFlags>()).printConfig(words);
    });
  compose
    .command('top')
    .description('list the processes of the containers')
    .argument('[service...]')
    .action(async (names: string[]) => {
      const { stack, named } = await selectServices(context, compose.opts<ProjectFlags>(), names);
      await listProcesses(context, named, await processesOfStack(context, stack, named));
    });
  listOptions(
    compose
      .command('stats')
      .description("show the CPU and memory that each service's containers use together")
      .argument('[service...]'),
  )
    .option('--no-stream', 'print the figures only once')
    .action(async (names: string[], flags: ListOptions & { stream: boolean }) => {
      const { stack, named } = await selectServices(context, compose.opts<ProjectFlags>(), names);
      for (;;) {
        const { Latest, PeriodMs } = await context.client().get<Usage>('/swarm/usage', { stack: stack.name });
        printList(named, usageColumns(Latest), ({ service }) => service.ID, flags);
        if (!flags.stream) return;
        await delay(context.clock, Math.max(PeriodMs, 1_000));
      }
    });
}

async function listProjects(context: Context, flags: ListOptions & { all?: boolean }): Promise<void> {
  const services = await fetchServices(context, [`label=${projectServiceLabel}`, `label=${stackLabel}`]);
  const stacks = await context.client().get<{ Name: string; Origin?: DeployOrigin }[]>('/stacks');
  const rows: { name: string; status: string; origin: string }[] = [];
  for (const name of new Set(services.map(({ Spec }) => Spec.Labels[stackLabel]!))) {
    const replicas = (await fetchStack(context, name)).services.flatMap(replicasOf);
    const states = Map.groupBy(
      replicas.filter(({ state }) => flags.all || state !== 'exited'),
      ({ state }) => state,
    );
    const counts = [...states].map(([state, all]) => `${state}(${all.length})`);
    const origin = originText(stacks.find(({ Name }) => Name === name)?.Origin);
    if (flags.all || counts.length > 0) rows.push({ name, status: counts.sort().join(', '), origin });
  }
  const columns: Column<(typeof rows)[number]>[] = [
    { heading: 'NAME', field: 'Name', value: ({ name }) => name },
    { heading: 'STATUS', field: 'Status', value: ({ status }) => status },
    { heading: 'ORIGIN', field: 'Origin', value: ({ origin }) => origin },
  ];
  // Unlike Docker's other lists, Compose prints this one as a single JSON array.
  if (flags.format === 'json' && !flags.quiet)
    printExact(
      JSON.stringify(
        rows.map(({ name, status, origin }) => ({ Name: name, Status: status, Origin: origin })),
      ),
    );
  else printList(rows, columns, ({ name }) => name, flags);
}

/** Fetches the processes of most tasks in one request, which is much faster than asking the engines for each container. */
async function processesOfStack(
  context: Context,
  stack: StackState,
  named: readonly ServiceState[],
): Promise<ProcessLists> {
  const client = context.client();
  if (named.length === 0 || !isUpgraded(await client.release())) return {};
  const services =
    named.length === stack.services.length ? '' : named.map(({ service }) => service.ID).join(',');
  return client.get(`/stacks/${encodeURIComponent(stack.name)}/top`, { services });
}

async function listProcesses(
  context: Context,
  services: readonly ServiceState[],
  known: ProcessLists,
): Promise<void> {
  const replicas = new Map<string, ListedTask>(
    services.flatMap((service) =>
      replicasOf(service)
        .filter(({ state }) => state === 'running')
        .map(({ index, task }) => [`${service.name} ${index}`, task] as const),
    ),
  );
  let titles: readonly string[] = [];
  const rows = new Map([...replicas.keys()].map((key) => [key, [] as string[][]]));
  const ask = async (key: string) => {
    const { ID } = replicas.get(key)!;
    const { Titles, Processes } = known[ID]
      ? { Titles: processTitles, Processes: known[ID] }
      : await context
          .client()
          .get<{ Titles: string[]; Processes: string[][] | null }>(`/containers/${ID}/top`);
    titles = Titles;
    rows.set(
      key,
      (Processes ?? []).map((row) => [...key.split(' '), ...row]),
    );
  };
  // The processes of the other nodes are printed even if one node doesn't answer.
  await forEach([...replicas.keys()], ask, severalAtOnce).finally(() => {
    const columns = ['SERVICE', '#', ...titles].map(
      (heading, at): Column<string[]> => ({ heading, field: heading, value: (row) => row[at] ?? '' }),
    );
    if (titles.length > 0) printList([...rows.values()].flat(), columns, (row) => row.join(' '), {});
  });
}

function usageColumns(latest: Usage['Latest']): Column<ServiceState>[] {
  const column = (
    heading: string,
    field: string,
    text: (amounts: Usage['Latest'][string]) => string,
  ): Column<ServiceState> => ({
    heading,
    field,
    value: ({ service }) => (latest[service.ID] ? text(latest[service.ID]!) : '--'),
  });
  return [
    { heading: 'NAME', field: 'Name', value: ({ service }) => service.Spec.Name },
    column('CPU %', 'CPUPerc', ({ NanoCPUs }) => `${(NanoCPUs / 1e7).toFixed(2)}%`),
    column('MEM USAGE', 'MemUsage', ({ MemoryBytes }) => binarySize(MemoryBytes)),
  ];
}
