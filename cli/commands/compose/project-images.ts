/** Gives services the images that the cluster remembers for the project's tags, and stores the images that were pulled or built. */
import type { RememberedImage } from '../../../proto/api/stacks.ts';
import {
  imageOf,
  isPinnedFrom,
  pinnedImageOf,
  resolveStackImages,
  stackImageLabel,
} from '../../../proto/images/resolution.ts';
import type { Service, ServiceSpec } from '../../../proto/objects/objects.ts';
import { ignoring } from '../../../proto/runtime/errors.ts';
import type { Context } from '../../client/command-context.ts';
import { registryAccess } from '../../client/image-look-up.ts';
import { withKnownImages } from '../../compose/project/known-images.ts';
import { printNote } from '../../output/output.ts';
import { printWarnings } from '../service/service-edit.ts';
import { stackPath } from '../stack/deploy.ts';
import type { BuildRequest } from './builds.ts';
import type { StackState } from './stack-state.ts';

export function rememberedImages(context: Context, stack: string): Promise<RememberedImage[]> {
  return context.client().get(`${stackPath(stack)}/images`);
}

/** Returns those of `specs` whose tags the project already has an image for, with that image. */
export function knownImages(
  stack: StackState,
  specs: readonly ServiceSpec[],
  remembered: readonly RememberedImage[],
): ServiceSpec[] {
  const deployed = stack.services.map(({ service }) => service.Spec);
  const { known, warnings } = withKnownImages(specs, deployed, remembered);
  printWarnings(warnings);
  return known;
}

/** Resolves and remembers the tags that are pulled or not `known`. `resolved` names the services that got a digest without `known`. */
export async function withResolvedImages(
  context: Context,
  { stack, specs, pulled, flags }: BuildRequest,
  known: readonly ServiceSpec[],
): Promise<{ specs: ServiceSpec[]; resolved: string[] }> {
  const knownOf = (spec: ServiceSpec) =>
    known.find((one) => one.Name === spec.Name && isPinnedFrom(imageOf(one), imageOf(spec)));
  const open = specs.filter((spec) => pulled.has(spec.Name) || !knownOf(spec));
  // The deploy step warns about a missing login.
  const access = registryAccess(context.client(), flags, open.map(imageOf), () => {});
  const when = flags.resolveImage === false ? 'never' : pulled.size > 0 ? 'always' : 'changed';
  const deployed = [...known, ...stack.services.map(({ service }) => service.Spec)];
  const answer = await resolveStackImages(open, deployed, when, access);
  for (const note of answer.notes) printNote(note);
  printWarnings(answer.warnings);
  const resolved = answer.specs.filter((spec) => imageOf(spec).includes('@'));
  const isNew = (spec: ServiceSpec) =>
    !known.some((one) => one.Name === spec.Name && imageOf(one) === imageOf(spec));
  // A plan that is out of date must change nothing. The leader records the images of a plan that is deployed.
  if (!flags.dryRun && flags.planVersion === undefined)
    await rememberImages(context, stack, resolved.filter(isNew));
  return {
    specs: specs.map((spec) => resolved.find(({ Name }) => Name === spec.Name) ?? knownOf(spec) ?? spec),
    resolved: resolved.map(({ Name }) => Name),
  };
}

/** Stores the images of `specs` for their tags. */
export async function rememberImages(
  context: Context,
  stack: StackState,
  specs: readonly ServiceSpec[],
): Promise<void> {
  const tagged = specs.filter((spec) => isPinnedFrom(imageOf(spec), spec.Labels[stackImageLabel] ?? ''));
  if (tagged.length > 0)
    await context.client().post(`${stackPath(stack.name)}/images`, tagged.map(pinnedImageOf));
}

export async function removeNextImages(context: Context, services: readonly Service[]): Promise<void> {
  // Another command may have removed the service.
  for (const service of services)
    await context.client().post(`/services/${service.ID}/next-image`).catch(ignoring('not-found'));
}
