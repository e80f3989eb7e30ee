/**
 * Prepares what `compose up` deploys. In: the command's flags. Out: a compiled stack with resolved images, which the project
 * remembers from now on. No service is changed here.
 */

import type { CompiledStack, DeployRecord } from '../../../proto/api/stacks.ts';
import { fullImageName } from '../../../proto/images/references.ts';
import type { Caller } from '../../../proto/objects/access.ts';
import type { ServiceSpec } from '../../../proto/objects/objects.ts';
import { runsOnlyOnce } from '../../../proto/options/restarts.ts';
import { optionLabel } from '../../../proto/options/service-options.ts';
import { volumeMountsOf } from '../../../proto/options/volume-mounts.ts';
import { isAgentUpgraded } from '../../../proto/rpc/upgraded.ts';
import { ignoring, ShoalError } from '../../../proto/runtime/errors.ts';
import { shoal } from '../../../proto/syntax/recommended-commands.ts';
import type { Context } from '../../client/command-context.ts';
import { isExecutable } from '../../client/text-files.ts';
import { buildsOf, imageNameOf } from '../../compose/project/builds.ts';
import { reusableSpecs } from '../../compose/project/known-images.ts';
import type { KnownVolume } from '../../compose/project/other-volumes.ts';
import { type Project, serviceName } from '../../compose/project/project.ts';
import { type DeployedService, specsToDeploy } from '../../compose/project/redeploy.ts';
import { unknownOrphans } from '../../compose/project/removal.ts';
import type { ClusterSupport } from '../../compose/project/translation.ts';
import { usesOf } from '../../compose/project-mounts/sources.ts';
import { printNote } from '../../output/output.ts';
import { UsageError } from '../../usage-error.ts';
import { printWarnings } from '../service/service-edit.ts';
import { readFile } from '../stack/compose-files.ts';
import { stackPath } from '../stack/deploy.ts';
import type { InputFlags } from '../stack/last-inputs.ts';
import { findVolume } from '../volume/volume-requests.ts';
import { type BuildFlags, type BuildRequest, withBuiltImages } from './builds.ts';
import { ComposePlugin, type ProjectFlags } from './compose-plugin.ts';
import { applyEdits, type Edit, type EditFlags, isSent, planEdits } from './mounts/edits.ts';
import { type ImportConsent, importConsent, runImports } from './mounts/imports.ts';
import { resolveMounts } from './mounts/resolve-mounts.ts';
import { knownImages, rememberedImages, withResolvedImages } from './project-images.ts';
import { checkProjectInputs, type Extent, requireOwnProject } from './project-inputs.ts';
import { fetchStack, lacksImage, needsNewRun, type StackState } from './stack-state.ts';

const copiesLabel = optionLabel('volume.copies');

export interface PreparationFlags extends BuildFlags, EditFlags, InputFlags {
  /** Set by `compose build`, which sends only images. */
  readonly isBuild?: boolean;
  readonly removeOrphans?: boolean;
  readonly forceRecreate?: boolean;
  readonly deps: boolean;
  readonly scale?: string[];
  readonly volumeCopies?: string;
  readonly pull: 'always' | 'missing' | 'policy';
}

export interface PreparedStack {
  readonly compiled: CompiledStack;
  /** The specs of the selected services as the files define them, even if the deploy leaves those services as they are. */
  readonly ofFiles: readonly ServiceSpec[];
  readonly record: DeployRecord;
  readonly before: StackState;
  /** `selected` lists the services being deployed, by their names in the compose file. Logs are shown for the subset `attached`. */
  readonly selected: readonly string[];
  readonly attached: readonly string[];
  /** The project with the selected services and their original mounts. */
  readonly project: Project;
  readonly known: readonly KnownVolume[];
  /** The cluster names of the services whose images were looked up and found. */
  readonly resolved: readonly string[];
  readonly prune: boolean;
  /** Whether images or directories were sent to the cluster, or would be sent without `--dry-run`. */
  readonly hasUploads: boolean;
  readonly hasSentFiles: boolean;
  /** The spec of the service named `oneOff`, which the deploy leaves as it is. */
  readonly oneOffSpec: ServiceSpec | undefined;
  /** Returns that spec with its resolved image. Call it after the deploy, because it may move a tag. */
  resolveOneOff(): Promise<ServiceSpec>;
}

