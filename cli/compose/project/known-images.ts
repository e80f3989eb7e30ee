/** Decides which images a project already has. In: its specs, the deployed specs and the remembered tags. Out: specs with those images. Pure. */
import type { RememberedImage } from '../../../proto/api/stacks.ts';
import { isClusterImage } from '../../../proto/images/cluster-images.ts';
import {
  imageOf,
  isPinnedFrom,
  pinnedImageOf,
  stackImageLabel,
  withImage,
} from '../../../proto/images/resolution.ts';
import type { ServiceSpec } from '../../../proto/objects/objects.ts';
import { hostAccessOfContainers } from '../../../proto/options/host-access.ts';

/** `known` has those of `specs` whose tags the project already has an image for, with that image. */
export function withKnownImages(
  specs: readonly ServiceSpec[],
  deployed: readonly ServiceSpec[],
  remembered: readonly RememberedImage[],
): { known: ServiceSpec[]; warnings: string[] } {
  const warnings: string[] = [];
  const known = specs.flatMap((spec) => {
    // Another user must not choose the code of a service that this user may not be allowed to deploy.
    const [access] = hostAccessOfContainers(spec);
    // The running images stand in for a remembered one that is missing or not trusted.
    const running = [
      ...deployed.filter(({ Name }) => Name === spec.Name),
      ...deployed.filter(
        (one) => !access && !isClusterImage(imageOf(one)) && !one.Labels[stackImageLabel]?.includes('@'),
      ),
    ].map(pinnedImageOf);
    const isOfTag = ({ Image }: { Image: string }) => isPinnedFrom(Image, imageOf(spec));
    const last = remembered.find(isOfTag);
    const found = last?.IsUsable && !(access && last.ChosenBy) ? last : running.find(isOfTag);
    if (last && last.Image !== found?.Image) {
      const [reason, instead] = last.IsUsable
        ? [`user ${last.ChosenBy} chose it, and the service ${access?.[1]}`, "the registry's image"]
        : [
            last.ChosenBy ? `user ${last.ChosenBy} built it` : 'it was removed from the cluster',
            'a new build',
          ];
      const result = found ? `It keeps its running image until you pull or build` : `It gets ${instead}`;
      warnings.push(
        `${spec.Name} doesn't use the project's last ${imageOf(spec)}, because ${reason}. ${result}`,
      );
    }
    return found ? [withImage(spec, found.Image, found.Platforms)] : [];
  });
  return { known, warnings };
}

/** Returns the specs whose images replace a build. A service with access to the host takes no image that is only known to run in another service. */
export function reusableSpecs(
  specs: readonly ServiceSpec[],
  known: readonly ServiceSpec[],
  deployed: readonly ServiceSpec[],
): ServiceSpec[] {
  const guarded = specs.filter(
    (spec) => hostAccessOfContainers(spec).length > 0 && !known.some(({ Name }) => Name === spec.Name),
  );
  return [...known, ...deployed].filter(
    (one) => !guarded.some((spec) => isPinnedFrom(imageOf(one), imageOf(spec))),
  );
}
