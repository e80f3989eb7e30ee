/** The changes that store, remove and expire the records of images. */

import { z } from 'zod';
import type { ImageRemoval } from '../../../proto/api/images.ts';
import { clusterNameOf, isDigest, storedReferenceOf } from '../../../proto/images/cluster-images.ts';
import { pushAgain } from '../../../proto/images/manifest.ts';
import type { Image } from '../../../proto/objects/objects.ts';
import { dnsHookOf } from '../../../proto/routes/settings.ts';
import { ShoalError } from '../../../proto/runtime/errors.ts';
import type { ApplyResult, Change } from '../change.ts';
import { isUsedByDnsHook } from '../dns-hook.ts';
import { stackByLabel } from '../kinds/kind.ts';
import { nothing, type Reconciler, reconciliation } from '../reconciler-interface.ts';
import type { StoreEvent } from '../store-event.ts';
import { beganAt } from '../stored-time.ts';
import type { View } from '../view.ts';
import { imagesFor, referenceOf, revisionsWith, usersOfImage } from './image-use.ts';
import { isRemovedStack } from './project-images.ts';

/** How long a pushed image is kept while it waits to be deployed. */
export const pushGraceMs = 3_600_000;
/** How long a project's images are kept after `down`. Without a limit, short-lived projects would fill the managers' disks. */
export const downGraceMs = 30 * 24 * 3_600_000;
/** Engines can't run an image with more layers than this. */
const maxLayers = 128;

const configSchema = z.object({
  os: z.string().max(50),
  architecture: z.string().max(50),
  rootfs: z.object({ diff_ids: z.array(z.string().refine(isDigest, 'not a SHA-256 digest')).max(maxLayers) }),
  config: z.object({ Volumes: z.record(z.string().max(4096), z.unknown()).nullish() }).nullish(),
});

/** Extracts the fields that the cluster needs from an image's configuration. Throws 'invalid-argument'. */
export function readImageConfig(text: string): Pick<Image, 'Platform' | 'Volumes'> & { layers: string[] } {
  const refuse = (reason: string) =>
    new ShoalError('invalid-argument', `Config is not the configuration of an image: ${reason}`);
  let json: unknown;
  try {
    json = JSON.parse(text);
  } catch {
    throw refuse('it is not JSON');
  }
  const { data, error } = configSchema.safeParse(json);
  if (!data) throw refuse(`${error.issues[0]!.path.join('.')}: ${error.issues[0]!.message}`);
  const Volumes = Object.keys(data.config?.Volumes ?? {});
  if (Volumes.join('').length > 16 * 1024) throw refuse('its list of volumes is too long');
  return {
    Platform: { OS: data.os, Architecture: data.architecture },
    Volumes,
    layers: data.rootfs.diff_ids,
  };
}

/** Stores `pushed`, or refreshes the record if the stack already has this image. A tagged push removes the tag from the stack's other records. */
export function pushChanges(view: View, pushed: Image): { image: Image; changes: Change[] } {
  const named = view
    .find('image', 'name', pushed.Spec.Name)
    .filter((one) => stackByLabel(one) === stackByLabel(pushed));
  const same = named.find(({ Digest }) => Digest === pushed.Digest);
  const untagged = named.filter((one) => pushed.IsTagged && one.IsTagged && one !== same).map(untag);
  if (!same)
    return { image: pushed, changes: [...untagged, { op: 'create', kind: 'image', object: pushed }] };
  // Deploys trust an image that an admin pushed, and another user's push of the same image must not revoke that trust.
  const keepsPusher = same.IsTagged && (same.PushedBy === '' || !pushed.IsTagged);
  const image = {
    ...same,
    IsTagged: same.IsTagged || pushed.IsTagged,
    PushedAt: pushed.PushedAt,
    PushedBy: keepsPusher ? same.PushedBy : pushed.PushedBy,
  };
  return { image, changes: [...untagged, { op: 'update', kind: 'image', object: image }] };
}

/**
 * Removes `images`. An image that a rollback needs is only untagged. Throws 'conflict' when a service runs one of the images. The response and the error
 * name only the services in `visible`.
 */
