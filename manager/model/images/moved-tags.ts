/**
 * Judges whether a service runs the image that a deploy of its tag would give it, for `shoal image outdated` and the leader's daily check. In: the
 * service, and what is known about its tag. Out: a verdict, with the command that updates the service or the reason for not knowing. Pure.
 */
import type { CheckedImage } from '../../../proto/api/images.ts';
import type { Remedy } from '../../../proto/api/problems.ts';
import { clusterHost, clusterNameOf, isClusterImage } from '../../../proto/images/cluster-images.ts';
import { familiarName, isImageId } from '../../../proto/images/references.ts';
import { defaultImageOf, imageOf, isPinnedFrom, stackImageLabel } from '../../../proto/images/resolution.ts';
import type { Caller } from '../../../proto/objects/access.ts';
import { type Platform, type Service, stackLabel } from '../../../proto/objects/objects.ts';
import { isLive } from '../../../proto/objects/task-state.ts';
import { isPlatform, platformsOfNodes } from '../../../proto/options/platforms.ts';
import { projectServiceLabel } from '../../../proto/syntax/host-directory.ts';
import { shoalLine } from '../../../proto/syntax/recommended-commands.ts';
import { stackByLabel } from '../kinds/kind.ts';
import type { View } from '../view.ts';
import { imagesFor, isTrusted, taggedImages } from './image-use.ts';

/** The image that a tag points to, or why that is not known. */
export type TagAnswer =
  | { readonly digest: string; readonly platforms: readonly Platform[]; readonly needsLogin: boolean }
  | { readonly reason: string; readonly remedy?: Remedy };

/** Returns the name and tag of a service's image, as a user would write them. */
export function tagOf({ Spec }: Service): string {
  const [name = ''] = imageOf(Spec).split('@');
  return isClusterImage(name) ? name.slice(clusterHost.length + 1) : familiarName(name);
}

export function digestOf({ Spec }: Service): string | undefined {
  return imageOf(Spec).split('@')[1];
}

/** Returns the answer if the cluster has it, and undefined if a registry must be asked. */
export function localAnswer(
  view: View,
  service: Service,
  caller: Pick<Caller, 'Role' | 'Name'>,
): TagAnswer | undefined {
  const { Spec } = service;
  const image = imageOf(Spec);
  const digest = digestOf(service);
  if (isPinnedByUser(service)) return { reason: 'it is pinned to a digest' };
  if (!digest) return { reason: 'it was deployed without a digest, so each node may have another image' };
  const tagged = taggedImages(view, clusterNameOf(image) ?? '').map((one) => ({
    ...one,
    Name: one.Spec.Name,
    Stack: stackByLabel(one),
    IsDefault: isTrusted(caller, one),
  }));
  // As in a deploy, a pushed image comes before a registry's.
  const pushed = defaultImageOf(Spec, tagged);
  // A project's build has no tag, and may be newer than the pushed image of its name.
  const isLater = (pushedAt: string) => imagesFor(view, image).every((own) => own.PushedAt <= pushedAt);
  if (pushed && (pushed.Digest === digest || isLater(pushed.PushedAt)))
    return { digest: pushed.Digest, platforms: [pushed.Platform], needsLogin: false };
  if (!isClusterImage(image)) return undefined;
  if (tagged.some((one) => one.Digest === digest)) return { digest, platforms: [], needsLogin: false };
  if (!pushed && tagged.length > 0) return { reason: `its tag was pushed by user ${tagged[0]!.PushedBy}` };
  return { reason: 'it was built for the cluster, or its tag was removed' };
}

/** Clients add a digest to each tag, so only a stack's label shows that the user wrote both. */
function isPinnedByUser({ Spec }: Service): boolean {
  const image = imageOf(Spec);
  const [name = '', digest] = image.split('@');
  if (digest === undefined) return isImageId(image);
  const hasTag = /:[^/]+$/.test(name);
  return !hasTag || Spec.Labels[stackImageLabel]?.split('@')[1] === digest;
}

export function verdictOf(view: View, service: Service, answer: TagAnswer): CheckedImage {
  const known = { Service: service.Spec.Name, Image: tagOf(service), Digest: digestOf(service) };
  if ('reason' in answer)
    return { ...known, Status: 'unchecked', Reason: answer.reason, Remedy: answer.remedy };
  const { digest: TagDigest, platforms, needsLogin } = answer;
  if (TagDigest === known.Digest) return { ...known, Status: 'current', TagDigest };
  const nodes = view
    .find('task', 'service', service.ID)
    .filter(isLive)
    .flatMap(({ NodeID }) => (NodeID && view.get('node', NodeID)) || []);
  const fits = nodes.some((node) => platforms.some((one) => isPlatform(one, node.Description.Platform)));
  // Publishers push one platform after the other.
  if (nodes.length > 0 && platforms.length > 0 && !fits) {
    const Reason = `its tag now has no image for ${platformsOfNodes(nodes).join(' or ')}`;
    return { ...known, Status: 'unchecked', Reason };
  }
  return {
    ...known,
    Status: 'outdated',
    TagDigest,
    NeedsLogin: needsLogin,
    Remedy: updateRemedy(service, needsLogin),
  };
}

export function updateRemedy(service: Service, needsLogin: boolean): Remedy {
  const { Name, Labels } = service.Spec;
  const auth = needsLogin ? ['--with-registry-auth'] : [];
  const stack = Labels[stackLabel];
  const inProject = Labels[projectServiceLabel];
  // After `service update --image`, a deploy would bring back the file's tag.
  if (!stack || !isPinnedFrom(imageOf(service.Spec), Labels[stackImageLabel] ?? ''))
    return {
      Text: 'to update it',
      Command: shoalLine(['service', 'update', ...auth, '--image', tagOf(service), Name]),
    };
  // Only the user knows the file, so this is no complete command.
  if (!inProject)
    return { Text: `with the stack's file: ${shoalLine(['stack', 'deploy', ...auth, '-c', 'FILE', stack])}` };
  // `up --pull always` would also give the service's dependencies new images.
  const compose = (...words: string[]) => shoalLine(['compose', '-p', stack, ...words, ...auth, inProject]);
  return { Text: "in the project's directory", Command: `${compose('pull')} && ${compose('up', '-d')}` };
}