/** `named` are the services named on the command line. Prints warnings, and throws when the project can't be deployed. */
export async function prepareStack(
  context: Context,
  projectFlags: ProjectFlags,
  named: readonly string[],
  flags: PreparationFlags,
  oneOff?: string,
): Promise<PreparedStack> {
  const plugin = new ComposePlugin(context, projectFlags);
  const read = await readAndCompile(context, plugin, named, flags, oneOff);
  const { chosen, whole, largest, record, translated, remembered } = read;
  const stackName = chosen.name;
  let { before } = read;
  const { project, known, imports, compiled, allServices } = translated;
  let { deployed } = translated;
  const edits = await checkData(context, translated, flags);

  const selected = Object.keys(project.services);
  const isNamed = (name: string) => named.length === 0 || named.includes(name);
  const inCluster = (names: readonly string[]) => new Set(names.map((name) => serviceName(stackName, name)));
  const forced = inCluster(flags.forceRecreate ? selected.filter(isNamed) : []);
  const pulled = inCluster(pulledServices(project, before, flags));
  const orphans = orphansOf(before, whole, flags);
  const withKnownImages = knownImages(before, compiled.services, remembered);
  const running = before.services.map(({ service }) => service.Spec);
  const builds = buildsOf(project, allServices, reusableSpecs(compiled.services, withKnownImages, running));
  const request = {
    plugin,
    whole: largest,
    stack: before,
    builds,
    specs: compiled.services,
    pulled,
    flags,
  };
  const { specs: built, reused, hasNewImages } = await withBuiltImages(context, request);
  const resolve = (part: Partial<BuildRequest>) =>
    withResolvedImages(context, { ...request, ...part }, [...withKnownImages, ...reused]);
  const oneOffSpec = built.find(
    ({ Name }) => oneOff !== undefined && Name === serviceName(stackName, oneOff),
  );
  // As under Compose, a migration that pulls its tag doesn't give the new code to its dependencies.
  const { specs, resolved } = await resolve({
    specs: built.filter((spec) => spec !== oneOffSpec),
    pulled: inCluster(pulledServices(project, before, flags, oneOff)),
  });
  const hasUploads = hasNewImages || imports.length > 0 || edits.some(isSent);
  // The copies come after the builds, so that a failed build changes no data.
  if (!flags.dryRun) await applyEdits(context, edits);
  if (hasUploads && !flags.dryRun && !flags.isBuild) {
    await runImports(context, imports);
    // Fetch the stack again. Services outside this deploy are sent back unchanged, and may have been updated during a long build.
    before = await fetchStack(context, stackName);
    deployed = await deployedServices(context, before);
  }
  const services = specsToDeploy(
    specs.map((spec) => withCopies(spec, flags)),
    deployed,
    {
      recreate: (name) => (forced.has(name) ? 'always' : flags.recreate ? 'changed' : 'never'),
      keepsReplicas: oneOff !== undefined,
      removes: (name) => orphans.includes(name),
    },
  );
  const isApplied = (name: string) =>
    name !== oneOffSpec?.Name && inCluster(selected).has(name) && (flags.recreate || !deployed.has(name));
  const source = await sourceOf(context, stackName, compiled, services, isApplied);
  const restarted = new Set([...forced, ...inCluster(oneOff ? [] : renewedServices(before, selected))]);
  const copiesByFlag = flags.volumeCopies ? namesWithoutCopies(specs) : [];
  return {
    compiled: { ...compiled, services, source, copiesByFlag, ...unappliedOf(services, isApplied, restarted) },
    ofFiles: specs,
    record,
    before,
    selected,
    project: chosen,
    known,
    attached: selected.filter((name) => isNamed(name) && project.services[name]?.attach !== false),
    resolved,
    prune: orphans.length > 0,
    hasUploads,
    hasSentFiles: edits.some(isSent),
    oneOffSpec,
    resolveOneOff: async () => (await resolve({ specs: [oneOffSpec!] })).specs[0]!,
  };
}

