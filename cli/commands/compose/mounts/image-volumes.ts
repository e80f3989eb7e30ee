/** Asks the cluster which volumes a project's images declare. cli/compose/project/image-volumes.ts turns the answers into mounts. */

import type { ListedImage } from '../../../../proto/api/images.ts';
import { clusterDigestOf, isClusterImage } from '../../../../proto/images/cluster-images.ts';
import { imageOf, withoutDigest } from '../../../../proto/images/resolution.ts';
import type { ServiceSpec } from '../../../../proto/objects/objects.ts';
import { hasRunningContainer } from '../../../../proto/objects/task-state.ts';
import { ShoalError } from '../../../../proto/runtime/errors.ts';
import { shoal } from '../../../../proto/syntax/recommended-commands.ts';
import type { ImageAnswer, ImageQuestion } from '../../../../proto/volumes/image-volumes.ts';
import type { ApiClient } from '../../../client/api-client.ts';
import type { Context } from '../../../client/command-context.ts';
import {
  imageToRun,
  keepsContainers,
  type ServiceChange,
  withImageVolumes,
} from '../../../compose/project/image-volumes.ts';
import { type KnownVolume, newVolumeNotes } from '../../../compose/project/other-volumes.ts';
import { type Project, serviceName } from '../../../compose/project/project.ts';
import { printNote } from '../../../output/output.ts';
import { printWarnings } from '../../service/service-edit.ts';
import type { CompleteSpecs } from '../../stack/deploy.ts';
import { findVolume, getVolumes } from '../../volume/volume-requests.ts';
import type { StackState } from '../stack-state.ts';

/** `services` are the project's definitions of the services being deployed. */
export function imageVolumeStep(
  context: Context,
  before: StackState,
  services: Project['services'],
  known: readonly KnownVolume[],
  { dryRun, recreate }: { readonly dryRun?: boolean; readonly recreate: boolean },
): CompleteSpecs {
  const targets = new Map(
    Object.entries(services).map(([name, { volumes = [] }]) => [
      serviceName(before.name, name),
      volumes.map(({ target }) => target),
    ]),
  );
  const changeOf = (spec: ServiceSpec): ServiceChange => {
    const state = before.services.find(({ service }) => service.Spec.Name === spec.Name);
    return {
      spec,
      targets: targets.get(spec.Name) ?? [],
      deployed: state && { spec: state.service.Spec, isRunning: state.tasks.some(hasRunningContainer) },
    };
  };
  return async (specs, credentials, isQuiet) => {
    const changes = specs
      .filter(({ Name }) => targets.has(Name))
      .map(changeOf)
      .filter(({ deployed }) => recreate || !deployed);
    const client = context.client();
    const answers = await answersOf(client, changes, credentials, !dryRun);
    const decide = (change: ServiceChange) => withImageVolumes(change, answers.get(imageToRun(change)) ?? {});
    const hasProblem = [...answers.values()].some(({ Problem }) => Problem !== undefined);
    const volumes = hasProblem ? (await getVolumes(client)).map(({ Name }) => Name) : [];
    // Also look up the deployed images, because a running container has data only in the volumes that its current image declares.
    const running = changes.flatMap((one) =>
      one.deployed && decide(one).refusals.length > 0 ? { spec: one.deployed.spec } : [],
    );
    const earlier = await answersOf(client, running, {}, false);
    const results = changes.map(({ deployed, ...change }) =>
      decide({
        ...change,
        volumes,
        deployed: deployed && { ...deployed, declared: earlier.get(imageOf(deployed.spec))?.Volumes },
      }),
    );
    const refusals = results.flatMap((one) => one.refusals);
    if (refusals.length > 0) throw new ShoalError('failed-precondition', refusals.join('\n'));
    const complete = specs.map(
      (given) => results.find(({ spec }) => spec.Name === given.Name)?.spec ?? given,
    );
    if (isQuiet) return complete;
    printWarnings([...new Set(results.flatMap(({ notes }) => notes))]);
    const deployed = before.services.map(({ service }) => service.Spec);
    for (const { name, note } of newVolumeNotes(before.name, complete, deployed, known)) {
      const found = await findVolume(client, name);
      if (!found?.Copies.some(({ Status }) => Status === 'unknown')) printWarnings([note]);
    }
    return complete;
  };
}

/** Returns the volumes that each image declares. No image is pulled for containers that keep running. */
async function answersOf(
  client: ApiClient,
  changes: readonly ServiceChange[],
  credentials: Readonly<Record<string, string>>,
  mayPull: boolean,
): Promise<Map<string, ImageAnswer>> {
  const answers = await answersOfManager(client, changes.map(imageToRun).filter(isClusterImage), !mayPull);
  const questionsOf = (some: readonly ServiceChange[]) => {
    const questions = some.map((change): ImageQuestion => {
      const { Name: Service, TaskTemplate } = change.spec;
      const { Constraints, Platforms } = TaskTemplate.Placement ?? {};
      return {
        Image: imageToRun(change),
        Service,
        Constraints,
        Platforms,
        RegistryAuth: credentials[Service],
      };
    });
    return [...new Map(questions.map((one) => [one.Image, one])).values()];
  };
  const ask = async (path: string, Images: readonly ImageQuestion[]) => {
    if (Images.length === 0) return;
    const given = await client.post<ImageAnswer[]>(path, { Images });
    for (const [at, { Image }] of Images.entries()) answers.set(Image, given[at]!);
  };
  const others = changes.filter((one) => !isClusterImage(imageToRun(one)));
  await ask('/swarm/volumes/of-images', questionsOf(others));
  if (!mayPull) return answers;
  const lacking = questionsOf(
    others.filter((one) => {
      const { Volumes, Problem } = answers.get(imageToRun(one)) ?? {};
      return !Volumes && !Problem && !keepsContainers(one);
    }),
  );
  for (const { Image } of lacking) printNote(`Pulling ${withoutDigest(Image)}`);
  await ask('/swarm/volumes/of-images/pull', lacking);
  return answers;
}

/** Asks the manager about images that the cluster stores. A dry run may name an image that is not pushed yet. */
async function answersOfManager(
  client: ApiClient,
  images: readonly string[],
  isPlan: boolean,
): Promise<Map<string, ImageAnswer>> {
  if (images.length === 0) return new Map();
  const listed = await client.get<ListedImage[]>('/swarm/images');
  const answerOf = (image: string): ImageAnswer => {
    const { Volumes } = listed.find(({ Digest }) => Digest === clusterDigestOf(image)) ?? {};
    if (Volumes) return { Volumes };
    return isPlan ? {} : { Problem: `\`${shoal} image ls\` does not list it` };
  };
  return new Map(images.map((image) => [image, answerOf(image)]));
}
