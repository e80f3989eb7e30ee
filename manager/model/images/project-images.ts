/**
 * Remembers one image for each tag of a Compose project, as the engine of a single host does. A tag means the image that was last pulled, built or
 * deployed for it, so `compose up` doesn't undo a rollback or a `service update`. The stack object keeps these images after the stack is removed.
 */
import { clusterNameOf } from '../../../proto/images/cluster-images.ts';
import { imageOf, isPinnedFrom, pinnedImageOf, stackImageLabel } from '../../../proto/images/resolution.ts';
import type { ProjectImage, Service, Stack } from '../../../proto/objects/objects.ts';
import { sameValue } from '../../../proto/objects/spec-normalization.ts';
import { isOneOff } from '../../../proto/options/service-options.ts';
import { projectServiceLabel } from '../../../proto/syntax/host-directory.ts';
import type { Change } from '../change.ts';
import { stackByLabel } from '../kinds/kind.ts';
import { nothing, type Reconciler } from '../reconciler-interface.ts';
import { managersAsAuthor } from '../services/service-changes.ts';
import { beganAt } from '../stored-time.ts';
import type { View } from '../view.ts';

/** Limits the tags that no service has deployed last, because some projects have a new tag for each commit. */
const maxOtherTags = 30;
/** How long the tags and snapshots outlast `down`. Without a limit, short-lived projects would pile up in the store. */
export const keptTagsMs = 365 * 24 * 3_600_000;

/** Whether the object holds only the images, snapshots and repository of a stack that is not deployed. Clients don't see such a stack. */
export function isRemovedStack(stack: Stack): boolean {
  return outlastsRemoval(stack) && stack.Source === '' && !stack.Deployment;
}

/** A project's volumes stay, so another repository must not get its name unasked. */
function outlastsRemoval({ Images, Backups, Inputs }: Omit<Stack, 'Deployment'>): boolean {
  return (Images ?? Backups ?? Inputs?.Repository) !== undefined;
}

export function deployedStack(view: View, name: string): Stack | undefined {
  return view.find('stack', 'name', name).find((stack) => !isRemovedStack(stack));
}

/** The snapshots of `--backup-first` stay until a later deploy is good. They belong to no deployment, because the numbers begin anew. */
export function stackRemoval({ Deployment: _, ...stack }: Stack): Change {
  if (!outlastsRemoval(stack)) return { op: 'remove', kind: 'stack', id: stack.ID };
  const Backups = stack.Backups?.map((backup) => ({ ...backup, Deployment: 0 }));
  return {
    op: 'update',
    kind: 'stack',
    object: { ...stack, Source: '', History: [], ...(Backups && { Backups }) },
  };
}

/** Returns the stack with the images that its services got since the last call, and then with `given`. */
export function withImages(view: View, stack: Stack, given: readonly ProjectImage[] = []): Stack {
  const { Tags = [], Deployed: seen = {} } = stack.Images ?? {};
  const services = view
    .find('service', 'stack', stack.Spec.Name)
    .filter(({ Spec }) => (stack.Images || projectServiceLabel in Spec.Labels) && !isOneOff(Spec))
    // A digest in the compose file says nothing about the tag.
    .filter(({ Spec }) => isPinnedFrom(imageOf(Spec), Spec.Labels[stackImageLabel] ?? ''));
  const changed = services.filter(({ Spec }) => seen[Spec.Name] !== imageOf(Spec));
  if (changed.length + given.length === 0) return stack;
  const Deployed = Object.fromEntries(services.map(({ Spec }) => [Spec.Name, imageOf(Spec)]));
  const tagOf = (image: string) => clusterNameOf(image) ?? image.split('@')[0];
  // An admin who deploys a tag's remembered image has not chosen it.
  const deployed = changed.map(
    (service) => Tags.find(({ Image }) => Image === imageOf(service.Spec)) ?? chosenImage(view, service),
  );
  // A tag that got several images at once is forgotten, so each service keeps its own image.
  const isAmbiguous = (one: ProjectImage) =>
    deployed.includes(one) &&
    deployed.some(({ Image }) => Image !== one.Image && tagOf(Image) === tagOf(one.Image));
  const newest = new Map([...Tags, ...deployed, ...given].map((one) => [tagOf(one.Image), one]));
  const used = new Set([...Object.values(Deployed), ...given.map(({ Image }) => Image)].map(tagOf));
  const unused = [...newest.keys()].filter((tag) => !used.has(tag));
  for (const tag of unused.slice(0, -maxOtherTags)) newest.delete(tag);
  const Images = { Tags: [...newest.values()].filter((one) => !isAmbiguous(one)), Deployed };
  return sameValue(Images, stack.Images) ? stack : { ...stack, Images };
}

function chosenImage(view: View, { Spec, Private }: Service): ProjectImage {
  // An automatic rollback belongs to the update that caused it.
  const { By = '' } = Private.History?.findLast((one) => one.By !== managersAsAuthor.by) ?? {};
  const isLimited = view.find('user', 'name', By).some((user) => user.Spec.Role !== 'admin');
  return { ...pinnedImageOf(Spec), ...(isLimited && { ChosenBy: By }) };
}

/** Records the deployed images while their services exist, and forgets a project that stays down. */
export const projectImages: Reconciler = {
  name: 'project-images',
  keysFor(event) {
    if (event.kind === 'stack') return isRemovedStack(event.object) ? [event.object.Spec.Name] : [];
    const isChanged = event.kind === 'service' && event.object.Spec !== event.previous?.Spec;
    return isChanged ? [stackByLabel(event.object) ?? []].flat() : [];
  },
  allKeys: (view) => view.list('stack').map(({ Spec }) => Spec.Name),
  reconcile(view, name, now, _newId, steadySince) {
    const [stack] = view.find('stack', 'name', name);
    if (!stack) return nothing;
    const object = withImages(view, stack);
    if (object !== stack) return { changes: [{ op: 'update', kind: 'stack', object }] };
    if (!isRemovedStack(stack)) return nothing;
    const wakeAt = beganAt(Date.parse(stack.UpdatedAt), { now, steadySince }) + keptTagsMs;
    return wakeAt > now
      ? { changes: [], wakeAt }
      : { changes: [{ op: 'remove', kind: 'stack', id: stack.ID }] };
  },
};