/** Reads the project and what the cluster has of it. Requests overlap, because over ssh each one costs a round trip. */
async function readAndCompile(
  context: Context,
  plugin: ComposePlugin,
  named: readonly string[],
  flags: PreparationFlags,
  oneOff: string | undefined,
) {
  const read = readAhead(plugin, named, !oneOff && !flags.isBuild);
  const chosen = withFlags(await read.chosen, named, flags);
  const [before, last] = await Promise.all([
    fetchStack(context, chosen.name),
    requireOwnProject(context, plugin, chosen.name),
  ]);
  const extent = oneOff ? extentOfRun(chosen, before, oneOff) : extentOfUp(named, flags);
  const record = await checkProjectInputs(plugin, last, extent, flags);
  const whole = await read.whole;
  const largest = whole ?? (named.length > 0 ? await plugin.projectToDeploy() : chosen);
  const options = { named, oneOff, allowsImports: importConsent(context, flags) };
  const [translated, remembered] = await Promise.all([
    compileServices(context, plugin, before, chosen, largest, options),
    rememberedImages(context, chosen.name),
  ]);
  return { chosen, whole, largest, before, record, translated, remembered };
}

/** Starts to read the project, and all else that later steps need. The plugin keeps each result, so those steps report the faults. */
function readAhead(plugin: ComposePlugin, named: readonly string[], needsVariables: boolean) {
  const chosen = plugin.projectToDeploy(named);
  const whole = needsVariables && named.length === 0 ? plugin.wholeProject() : plugin.withAllProfiles();
  void Promise.allSettled([whole, needsVariables && plugin.variableUse(), compiler()]);
  return { chosen, whole };
}

/** The compiler is imported on demand, so that other commands start faster. */
const compiler = () => import('../../compose/project/compile-project.ts');

/** Prints what happens to the project's data, and throws if the deploy would lack or overwrite any. */
async function checkData(
  context: Context,
  { project, compiled, notes, copied }: Awaited<ReturnType<typeof compileServices>>,
  flags: PreparationFlags,
): Promise<Edit[]> {
  if (flags.isBuild) return [];
  await checkExternalVolumes(context, project, compiled.services);
  printWarnings([...compiled.warnings, ...notes]);
  return planEdits(context, copied, flags);
}

function extentOfUp(named: readonly string[], { recreate, isBuild }: PreparationFlags): Extent {
  if (isBuild) return 'nothing';
  return named.length > 0 || !recreate ? 'part' : 'whole';
}

function extentOfRun({ services }: Project, stack: StackState, oneOff: string): Extent {
  const isMissing = (name: string) => name !== oneOff && !stack.services.some((one) => one.name === name);
  return Object.keys(services).some(isMissing) ? 'missing' : 'nothing';
}

function unappliedOf(
  services: readonly ServiceSpec[],
  isApplied: (name: string) => boolean,
  restarted: ReadonlySet<string>,
): Pick<CompiledStack, 'keepVersions' | 'asDeployed'> {
  const names = services.map(({ Name }) => Name).filter((name) => !isApplied(name));
  return {
    keepVersions: names.filter((name) => !restarted.has(name)),
    asDeployed: names.filter((name) => restarted.has(name)),
  };
}

/** A service that gets new containers anyway gets the edited files too, also with --no-recreate. */
function renewedServices(stack: StackState, selected: readonly string[]): string[] {
  return stack.services
    .filter((one) => needsNewRun(one))
    .map(({ name }) => name)
    .filter((name) => selected.includes(name));
}

interface CompileOptions {
  readonly named?: readonly string[];
  readonly oneOff?: string | undefined;
  readonly allowsImports?: ImportConsent;
}

