/** shoal service create and update: turn flags into a spec, send it and wait for the service. */

import { type Command, Option } from 'commander';
import { resolveImage } from '../../../proto/images/resolution.ts';
import type { ServiceMode, ServiceSpec } from '../../../proto/objects/objects.ts';
import { canonicalServiceSpec, sameValue } from '../../../proto/objects/spec-normalization.ts';
import type { ApiClient } from '../../client/api-client.ts';
import { type Context, collect, type WaitFlags, waitOptions } from '../../client/command-context.ts';
import { type RegistryAccess, registryAccess } from '../../client/image-look-up.ts';
import { readEnvFile } from '../../flags/environment.ts';
import { addRouteDetailFlags, routeFlag, withRouteDetails } from '../../flags/route-flags.ts';
import {
  scalarFlags,
  switchFlags,
  withContainer,
  withForcedUpdate,
  withTask,
} from '../../flags/service-flags.ts';
import {
  envKey,
  merged,
  listFlags as plainListFlags,
  withCapabilities,
} from '../../flags/service-list-flags.ts';
import { referenceFlags } from '../../flags/service-reference-flags.ts';
import { parseChoice, parseNamed, parseWords } from '../../flags/value-parsers.ts';
import { print, printNote } from '../../output/output.ts';
import { showValuesOption } from '../../output/plan-summary.ts';
import { refuseFlags, UsageError } from '../../usage-error.ts';
import { newRoutes, printNewRoutes } from '../route/new-routes.ts';
import { waitForConvergence } from './convergence.ts';
import { changeService, printWarnings } from './service-edit.ts';

export type ServiceFlags = Record<string, unknown> & WaitFlags & { readonly withRegistryAuth?: boolean };

const listFlags = [...plainListFlags, ...referenceFlags, routeFlag];

function addSharedFlags(command: Command): Command {
  for (const flag of [...scalarFlags, ...switchFlags]) command.option(flag.flags, flag.description);
  // Clear Commander's default of true, so that an explicit --no-healthcheck=false can be distinguished from an omitted flag.
  command.setOptionValue('healthcheck', undefined);
  command
    .option('--log-opt <key=value>', 'logging driver options', collect)
    .option('--cap-add <capability>', 'add Linux capabilities', collect)
    .option('--cap-drop <capability>', 'drop Linux capabilities', collect)
    .option('--no-resolve-image', 'do not query the registry for the digest and platforms of the image')
    .option('--with-registry-auth', 'send registry authentication details from `docker login` to the nodes');
  addRouteDetailFlags(command);
  refuseFlags(command, ['--credential-spec <spec>']);
  return waitOptions(command);
}

function flagValue(flags: ServiceFlags, declaration: string): { value: unknown; what: string } {
  const option = new Option(declaration);
  return { value: flags[option.attributeName()], what: option.long ?? declaration };
}

function applyShared(spec: ServiceSpec, flags: ServiceFlags): ServiceSpec {
  refuseHealthConflict(flags);
  let changed = spec;
  for (const flag of scalarFlags) {
    const { value, what } = flagValue(flags, flag.flags);
    if (typeof value === 'string') changed = flag.apply(changed, value, what);
  }
  for (const flag of switchFlags) {
    const { value } = flagValue(flags, flag.flags);
    // Even `--switch=false` applies. Commander stores a `--no-…` switch under its positive name, with the opposite value.
    if (typeof value === 'boolean') changed = flag.apply(changed, value !== flag.flags.includes('--no-'));
  }
  const options = list(flags, 'log-opt');
  if (options.length > 0) {
    const LogDriver = { Name: '', ...changed.TaskTemplate.LogDriver };
    const Options = { ...LogDriver.Options, ...parseNamed(options, '--log-opt') };
    changed = withTask(changed, { LogDriver: { ...LogDriver, Options } });
  }
  const [added, dropped] = [list(flags, 'cap-add'), list(flags, 'cap-drop')];
  return added.length + dropped.length > 0 ? withCapabilities(changed, added, dropped) : changed;
}

