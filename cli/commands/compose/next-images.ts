/** shoal compose build and pull. They change the images that the project's tags stand for, and no container. */
import type { Command } from 'commander';
import { isClusterImage } from '../../../proto/images/cluster-images.ts';
import { familiarName } from '../../../proto/images/references.ts';
import {
  answerOf,
  imageOf,
  pinnedImageOf,
  resolveImage,
  stackImageLabel,
} from '../../../proto/images/resolution.ts';
import { type ServiceSpec, stackLabel } from '../../../proto/objects/objects.ts';
import { ShoalError } from '../../../proto/runtime/errors.ts';
import type { ImageAnswer, ImageQuestion } from '../../../proto/volumes/image-volumes.ts';
import type { Context } from '../../client/command-context.ts';
import { registryAccess } from '../../client/image-look-up.ts';
import { serviceName } from '../../compose/project/project.ts';
import { printNote } from '../../output/output.ts';
import { refuseFlags } from '../../usage-error.ts';
import { ComposePlugin, type ProjectFlags } from './compose-plugin.ts';
import { prepareStack } from './preparation.ts';
import { knownImages, rememberedImages, rememberImages } from './project-images.ts';
import { fetchStack } from './stack-state.ts';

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
      await prepareStack(context, compose.opts<ProjectFlags>(), names, {
        build: true,
        isBuild: true,
        importMounts: true,
        buildWords,
        quietBuild: flags.quiet === true,
        recreate: true,
        deps: false,
        pull: 'missing',
        resolveImage: false,
      });
    });
  refuseFlags(command, ['--build-arg <variable>'], 'is not supported: set build.args in the compose file');
  refuseFlags(command, ['--push'], 'is not supported: `docker compose build --push` pushes to a registry');
  compose
    .command('pull')
    .description('pull the current image of each tag, for the next `up` or `run`')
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
  const project = await new ComposePlugin(context, projectFlags).project(names);
  const stack = await fetchStack(context, project.name);
  const say = flags.quiet ? () => {} : printNote;
  const failures: string[] = [];
  for (const [name, { image, build, deploy, pull_policy = '' }] of Object.entries(project.services)) {
    if (names.length > 0 && !names.includes(name)) continue;
    if (!image || ['never', 'build'].includes(pull_policy)) {
      say(`${name}: skipped, because its image doesn't come from a registry`);
      continue;
    }
    const Name = serviceName(stack.name, name);
    const Labels = { [stackLabel]: stack.name, [stackImageLabel]: image };
    const tagged: ServiceSpec = {
      Name,
      Labels,
      Mode: { Global: {} },
      TaskTemplate: { ContainerSpec: { Image: image } },
    };
    // As in Compose, these policies still pull the tag `latest`.
    const isKept =
      ['missing', 'if_not_present'].includes(pull_policy) && !familiarName(image).endsWith(':latest');
    if (isKept && knownImages(stack, [tagged], await rememberedImages(context, stack.name)).length > 0) {
      say(`${name}: skipped, because the project has ${image} and its pull_policy is ${pull_policy}`);
      continue;
    }
    const access = registryAccess(context.client(), flags, [image], printNote);
    const { spec } = await resolveImage(tagged, access);
    const found = imageOf(spec);
    if (found.includes('@')) {
      await rememberImages(context, stack, [spec]);
      const RegistryAuth = access.headersOf(image)['X-Registry-Auth'];
      await download(context, {
        ...pinnedImageOf(spec),
        Service: Name,
        Constraints: deploy?.placement?.constraints,
        RegistryAuth,
      });
      const isDeployed = stack.services.some(
        (one) => one.name === name && imageOf(one.service.Spec) === found,
      );
      say(`${name}: ${isDeployed ? `${image} is up to date` : `the next \`up\` deploys ${found}`}`);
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

/** Has one node download the image, so that it outlasts the registry's copy. */
async function download(context: Context, question: ImageQuestion): Promise<void> {
  if (isClusterImage(question.Image)) return;
  const path = '/swarm/volumes/of-images/pull';
  const [answer] = await context.client().post<ImageAnswer[]>(path, { Images: [question] });
  if (answer?.Problem) printNote(`No node has downloaded ${question.Image} yet: ${answer.Problem}`);
}
