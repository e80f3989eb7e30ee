/** Plans and deploys a compiled stack, and prints what changes. */

import type { Progress } from '../../../proto/api/progress.ts';
import type { Plan } from '../../../proto/api/services.ts';
import {
  type CompiledStack,
  type DeployAnswer,
  type DeployRecord,
  deployBody,
  type ObjectName,
  type Safeguards,
  servicesFilter,
} from '../../../proto/api/stacks.ts';
import { imageOf, type ResolveImage, resolveStackImages } from '../../../proto/images/resolution.ts';
import type { Service, ServiceSpec } from '../../../proto/objects/objects.ts';
import { changeLine, lineWithoutSecrets } from '../../../proto/objects/spec-diff.ts';
import { shoal } from '../../../proto/syntax/recommended-commands.ts';
import type { Context, WaitFlags } from '../../client/command-context.ts';
import { registryAccess } from '../../client/image-look-up.ts';
import { oneLine, print, printExact, printNote } from '../../output/output.ts';
import { printServices, shownServices } from '../../output/plan-summary.ts';
import { failedWait } from '../progress/wait.ts';
import { newRoutes, printNewRoutes } from '../route/new-routes.ts';
import { showProgress } from '../service/convergence.ts';
import { printWarnings } from '../service/service-edit.ts';
import { backUpStack } from './backup-first.ts';
import { awaitOutcome, explainingFailure } from './outcome.ts';

/** A callback that receives the specs with resolved images, and the registry credentials keyed by service name. */
export type CompleteSpecs = (
  specs: readonly ServiceSpec[],
  credentials: Readonly<Record<string, string>>,
  isQuiet?: boolean,
) => Promise<ServiceSpec[]>;

interface RequestFlags {
  readonly complete?: CompleteSpecs;
  readonly prune?: boolean;
  readonly withRegistryAuth?: boolean;
  /** When to resolve image tags to digests. Defaults to `always`. */
  readonly resolveImage?: ResolveImage;
}

export type DeployFlags = RequestFlags &
  WaitFlags &
  Safeguards & {
    readonly planVersion?: string;
    readonly record?: DeployRecord;
    readonly showValues?: boolean;
    /** Whether only some services of the files were selected. */
    readonly isPartial?: boolean;
    /** Whether a volume has got new files, so that something has changed even if no spec has. */
    readonly hasSentFiles?: boolean;
    /** Print the changes on standard error, and nothing if there are none. */
    readonly keepsStdoutFree?: boolean;
    /** The container that runs after the deploy. `backupFirst` then saves its volumes too, even if the deploy changes nothing. */
    readonly oneOff?: ServiceSpec;
  };
export type PlanFlags = RequestFlags & { readonly format?: string; readonly showValues?: boolean };

export function stackPath(name: string): string {
  return `/stacks/${encodeURIComponent(name)}`;
}

function keepQuery({ keepVersions = [], asDeployed = [], copiesByFlag = [] }: CompiledStack) {
  const listOf = (names: readonly string[]) => names.join(',') || undefined;
  return { keep: listOf(keepVersions), asDeployed: listOf(asDeployed), copiesByFlag: listOf(copiesByFlag) };
}

/** The flags override the keys of the file. */
export function chosenSafeguards(flags: Safeguards, ofFile: Safeguards = {}): Safeguards {
  return {
    rollbackOnFailure: flags.rollbackOnFailure ?? ofFile.rollbackOnFailure,
    backupFirst: flags.backupFirst ?? ofFile.backupFirst,
  };
}

/** Deploys the stack. Returns the names of its new routes, and the number of its deployment if it has made one. */
export async function deployStack(
  context: Context,
  name: string,
  compiled: CompiledStack,
  flags: DeployFlags,
): Promise<{ routes: string[]; deployment: number | undefined }> {
  const { body: asked, routes } = await requestOf(context, name, { ...compiled, safeguards: flags }, flags);
  const body = flags.backupFirst ? await withBackups(context, name, compiled, asked, flags) : asked;
  const done = await context.client().put<DeployAnswer>(
    stackPath(name),
    { ...body, ...flags.record },
    {
      planVersion: flags.planVersion,
      partial: flags.isPartial ? 'true' : undefined,
      ...keepQuery(compiled),
    },
  );
  printWarnings(done.Warnings);
  if (flags.keepsStdoutFree) printChanges(done, printNote);
  else if (flags.hasSentFiles) printChanges(done, print, flags.showValues);
  else report(done, flags.showValues);
  const deployment = done.Deployment;
  if (!flags.rollbackOnFailure || deployment === undefined)
    await explainingFailure(context, name, deployment, flags, (observe) =>
      waitForStack(context, name, deployment, flags, observe),
    );
  else if (!flags.detach) await awaitOutcome(context, name, deployment, flags);
  await printNewRoutes(context, routes, flags);
  return { routes, deployment };
}

