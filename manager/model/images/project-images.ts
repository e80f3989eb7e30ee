/**
 * Remembers one image for each tag of a Compose project, as the engine of a single host does. A tag means the image that was last pulled, built or
 * deployed for it, so `compose up` doesn't undo a rollback or a `service update`. The stack object keeps these images after the stack is removed.
 */
import { clusterNameOf } from '../../../proto/images/cluster-images.ts';
import { imageOf, isPinnedFrom, pinnedImageOf, stackImageLabel } from '../../../proto/images/resolution.ts';
import type { PinnedImage, Stack } from '../../../proto/objects/objects.ts';
import { sameValue } from '../../../proto/objects/spec-normalization.ts';
import { isOneOff } from '../../../proto/options/service-options.ts';
import { projectServiceLabel } from '../../../proto/syntax/host-directory.ts';
import type { Change } from '../change.ts';
import { stackByLabel } from '../kinds/kind.ts';
import type { Reconciler } from '../reconciler-interface.ts';
import type { View } from '../view.ts';

/** Limits the tags that no service has deployed last, because some projects have a new tag for each commit. */
const maxOtherTags = 30;

/** Whether the object holds only the images of a project that is not deployed. Clients don't see such a stack. */
export function hasOnlyImages({ Images, Source, Deployment }: Stack): boolean {
  return Images !== undefined && Source === '' && !Deployment;
}

export function deployedStack(view: View, name: string): Stack | undefined {
  return view.find('stack', 'name', name).find((stack) => !hasOnlyImages(stack));
}

export function stackRemoval(stack: Stack): Change {
  if (!stack.Images) return { op: 'remove', kind: 'stack', id: stack.ID };
  const { Deployment: _, ...rest } = stack;
  return { op: 'update', kind: 'stack', object: { ...rest, Source: '', History: [] } };
}

/** Returns the stack with the images that its services got since the last call, and then with `given`. */
export function withImages(view: View, stack: Stack, given: readonly PinnedImage[] = []): Stack {
  const { Tags = [], Deployed: seen = {} } = stack.Images ?? {};
  const changed = view
    .find('service', 'stack', stack.Spec.Name)
    .map(({ Spec }) => Spec)
    .filter((spec) => (stack.Images || projectServiceLabel in spec.Labels) && !isOneOff(spec))
    // A digest in the compose file says nothing about the tag.
    .filter((spec) => isPinnedFrom(imageOf(spec), spec.Labels[stackImageLabel] ?? ''))
    .filter((spec) => seen[spec.Name] !== imageOf(spec));
  if (changed.length + given.length === 0) return stack;
  const Deployed = { ...seen, ...Object.fromEntries(changed.map((spec) => [spec.Name, imageOf(spec)])) };
  const tagOf = (image: string) => clusterNameOf(image) ?? image.split('@')[0];
  const deployed = changed.map(pinnedImageOf);
  // A tag that got several images at once is forgotten, so each service keeps its own image.
  const isAmbiguous = (one: PinnedImage) =>
    deployed.includes(one) &&
    deployed.some(({ Image }) => Image !== one.Image && tagOf(Image) === tagOf(one.Image));
  const newest = new Map([...Tags, ...deployed, ...given].map((one) => [tagOf(one.Image), one]));
  const used = new Set([...Object.values(Deployed), ...given.map(({ Image }) => Image)].map(tagOf));
  const unused = [...newest.keys()].filter((tag) => !used.has(tag));
  for (const tag of unused.slice(0, -maxOtherTags)) newest.delete(tag);
  const Images = { Tags: [...newest.values()].filter((one) => !isAmbiguous(one)), Deployed };
  return sameValue(Images, stack.Images) ? stack : { ...stack, Images };
}

/** Records the deployed images while their services exist. */
export const projectImages: Reconciler = {
  name: 'project-images',
  keysFor: (event) =>
    event.kind === 'service' && event.object.Spec !== event.previous?.Spec
      ? [stackByLabel(event.object) ?? []].flat()
      : [],
  allKeys: (view) => view.list('stack').map(({ Spec }) => Spec.Name),
  reconcile(view, name) {
    const [stack] = view.find('stack', 'name', name);
    const object = stack && withImages(view, stack);
    return { changes: object && object !== stack ? [{ op: 'update', kind: 'stack', object }] : [] };
  },
};
