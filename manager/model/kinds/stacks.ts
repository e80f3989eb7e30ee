/** Declares how the store handles stacks and the objects that their services use: networks, secrets and configs. */
import { storedReferenceOf } from '../../../proto/images/cluster-images.ts';
import type { Config, Network, Secret, Stack } from '../../../proto/objects/objects.ts';
import { revisionsOfDeployments } from '../../../proto/objects/stack.ts';
import { by, partOfStack, type StoredKind, specDifferences, stackByLabel, unique } from './kind.ts';

export const stack: StoredKind<Stack> = {
  since: 1,
  indexes: {
    name: by(['Spec'], ({ Spec }) => [Spec.Name]),
    /** Indexes stacks by the service revisions in their deployments. */
    revision: by(['Deployment', 'History'], ({ Deployment, History }) =>
      unique(revisionsOfDeployments([Deployment, ...History])),
    ),
    image: by(['Images'], ({ Images }) =>
      (Images?.Tags ?? []).flatMap(({ Image }) => storedReferenceOf(Image) ?? []),
    ),
  },
  uniqueName: true,
  access: {
    seenBy: 'view',
    stackOf: ({ Spec }) => Spec.Name,
    redacted: (object, role) =>
      role === 'view'
        ? { ...object, Source: '', History: object.History.map((one) => ({ ...one, Source: '' })) }
        : object,
  },
  events: false,
  audit: specDifferences,
};

export const network: StoredKind<Network> = {
  ...partOfStack(),
  since: 1,
  indexes: {
    ...partOfStack<Network>().indexes,
    /** The key is `true` for the ingress network, and `retired` for those that it has succeeded. */
    ingress: by(['Spec', 'IsRetired'], ({ Spec, IsRetired }) =>
      Spec.Ingress ? [IsRetired ? 'retired' : 'true'] : [],
    ),
  },
  access: { seenBy: 'view', stackOf: stackByLabel, isShared: ({ Spec }) => Spec.Ingress === true },
};

export const secret: StoredKind<Secret> = {
  ...partOfStack(),
  since: 1,
  access: { seenBy: 'deploy', stackOf: stackByLabel, isConfidential: true },
};

export const config: StoredKind<Config> = {
  ...partOfStack(),
  since: 1,
  access: {
    seenBy: 'view',
    stackOf: stackByLabel,
    redacted: (object, role) =>
      role === 'view' ? { ...object, Spec: { ...object.Spec, Data: '' } } : object,
    isConfidential: true,
  },
};
