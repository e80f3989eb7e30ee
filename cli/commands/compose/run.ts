/** shoal compose run: starts a service's dependencies, and runs a one-off container from the service's current definition. */

import type { Command } from 'commander';
import type { CompiledStack, Safeguards } from '../../../proto/api/stacks.ts';
import { imageOf } from '../../../proto/images/resolution.ts';
import type { ServiceSpec } from '../../../proto/objects/objects.ts';
import { errorPageNames, routeSecretNames } from '../../../proto/options/route-options.ts';
import { serviceOption } from '../../../proto/options/service-options.ts';
import { isShoalError } from '../../../proto/runtime/errors.ts';
import { shoal } from '../../../proto/syntax/recommended-commands.ts';
import type { Context } from '../../client/command-context.ts';
import { registryAccess } from '../../client/image-look-up.ts';
import { isAnonymousVolumeOf } from '../../compose/project/project.ts';
import { safeguardsOf } from '../../compose/safeguards.ts';
import { withContainer } from '../../flags/service-flags.ts';
import { printNote } from '../../output/output.ts';
import { type RunFlags, runCommand, runOneOff } from '../service/run.ts';
import { deployStack, fetchPlan } from '../stack/deploy.ts';
import { backupFirstOptions } from '../stack/outcome.ts';
import type { ProjectFlags } from './compose-plugin.ts';
import { holdExited, startExited } from './exited-replicas.ts';
import { imageVolumeStep } from './mounts/image-volumes.ts';
import { type PreparationFlags, type PreparedStack, prepareStack } from './preparation.ts';
import { deployOptions, waitForRemoved } from './up.ts';
import { waitUntil } from './waiting.ts';

type Flags = RunFlags & Omit<PreparationFlags, 'recreate'> & Pick<Safeguards, 'backupFirst'>;

export function addRun(compose: Command, context: Context): void {
  const command = backupFirstOptions(deployOptions(runCommand(compose)));
  command.option('-y, --yes', 'create missing dependencies without variables that the last deploy had set');
  command.action(async (name: string, words: string[], given: Flags) => {
    // The files may be older than the deployed services, so a dependency that exists stays as it is.
    const flags = { ...given, recreate: false };
    const prepared = await prepareStack(context, compose.opts<ProjectFlags>(), [name], flags, name);
    const { before, prune } = prepared;
    const selected = prepared.selected.filter((one) => one !== name);
    const { [name]: _, ...services } = prepared.project.services;
    const complete = imageVolumeStep(context, before, services, prepared.known, flags);
    const held = await holdExited(context, before, prepared.project, selected);
    // Standard output belongs to the container, so that it can be redirected to a file.
    const { deployment } = await deployStack(context, before.name, withoutRouteFiles(prepared), {
      ...flags,
      prune,
      resolveImage: 'never',
      complete,
      record: prepared.record,
      isPartial: true,
      detach: true,
      keepsStdoutFree: true,
      // A rollback would remove the dependencies while the container uses them.
      rollbackOnFailure: false,
      backupFirst: flags.backupFirst ?? safeguardsOf(prepared.project).backupFirst,
      oneOff: withNewAnonymousVolumes(prepared.oneOffSpec!, before.name, name),
    });
    await noteDifferences(context, prepared);
    await startExited(context, held, selected, printNote);
    const oneOffSpec = await prepared.resolveOneOff();
    const dependencies = serviceOption(oneOffSpec.Labels, 'dependsOn');
    const awaited = dependencies
      .filter(({ condition }) => condition !== 'service_started')
      .map(({ service }) => service);
    await waitUntil(context, 'started', { before, selected, awaited, deployment });
    await waitForRemoved(context, before);

    const access = registryAccess(context.client(), flags, [imageOf(oneOffSpec)], printNote);
    const Spec = withNewAnonymousVolumes(oneOffSpec, before.name, name);
    await runOneOff(context, { Spec }, words, flags, access.headersOf(imageOf(Spec)));
  });
}

/** A route always uses the newest version of its passwords, certificate or error page, so a new version would change a deployed service. */
function withoutRouteFiles({ compiled, before }: PreparedStack): CompiledStack {
  const labels = before.services.map(({ service }) => service.Spec.Labels);
  const secrets = new Set(labels.flatMap(routeSecretNames));
  const configs = new Set(labels.flatMap(errorPageNames));
  return {
    ...compiled,
    secrets: compiled.secrets.filter(({ Name }) => !secrets.has(Name)),
    configs: compiled.configs.filter(({ Name }) => !configs.has(Name)),
  };
}

/** Names the dependencies that `up` would change. */
async function noteDifferences(context: Context, prepared: PreparedStack): Promise<void> {
  const { before, ofFiles, project, known } = prepared;
  const stateOf = (name: string) => before.services.find(({ service }) => service.Spec.Name === name);
  const services = ofFiles.filter(({ Name }) => stateOf(Name));
  if (services.length === 0) return;
  const complete = imageVolumeStep(context, before, project.services, known, {
    dryRun: true,
    recreate: true,
  });
  const compiled = { ...prepared.compiled, services, keepVersions: [] };
  const request = { resolveImage: 'never', complete } as const;
  // The container can run even if `up` would be refused.
  const plan = await fetchPlan(context, before.name, compiled, request, { isQuiet: true }).catch((error) => {
    if (!isShoalError(error)) throw error;
  });
  const names = services
    .filter(({ Name }) => plan?.Updated.some((one) => one.Kind === 'service' && one.Name === Name))
    .map(({ Name }) => stateOf(Name)!.name);
  if (names.length > 0)
    printNote(
      `The files differ from the deployed ${names.join(', ')}, which run does not change. To see how, run: ${shoal} compose up --dry-run ${names.join(' ')}`,
    );
}

/** As under Compose, the container doesn't share the anonymous volumes of the service's replicas. */
function withNewAnonymousVolumes(spec: ServiceSpec, stack: string, name: string): ServiceSpec {
  const Mounts = (spec.TaskTemplate.ContainerSpec.Mounts ?? []).map((mount) =>
    isAnonymousVolumeOf(stack, name, mount.Source?.replace(/\{\{.*\}\}$/, '1') ?? '')
      ? { Type: mount.Type, Target: mount.Target }
      : mount,
  );
  return withContainer(spec, { Mounts });
}
