/** The stored kind of images that the cluster keeps. */
import { clusterReference } from '../../../proto/images/cluster-images.ts';
import type { Image } from '../../../proto/objects/objects.ts';
import { valueDifferences } from '../services/spec-diff.ts';
import { by, partOfStack, type StoredKind } from './kind.ts';

export const image: StoredKind<Image> = {
  ...partOfStack(),
  since: 2,
  indexes: {
    ...partOfStack<Image>().indexes,
    reference: by(['Spec', 'Digest'], ({ Spec, Digest }) => [clusterReference(Spec.Name, Digest)]),
  },
  // A name has had several images, and each stack has its own record of one.
  uniqueName: false,
  // Events of the type `image` are the engine's.
  events: false,
  audit: (before, after) => valueDifferences(auditedFields(before), auditedFields(after)),
};

function auditedFields({ Digest, IsTagged }: Partial<Image> = {}) {
  return { Digest, IsTagged };
}