export function removalChanges(
  view: View,
  images: readonly Image[],
  visible: View,
): { answer: ImageRemoval; changes: Change[] } {
  const uses = images.map((image) => ({ image, ...usersOfImage(view, image) }));
  const running = uses.find(({ Services }) => Services.length > 0);
  if (running) {
    throw new ShoalError(
      'conflict',
      `image ${running.image.Spec.Name} is used by ${usersOfImage(visible, running.image).Services.join(', ') || 'services of other stacks'}: remove these services, or give them another image`,
    );
  }
  const kept = uses.filter(({ History }) => History.length > 0);
  const removed = uses.filter(({ History }) => History.length === 0).map(({ image }) => image);
  return {
    answer: {
      Removed: removed.map(referenceOf),
      Kept: kept.map(({ image }) => ({
        Reference: referenceOf(image),
        History: usersOfImage(visible, image).History,
      })),
    },
    changes: [...removed.map(remove), ...kept.flatMap(({ image }) => (image.IsTagged ? untag(image) : []))],
  };
}

/**
 * Refuses an entry that would leave a revision without its image, which happens when a removal and a deploy race. `view` is the
 * state before the entry.
 */
export function imageRefusal(
  view: View,
  events: readonly StoreEvent[],
): (ApplyResult & { ok: false }) | undefined {
  for (const { kind, op, object } of events) {
    if (kind === 'image' && op === 'remove' && revisionsWith(view, object).length > 0)
      return { ok: false, code: 'out-of-sequence', message: 'update out of sequence' };
    if (kind !== 'revision' || op !== 'create') continue;
    const image = object.Spec.TaskTemplate.ContainerSpec?.Image ?? '';
    const reference = storedReferenceOf(image);
    if (reference === undefined || imagesFor(view, image).length > 0) continue;
    // Allow changes to a service whose image was already removed.
    if (view.find('revision', 'image', reference).length > 0) continue;
    const name = clusterNameOf(image) ?? image;
    return {
      ok: false,
      code: 'invalid-argument',
      message: `image ${name} was removed in the meantime: ${pushAgain(name)}`,
    };
  }
  return undefined;
}

/** Removes the image records that no tag, revision, project or DNS hook refers to. Each manager then removes the blobs that no record lists. */
export const imageExpiry: Reconciler = {
  name: 'images',
  keysFor(event) {
    if (event.kind === 'image') return [referenceOf(event.object)];
    if (event.kind === 'cluster') return [dnsHookOf(event.previous?.Spec.Labels ?? {})?.image ?? []].flat();
    if (event.kind === 'certificate') return [event.previous?.TxtRecord?.Hook.image ?? []].flat();
    if (event.kind === 'stack')
      return (event.previous?.Images?.Tags ?? []).flatMap(({ Image }) => storedReferenceOf(Image) ?? []);
    if (event.kind !== 'revision' || event.op !== 'remove') return [];
    return [storedReferenceOf(event.object.Spec.TaskTemplate.ContainerSpec?.Image ?? '') ?? []].flat();
  },
  allKeys: (view) => view.list('image').map(referenceOf),
  reconcile(view, reference, now, _newId, steadySince) {
    const unused = view
      .find('image', 'reference', reference)
      .filter((image) => !image.IsTagged && revisionsWith(view, image).length === 0);
    if (unused.length === 0 || isUsedByDnsHook(view, 'image', reference)) return nothing;
    const since = ({ UpdatedAt }: { UpdatedAt: string }) =>
      beganAt(Date.parse(UpdatedAt), { now, steadySince });
    const projectEnds = view
      .find('stack', 'image', reference)
      .map((stack) => (isRemovedStack(stack) ? since(stack) + downGraceMs : Infinity));
    const endOf = (image: Image) => Math.max(since(image) + pushGraceMs, ...projectEnds);
    const later = unused.map(endOf).filter((endMs) => endMs > now && endMs < Infinity);
    const due = unused.filter((image) => endOf(image) <= now);
    return reconciliation(due.map(remove), later.length > 0 ? Math.min(...later) : undefined);
  },
};

function untag(image: Image): Change {
  return { op: 'update', kind: 'image', object: { ...image, IsTagged: false } };
}

function remove({ ID }: Image): Change {
  return { op: 'remove', kind: 'image', id: ID };
}
