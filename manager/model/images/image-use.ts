/** Finds the stored images that match a name or a spec, and the services that use those images. */

import {
  clusterHost,
  clusterNameOf,
  clusterReference,
  isClusterImage,
  storedReferenceOf,
} from '../../../proto/images/cluster-images.ts';
import { pushAgain } from '../../../proto/images/manifest.ts';
import type { Caller } from '../../../proto/objects/access.ts';
import { asId, type NodeId } from '../../../proto/objects/ids.ts';
import type { Image, ServiceRevision, ServiceSpec } from '../../../proto/objects/objects.ts';
import { ShoalError } from '../../../proto/runtime/errors.ts';
import { shoal } from '../../../proto/syntax/recommended-commands.ts';
import type { RestoreOperation } from '../../../proto/volumes/backup-requests.ts';
import type { MoveOperation } from '../../../proto/volumes/operations.ts';
import { stackByLabel } from '../kinds/kind.ts';
import type { View } from '../view.ts';
import { boundUsersOf } from '../volumes/users.ts';

export function referenceOf({ Spec, Digest }: Image): string {
  return clusterReference(Spec.Name, Digest);
}

/** Returns the records of the image that a spec names: one for each stack that has pushed the image. */
export function imagesFor(view: View, image: string): Image[] {
  const reference = storedReferenceOf(image);
  return reference === undefined ? [] : view.find('image', 'reference', reference);
}

/** Returns the images with a tag, newest first and one per stack. Of two concurrent pushes, the later push wins. */
export function taggedImages(view: View, name: string): Image[] {
  const tagged = view.find('image', 'name', name).filter(({ IsTagged }) => IsTagged);
  return tagged
    .sort((a, b) => b.Version.Index - a.Version.Index)
    .filter((image, at) => tagged.findIndex((one) => stackByLabel(one) === stackByLabel(image)) === at);
}

/** Whether an admin or the caller pushed the image. */
export function isTrusted({ Role, Name }: Pick<Caller, 'Role' | 'Name'>, { PushedBy }: Image): boolean {
  return PushedBy === '' || (Role !== 'admin' && PushedBy === Name);
}

export function revisionsWith(view: View, image: Image): ServiceRevision[] {
  return view.find('revision', 'image', referenceOf(image));
}

/** Returns the names of the services that run an image, and of other services that could roll back to the image. */
export function usersOfImage(view: View, image: Image): { Services: string[]; History: string[] } {
  const revisions = revisionsWith(view, image);
  const namesOf = (some: readonly ServiceRevision[]) =>
    [...new Set(some.map(({ Spec }) => Spec.Name))].sort();
  const Services = namesOf(
    revisions.filter(({ ID, ServiceID }) => view.get('service', ServiceID)?.Private.RevisionID === ID),
  );
  return { Services, History: namesOf(revisions).filter((name) => !Services.includes(name)) };
}

/** Whether a node needs the image: to run a task, to receive a service's volume, or to load a service's dump. */
export function needsImage(view: View, nodeId: string, image: string): boolean {
  // The tasks of a removed node stay in their slots' history, and its certificate stays valid.
  if (!view.get('node', asId<NodeId>(nodeId))) return false;
  const revisions = view.find('revision', 'image', storedReferenceOf(image) ?? '').map(({ ID }) => ID);
  if (view.find('task', 'node', nodeId).some(({ RevisionID }) => revisions.includes(RevisionID))) return true;
  const moved = [
    ...view
      .find('volume', 'operation', 'move')
      .filter(({ Operation }) => (Operation as MoveOperation).Target === nodeId),
    ...view
      .find('volume', 'copies', '2')
      .filter(({ Pair }) => Pair?.Primary === nodeId || Pair?.Secondary === nodeId),
  ]
    .flatMap(({ Spec }) => boundUsersOf(view, Spec.Name))
    .map(({ service }) => service);
  const loading = view.find('volume', 'operation', 'restore').map(({ Operation }) => {
    const { Target, Load } = Operation as RestoreOperation;
    return Target === nodeId && Load ? view.get('service', Load.ServiceID) : undefined;
  });
  return [...moved, ...loading].some((service) => service?.Spec.TaskTemplate.ContainerSpec.Image === image);
}

/** Throws when a spec's image uses the cluster's registry host, but the cluster doesn't keep that image. */
export function requireStoredImage(view: View, spec: ServiceSpec): void {
  const { Image: image } = spec.TaskTemplate.ContainerSpec;
  if (!isClusterImage(image) || imagesFor(view, image).length > 0) return;
  const name = clusterNameOf(image) ?? image;
  throw new ShoalError(
    'invalid-argument',
    !image.includes('@') && taggedImages(view, name).length > 0
      ? `image ${image} needs its digest: deploy with image resolution turned on, or write the reference that \`${shoal} image ls --format '{{.Reference}}'\` prints`
      : `image ${image} is not among the images that the cluster keeps under ${clusterHost}: ${pushAgain(name)}`,
  );
}