/** Compiles the services of `chosen`, which is the part of the project `whole` that `named` selects. */
export async function compileServices(
  context: Context,
  plugin: ComposePlugin,
  stack: StackState,
  chosen: Project,
  whole: Project,
  { named = Object.keys(chosen.services), ...more }: CompileOptions = {},
) {
  const hasPaths = usesOf(chosen).some(({ mount }) => mount.type === 'bind');
  const [directory, unresolved] = await Promise.all([
    plugin.directory(),
    hasPaths ? plugin.withPathsAsWritten(named) : undefined,
  ]);
  const options = { whole, stackName: stack.name, directory, unresolved, ...more };
  const [{ project, ...resolved }, deployed, cluster] = await Promise.all([
    resolveMounts(context, chosen, options),
    deployedServices(context, stack),
    supportOf(context, stack),
  ]);
  const data = [project.secrets, project.configs].flatMap((section) => Object.values(section ?? {}));
  const variables = data.flatMap(({ environment }) => environment ?? []);
  const { compileProject } = await compiler();
  const allServices = { ...whole.services, ...chosen.services };
  const environment = await plugin.variables(directory, variables);
  const compiled = compileProject({
    project,
    allServices,
    deployed,
    cluster,
    environment,
    readFile,
    isExecutable,
  });
  return { ...resolved, project, compiled, allServices, deployed };
}

async function supportOf(context: Context, { nodes }: StackState): Promise<ClusterSupport> {
  const { Role, Grants } = await context.client().get<Caller>('/users/me');
  const older = nodes.filter((node) => !isAgentUpgraded(node));
  return {
    areManagersUpgraded: older.every(({ Spec }) => Spec.Role !== 'manager'),
    olderNodes: older.map(({ Description }) => Description.Hostname),
    grantsPrivileges: Role === 'admin' || Grants.includes('privileges'),
  };
}

/** The stored source must describe all `services`, because a rollback restores it and the dashboard edits it. */
async function sourceOf(
  context: Context,
  stack: string,
  compiled: CompiledStack,
  services: readonly ServiceSpec[],
  isApplied: (name: string) => boolean,
): Promise<string> {
  if ([...compiled.services, ...services].every(({ Name }) => isApplied(Name))) return compiled.source;
  const stored = await context
    .client()
    .get<{ Source?: string }>(stackPath(stack))
    .catch(ignoring('not-found'));
  const keysOf = (applied: boolean) =>
    services
      .filter(({ Name }) => isApplied(Name) === applied)
      .map(({ Name }) => Name.slice(stack.length + 1));
  const { mergedSource } = await compiler();
  return mergedSource(compiled.source, stored?.Source ?? '', keysOf(true), keysOf(false));
}

/** Applies `--no-deps` and `--scale`. */
function withFlags(project: Project, named: readonly string[], flags: PreparationFlags): Project {
  const kept = Object.entries(project.services).filter(
    ([name]) => flags.deps || named.length === 0 || named.includes(name),
  );
  const services = Object.fromEntries(kept);
  for (const text of flags.scale ?? []) {
    const [, name = '', replicas] = /^(.+)=(\d+)$/.exec(text) ?? [];
    if (replicas === undefined) throw new UsageError(`--scale "${text}": write SERVICE=REPLICAS`);
    const service = services[name];
    if (!service || service.deploy?.mode?.startsWith('global')) {
      throw new UsageError(`--scale "${text}": name a replicated service that this command deploys`);
    }
    services[name] = {
      ...service,
      scale: Number(replicas),
      deploy: { ...service.deploy, replicas: Number(replicas) },
    };
  }
  return { ...project, services };
}

/** Applies `--volume-copies`. Services without mounts get the label too, because their images may declare volumes. */
function withCopies(spec: ServiceSpec, { volumeCopies }: PreparationFlags): ServiceSpec {
  if (!volumeCopies) return spec;
  // The next `up` without the flag would convert the volumes back.
  const labelled = [spec.Labels[copiesLabel], ...volumeMountsOf(spec, spec.Name).map(({ copies }) => copies)];
  if (labelled.some((copies) => copies !== undefined && String(copies) !== volumeCopies))
    throw new ShoalError(
      'invalid-argument',
      `--volume-copies ${volumeCopies} contradicts the label ${copiesLabel} of service ${spec.Name} or of its volume: change the label, or leave out the flag`,
    );
  if (volumeCopies === '2' && spec.Mode.Replicated && runsOnlyOnce(spec))
    printWarnings([
      `service ${spec.Name} stays stopped when its node fails. Unless it is to run only once, give it "restart: unless-stopped"`,
    ]);
  return { ...spec, Labels: { ...spec.Labels, [copiesLabel]: volumeCopies } };
}

