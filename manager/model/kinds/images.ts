/** Declares how the store handles records of images that were pushed to the cluster. */
import { clusterReference } from '../../../proto/images/cluster-images.ts';
import type { Image } from '../../../proto/objects/objects.ts';
import { valueDifferences } from '../../../proto/objects/spec-diff.ts';
import { by, partOfStack, type StoredKind } from './kind.ts';

export const image: StoredKind<Image> = {
  ...partOfStack(),
  since: 2,
  indexes: {
    ...partOfStack<Image>().indexes,
    reference: by(['Spec', 'Digest'], ({ Spec, Digest }) => [clusterReference(Spec.Name, Digest)]),
  },
  // One name can refer to several images over time, and each stack has its own record of an image.
  uniqueName: false,
  // No events are emitted, because the event type `image` is reserved for the engine's own events.
  events: false,
  audit: (before, after) => valueDifferences(auditedFields(before), auditedFields(after)),
};

function auditedFields({ Digest, IsTagged }: Partial<Image> = {}) {
  return { Digest, IsTagged };
}