function refuseHealthConflict(flags: ServiceFlags): void {
  if (flags.healthcheck !== false) return;
  const other = scalarFlags.find(
    (flag) => flag.flags.startsWith('--health-') && flagValue(flags, flag.flags).value !== undefined,
  );
  if (other === undefined) return;
  throw new UsageError(`--no-healthcheck conflicts with ${new Option(other.flags).long}: leave one out`);
}

function list(flags: ServiceFlags, name: string): readonly string[] {
  const value = flags[new Option(`--${name} <x>`).attributeName()];
  return Array.isArray(value) ? (value as string[]) : [];
}

function hasRouteFlags(flags: ServiceFlags): boolean {
  return ['route', 'route-add', 'route-certificate'].some((name) => list(flags, name).length > 0);
}

export function addCreate(service: Command, context: Context): void {
  const command = service
    .command('create')
    .description('create a new service')
    .argument('<image>')
    .argument('[args...]', 'command and arguments for the container')
    .passThroughOptions()
    .option('--name <name>', 'service name (default: a generated name)')
    .option('--mode <mode>', `service mode: ${serviceModes.join(', ')}`, 'replicated')
    .option('--env-file <path>', 'read in a file of environment variables', collect);
  for (const flag of listFlags) {
    const short = flag.short ? `${flag.short}, ` : '';
    command.option(`${short}--${flag.name} ${flag.argument}`, flag.description, collect);
  }
  addSharedFlags(command).action(async (image: string, args: string[], flags: ServiceFlags) => {
    const given = await createSpec(image, args, flags, context.client);
    const client = context.client();
    if (hasRouteFlags(flags)) await client.requireShoal();
    const access = registryAccess(client, flags, [image], printNote);
    const spec = await withResolvedImage(given, flags, access);
    const answer = await client.post<CreateAnswer>('/services/create', spec, {}, access.headersOf(image));
    printWarnings(answer.Warnings);
    print(answer.ID);
    await waitForConvergence(context, answer.ID, flags);
    await printNewRoutes(context, newRoutes([], [spec]), flags);
  });
}

async function withResolvedImage(
  given: ServiceSpec,
  flags: ServiceFlags,
  access: RegistryAccess,
): Promise<ServiceSpec> {
  const { spec, warnings, notes } = await resolveImage(
    given,
    flags.resolveImage === false ? undefined : access,
  );
  for (const note of notes) printNote(note);
  printWarnings(warnings);
  return spec;
}

interface CreateAnswer {
  readonly ID: string;
  readonly Warnings?: string[] | null;
}

const serviceModes = ['replicated', 'global', 'replicated-job', 'global-job'] as const;
const emptyModes: Record<(typeof serviceModes)[number], ServiceMode> = {
  replicated: { Replicated: { Replicas: 1 } },
  global: { Global: {} },
  'replicated-job': { ReplicatedJob: {} },
  'global-job': { GlobalJob: {} },
};

/** As in docker, --replicas and --max-concurrent default to each other, so a job with only one of them runs all its tasks at once. */
function withJobDefaults(mode: ServiceMode): ServiceMode {
  if (!mode.ReplicatedJob) return mode;
  const { MaxConcurrent, TotalCompletions = MaxConcurrent ?? 1 } = mode.ReplicatedJob;
  return { ReplicatedJob: { MaxConcurrent: MaxConcurrent ?? TotalCompletions, TotalCompletions } };
}

/** Builds the spec from the flags of `service create`. The daemon is queried only for objects that the flags name. */
export async function createSpec(
  image: string,
  args: readonly string[],
  flags: ServiceFlags,
  client: () => ApiClient,
): Promise<ServiceSpec> {
  const mode = parseChoice(String(flags.mode ?? 'replicated'), '--mode', serviceModes);
  let spec: ServiceSpec = {
    // The daemon generates a name when the name is empty.
    Name: typeof flags.name === 'string' ? flags.name : '',
    Labels: {},
    TaskTemplate: { ContainerSpec: { Image: image, ...(args.length > 0 ? { Args: [...args] } : {}) } },
    Mode: emptyModes[mode],
  };
  const fileEntries = list(flags, 'env-file').flatMap(readEnvFile);
  if (fileEntries.length > 0) spec = withContainer(spec, { Env: merged([], fileEntries, envKey) });
  spec = applyShared(spec, flags);
  spec = { ...spec, Mode: withJobDefaults(spec.Mode) };
  for (const flag of listFlags) {
    const values = list(flags, flag.name);
    if (values.length > 0) spec = await flag.add(spec, values, client);
  }
  return withRouteDetails(undefined, spec, (name) => list(flags, name));
}