/** The plan comes first, because a deploy that is refused or changes nothing needs no backup. */
async function withBackups(
  context: Context,
  name: string,
  compiled: CompiledStack,
  body: ReturnType<typeof deployBody>,
  flags: DeployFlags,
): Promise<object> {
  const plan = await context
    .client()
    .post<DeployAnswer>(`${stackPath(name)}/plan`, { ...body, BackedUp: [] }, keepQuery(compiled));
  const hasChanges = plan.Created.length + plan.Updated.length + plan.Removed.length > 0;
  if (!hasChanges && !flags.oneOff) return body;
  const Services = body.Compiled.Services.concat(flags.oneOff ?? []);
  const writing = { ...body, Compiled: { ...body.Compiled, Services } };
  return { ...body, BackedUp: await backUpStack(context, name, writing, flags) };
}

/** Throws if the managers would refuse the deploy. `isQuiet` leaves the warnings to the deploy that follows. */
export async function fetchPlan(
  context: Context,
  name: string,
  compiled: CompiledStack,
  flags: RequestFlags,
  { isQuiet = false } = {},
): Promise<DeployAnswer & Plan> {
  const { body } = await requestOf(context, name, compiled, flags, { isQuiet });
  return context.client().post(`${stackPath(name)}/plan`, body, keepQuery(compiled));
}

/** Prints the plan. `howToApply` returns the advice for the flag that applies the plan, and is null when a deploy would differ from the plan. */
export async function printPlan(
  context: Context,
  name: string,
  compiled: CompiledStack,
  flags: PlanFlags,
  howToApply: ((flag: string) => string) | null = (flag) =>
    `run ${shoal} stack deploy ${flag} with the same arguments`,
): Promise<void> {
  const plan = await fetchPlan(context, name, compiled, flags);
  const Services = shownServices(plan.Services, flags.showValues);
  if (flags.format === 'json') return printExact(JSON.stringify({ ...plan, Services }, undefined, 2));
  printWarnings(plan.Warnings);
  const others = (names: readonly ObjectName[]) => names.filter((one) => one.Kind !== 'service');
  for (const { Kind, Name } of others(plan.Created)) print(`create ${Kind} ${Name}`);
  for (const { Kind, Name } of others(plan.Updated)) print(`update ${Kind} ${Name}`);
  printServices(plan.Services, flags.showValues);
  for (const { Kind, Name } of plan.Unchanged) print(`leave ${Kind} ${Name}`);
  const advice = howToApply
    ? ` To apply exactly this plan, ${howToApply(`--plan-version ${plan.Version}`)}.`
    : '';
  print(`Nothing was changed.${advice}`);
}

async function requestOf(
  context: Context,
  name: string,
  compiled: CompiledStack,
  flags: RequestFlags,
  { isQuiet = false } = {},
) {
  const client = context.client();
  client.restrictTo(compiled.cluster);
  const access = registryAccess(
    client,
    flags,
    compiled.services.map(imageOf),
    isQuiet ? () => {} : printNote,
  );
  const { resolveImage = 'always', prune = false } = flags;
  const listed = await client.get<Service[]>('/services', { filters: servicesFilter(name) });
  const deployed = listed.map(({ Spec }) => Spec);
  const { specs, warnings, notes } = await resolveStackImages(
    compiled.services,
    deployed,
    resolveImage,
    access,
  );
  if (!isQuiet) {
    for (const note of notes) printNote(note);
    printWarnings(warnings);
  }
  const credentials = specs.flatMap((spec) => {
    const header = access.headersOf(imageOf(spec))['X-Registry-Auth'];
    return header === undefined ? [] : [[spec.Name, header]];
  });
  const services = (await flags.complete?.(specs, Object.fromEntries(credentials), isQuiet)) ?? specs;
  const body = deployBody({ ...compiled, services }, prune);
  return {
    body: flags.withRegistryAuth ? { ...body, Credentials: Object.fromEntries(credentials) } : body,
    routes: newRoutes(deployed, services),
  };
}

export async function waitForStack(
  context: Context,
  stack: string,
  deployment: number | undefined,
  flags: WaitFlags,
  observe?: (progress: Progress) => void,
): Promise<void> {
  if (flags.detach) return;
  const end = await showProgress(context, { stack, deployment, goal: 'healthy' }, flags, observe);
  if (!end)
    printNote(`Operation continuing in background.\nUse \`${shoal} stack ps ${stack}\` to check progress.`);
  else if (end.State === 'failed') throw failedWait(end);
}

function printChanges(done: DeployAnswer, say: (line: string) => void, showValues = false): void {
  for (const { Kind, Name } of done.Created) say(`Creating ${Kind} ${Name}`);
  for (const { Kind, Name } of done.Updated) {
    say(`Updating ${Kind} ${Name}`);
    const changes = (Kind === 'service' && done.Changes?.[Name]) || [];
    for (const line of changes.map(showValues ? changeLine : lineWithoutSecrets)) say(`    ${oneLine(line)}`);
  }
  for (const { Kind, Name } of done.Removed) say(`Removing ${Kind} ${Name}`);
}

export function report(done: DeployAnswer, showValues = false): void {
  printChanges(done, print, showValues);
  if (done.Created.length + done.Updated.length + done.Removed.length === 0) print('Nothing to change.');
}
