/**
 * shoal compose build and pull. Under Compose, the next `up` uses the image that these commands leave in the engine. A cluster has many engines,
 * so they leave a mark on the deployed services instead. Neither command changes a container.
 */
import type { Command } from 'commander';
import { answerOf, imageOf, resolveStackImages, withImage } from '../../../proto/images/resolution.ts';
import type { NextImage } from '../../../proto/objects/service.ts';
import { ignoring, ShoalError } from '../../../proto/runtime/errors.ts';
import type { Context } from '../../client/command-context.ts';
import { registryAccess } from '../../client/image-look-up.ts';
import { printNote } from '../../output/output.ts';
import { refuseFlags } from '../../usage-error.ts';
import { ComposePlugin, type ProjectFlags } from './compose-plugin.ts';
import { prepareStack } from './preparation.ts';
import { fetchStack, type ServiceState } from './stack-state.ts';

export function addBuildAndPull(compose: Command, context: Context): void {
  const command = compose
    .command('build')
    .description('build images and send them to the cluster, for the next `up`')
    .argument('[service...]')
    .option('--no-cache', 'do not use the build cache')
    .option('--pull', 'pull newer versions of the base images')
    .option('-q, --quiet', 'do not show the output of builds')
    .action(async (names: string[], flags: { cache: boolean; pull?: boolean; quiet?: boolean }) => {
      const buildWords = [...(flags.cache ? [] : ['--no-cache']), ...(flags.pull ? ['--pull'] : [])];
      const { before, project } = await prepareStack(context, compose.opts<ProjectFlags>(), names, {
        build: true,
        buildWords,
        quietBuild: flags.quiet === true,
        recreate: true,
        deps: false,
        pull: 'missing',
      });
      await markImages(
        context,
        before.services.filter(({ name }) => project.services[name]?.build),
        'build',
      );
    });
  refuseFlags(
    command,
    ['--build-arg <variable>'],
    'is not supported, because `up` repeats the build: set build.args in the compose file',
  );
  refuseFlags(command, ['--push'], 'is not supported: `docker compose build --push` pushes to a registry');
  compose
    .command('pull')
    .description('look for newer images of the deployed services, which the next `up` deploys')
    .argument('[service...]')
    .option('-q, --quiet', 'print only errors')
    .option('--ignore-pull-failures', 'exit with 0 even if an image is not found')
    .option('--with-registry-auth', 'use your credentials for the registries')
    .action((names: string[], flags: PullFlags) => pull(context, compose.opts<ProjectFlags>(), names, flags));
}

interface PullFlags {
  readonly quiet?: boolean;
  readonly ignorePullFailures?: boolean;
  readonly withRegistryAuth?: boolean;
}

async function pull(
  context: Context,
  projectFlags: ProjectFlags,
  names: readonly string[],
  flags: PullFlags,
): Promise<void> {
  const project = new ComposePlugin(context, projectFlags).project(names);
  const stack = await fetchStack(context, project.name);
  const say = flags.quiet ? () => {} : printNote;
  const failures: string[] = [];
  for (const [name, { image, build, pull_policy = '' }] of Object.entries(project.services)) {
    if (names.length > 0 && !names.includes(name)) continue;
    if (!image || ['never', 'build'].includes(pull_policy)) {
      say(`${name}: skipped, because its image doesn't come from a registry`);
      continue;
    }
    const state = stack.services.find((one) => one.name === name);
    if (!state) {
      say(`${name}: not deployed yet; \`up\` pulls ${image}`);
      continue;
    }
    const access = registryAccess(context.client(), flags.withRegistryAuth === true, [image], printNote);
    const { specs } = await resolveStackImages(
      [withImage(state.service.Spec, image, [])],
      [],
      'always',
      access,
    );
    const found = imageOf(specs[0]!);
    if (found.includes('@')) {
      const isNewer = found !== imageOf(state.service.Spec);
      say(`${name}: ${isNewer ? `the next \`up\` deploys ${found}` : `${image} is up to date`}`);
      if (isNewer) await markImages(context, [state], 'pull');
    } else if (!build) {
      const { reason = 'no registry has it' } = await answerOf(image, access.lookUp);
      failures.push(
        `${name}: ${image} can't be pulled: ${reason}${flags.withRegistryAuth ? '' : '. If the registry asks for a login, add --with-registry-auth'}`,
      );
    }
  }
  if (failures.length > 0 && !flags.ignorePullFailures)
    throw new ShoalError('not-found', failures.join('\n'));
  for (const failure of failures) printNote(failure);
}

/** Sets the services' NextImage, or removes it. */
export async function markImages(
  context: Context,
  services: readonly ServiceState[],
  step: NextImage | undefined,
): Promise<void> {
  // `up -V` may have replaced the service.
  for (const { service } of services)
    await context
      .client()
      .post(`/services/${service.ID}/next-image`, undefined, { step })
      .catch(ignoring('not-found'));
}