export function addUpdate(service: Command, context: Context): void {
  const command = service
    .command('update')
    .description('update a service')
    .argument('<service>')
    .option('--image <image>', 'service image tag')
    .option('--args <command>', 'service command arguments')
    .option('--force', 'force update even if no changes require it')
    .option('--rollback', 'roll back to the previous specification')
    .option('--dry-run', 'show the changes, restarts and task moves without applying them')
    .option(...showValuesOption);
  for (const flag of listFlags) {
    command.option(`--${flag.name}-add ${flag.argument}`, `add or update ${flag.description}`, collect);
    const removed = flag.removes.replaceAll(' ', '-');
    command.option(`--${flag.name}-rm <${removed}>`, `remove ${flag.description.split(',')[0]}`, collect);
  }
  refuseFlags(command, ['--route <route>'], 'is only for service create: use --route-add or --route-rm');
  addSharedFlags(command).action(async (name: string, flags: ServiceFlags) => {
    if (flags.rollback) requireAlone(command, flags);
    if (hasRouteFlags(flags)) await context.client().requireShoal();
    const images = typeof flags.image === 'string' ? [flags.image] : [];
    const access = registryAccess(context.client(), flags, images, printNote);
    let routes: string[] = [];
    const changed = await changeService(context, name, {
      change: async (before) => {
        const spec = await updateSpec(before, flags, context.client);
        routes = newRoutes([before], [spec]);
        return images.length > 0 ? withResolvedImage(spec, flags, access) : spec;
      },
      isDryRun: flags.dryRun === true,
      showValues: flags.showValues === true,
      query: flags.rollback ? { rollback: 'previous' } : {},
      headers: (spec) => access.headersOf(spec.TaskTemplate.ContainerSpec.Image),
    });
    if (flags.dryRun) return;
    print(name);
    await waitForConvergence(context, changed.ID, flags, { startsRun: flags.force === true });
    await printNewRoutes(context, routes, flags);
  });
}

/** Refuses other flags together with `--rollback`, which restores the whole previous spec. */
function requireAlone(command: Command, flags: ServiceFlags): void {
  const allowed = ['rollback', 'detach', 'quiet', 'force', 'dryRun', 'showValues'];
  const other = Object.keys(flags).find(
    (name) => !allowed.includes(name) && command.getOptionValueSource(name) === 'cli',
  );
  if (other === undefined) return;
  const option = command.options.find((one) => one.attributeName() === other);
  throw new UsageError(`--rollback can't be combined with ${option?.long ?? other}`);
}

/** Returns the spec `before` with the flags of `service update` applied. */
export async function updateSpec(
  before: ServiceSpec,
  flags: ServiceFlags,
  client: () => ApiClient,
): Promise<ServiceSpec> {
  let spec = before;
  if (typeof flags.image === 'string') spec = withContainer(spec, { Image: flags.image });
  if (typeof flags.args === 'string') spec = withContainer(spec, { Args: parseWords(flags.args, '--args') });
  if (flags.force) spec = withForcedUpdate(spec);
  spec = applyShared(spec, flags);
  for (const flag of listFlags) {
    for (const gone of list(flags, `${flag.name}-rm`)) {
      const left = await flag.remove(spec, [gone], client);
      if (sameValue(canonicalServiceSpec(left), canonicalServiceSpec(spec)))
        printNote(
          `--${flag.name}-rm ${gone}: the service has no such ${flag.removes}, so nothing is removed`,
        );
      spec = left;
    }
    const added = list(flags, `${flag.name}-add`);
    if (added.length > 0) spec = await flag.add(spec, added, client, before);
  }
  return withRouteDetails(before, spec, (name) => list(flags, name));
}