function namesWithoutCopies(specs: readonly ServiceSpec[]): string[] {
  return specs.filter(({ Labels }) => !Labels[copiesLabel]).map(({ Name }) => Name);
}

/** A pull moves the tag for all services that use it. */
function pulledServices(
  { services }: Project,
  stack: StackState,
  { pull }: PreparationFlags,
  except?: string,
): string[] {
  const isMarked = (name: string) =>
    stack.services.some((one) => one.name === name && one.service.NextImage === 'pull');
  const tagOf = (name: string) => fullImageName(imageNameOf(stack.name, name, services[name]!) ?? '');
  const names = Object.keys(services).filter((name) => name !== except);
  const tags = names
    .filter(
      (name) => isPulled(pull, services[name]!.pull_policy) || lacksImage(stack, name) || isMarked(name),
    )
    .map(tagOf);
  return names.filter((name) => tags.includes(tagOf(name)));
}

/** The time of the last pull is not stored, so a policy such as `daily` pulls every time. */
function isPulled(flag: PreparationFlags['pull'], policy = 'missing'): boolean {
  return flag === 'policy'
    ? !['missing', 'if_not_present', 'never', 'build'].includes(policy)
    : flag === 'always';
}

/** Returns the cluster names of the services to remove. Services of inactive profiles don't count as orphans. */
function orphansOf(
  stack: StackState,
  whole: Project | undefined,
  { removeOrphans }: PreparationFlags,
): string[] {
  if (!whole) {
    if (!removeOrphans) return [];
    throw unknownOrphans();
  }
  const orphans = stack.services
    .filter(({ name }) => !Object.hasOwn(whole.services, name))
    .map(({ service }) => service.Spec.Name);
  if (removeOrphans || orphans.length === 0) return orphans;
  printNote(
    `Services that are no longer in the project keep running: ${orphans.join(', ')}. To remove them, add --remove-orphans.`,
  );
  return [];
}

async function deployedServices(context: Context, stack: StackState): Promise<Map<string, DeployedService>> {
  if (stack.services.length === 0) return new Map();
  const networks = await context.client().get<{ Id: string; Name: string }[]>('/networks');
  const nameOf = (target: string) => networks.find(({ Id }) => Id === target)?.Name ?? target;
  return new Map(
    stack.services.map((state) => {
      const { service, progress } = state;
      const { Spec, IsStopped } = service;
      const Networks = (Spec.TaskTemplate.Networks ?? []).map((one) => ({
        ...one,
        Target: nameOf(one.Target),
      }));
      const spec = { ...Spec, TaskTemplate: { ...Spec.TaskTemplate, Networks } };
      const hasExited = needsNewRun(state) && (progress.IsJob || !IsStopped);
      const isUnready = IsStopped === true || progress.Done === 0;
      return [Spec.Name, { spec, hasExited, isUnready }];
    }),
  );
}

/** Like Compose, refuses an external volume that does not exist, because the engine would create an empty volume instead. */
async function checkExternalVolumes(
  context: Context,
  project: Project,
  specs: readonly ServiceSpec[],
): Promise<void> {
  const refusals: string[] = [];
  for (const [key, { external, name = key }] of Object.entries(project.volumes ?? {})) {
    const isMounted = specs.some((spec) =>
      spec.TaskTemplate.ContainerSpec.Mounts?.some(({ Source }) => Source === name),
    );
    if (!external || !isMounted) continue;
    const found = await findVolume(context.client(), name);
    if (found?.ID || found?.Copies.some(({ Status }) => Status !== 'removed')) continue;
    refusals.push(
      `volumes.${key}: no node has the external volume ${name}: copy its data with \`${shoal} volume import\`, or start without data with \`${shoal} volume assign ${name} NODE --empty\``,
    );
  }
  if (refusals.length > 0) throw new ShoalError('failed-precondition', refusals.join('\n'));
}
