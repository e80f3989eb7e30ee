/** The kinds of stored objects that concern the whole cluster: the cluster object, nodes and users. */

import { hiddenToken, type StoredUser } from '../../../proto/objects/access.ts';
import type { Cluster, ClusterNode } from '../../../proto/objects/objects.ts';
import { clusterWithoutSecrets, markingDifferences } from '../../../proto/objects/secret-values.ts';
import { valueDifferences } from '../../../proto/objects/spec-diff.ts';
import { servesRoutesLabel } from '../../../proto/routes/settings.ts';
import { type Attributes, by, changed, isSame, type StoredKind, some, specDifferences } from './kind.ts';

export const cluster: StoredKind<Cluster> = {
  since: 1,
  indexes: { name: by(['Spec'], ({ Spec }) => [Spec.Name]) },
  uniqueName: false,
  access: {
    seenBy: 'view',
    stackOf: false,
    redacted: (shown) => ({
      ...shown,
      Spec: clusterWithoutSecrets(shown.Spec, { keepsLabels: true }),
      JoinTokens: { Worker: hiddenToken, Manager: hiddenToken },
      Private: { CaKeyPem: '', NetworkKeys: [] },
    }),
  },
  events: false,
  audit: (before, after) =>
    before ? [...changedSettings(before, after), ...changedKeys(before, after)] : [],
};

function changedSettings({ Spec: before }: Cluster, { Spec: after }: Cluster): string[] {
  const hide = markingDifferences((hiding) => clusterWithoutSecrets(before, hiding), '(new value)');
  return valueDifferences(clusterWithoutSecrets(before), clusterWithoutSecrets(after, { hide }));
}

function changedKeys(before: Cluster, after: Cluster): string[] {
  return [
    ...(before.JoinTokens.Worker === after.JoinTokens.Worker ? [] : ['the join token of workers changed']),
    ...(before.JoinTokens.Manager === after.JoinTokens.Manager ? [] : ['the join token of managers changed']),
    ...(before.Private.UnlockKey === after.Private.UnlockKey ? [] : ['the unlock key changed']),
  ];
}

export const node: StoredKind<ClusterNode> = {
  since: 1,
  indexes: {
    /** Indexes nodes by hostname. */
    name: by(['Description'], ({ Description }) => some(Description.Hostname)),
    role: by(['Spec'], ({ Spec }) => [Spec.Role]),
    /** Indexes nodes by the signing request of their current certificate. */
    request: by(['Private'], ({ Private }) => some(Private.Certificate?.Csr)),
    state: by(['Status'], ({ Status }) => [Status.State]),
    /** Indexes nodes by the networks on which they have their own address. */
    network: by(['Attachments'], ({ Attachments }) => (Attachments ?? []).map(({ NetworkID }) => NetworkID)),
    /** Indexes nodes by the networks on which a container has a chosen address. */
    chosenAddress: by(['ContainerAttachments'], ({ ContainerAttachments = [] }) => [
      ...new Set(ContainerAttachments.flatMap(({ NetworkID, Chosen }) => (Chosen ? NetworkID : []))),
    ]),
    servesRoutes: by(['Spec'], ({ Spec }) => some(Spec.Labels[servesRoutesLabel])),
    hasRouteStatus: by(['RouteServer'], ({ RouteServer }) => (RouteServer ? ['true'] : [])),
    failsTests: by(['FailedTests'], ({ FailedTests }) => (FailedTests?.length ? ['true'] : [])),
    /** Indexes nodes by the names of the volumes on their engines. */
    volume: by(['Volumes'], ({ Volumes }) => (Volumes ?? []).map(({ Name }) => Name)),
  },
  uniqueName: false,
  access: { seenBy: 'view', stackOf: false },
  events: nodeEvent,
  audit: specDifferences,
};

/** A new certificate or a report from the node's data plane produces no event. */
function nodeEvent(before: ClusterNode, after: ClusterNode): Attributes | undefined {
  const [was, is] = [before.ManagerStatus, after.ManagerStatus];
  const attributes = {
    ...changed('availability', before.Spec.Availability, after.Spec.Availability),
    ...changed('role', before.Spec.Role, after.Spec.Role),
    ...changed('state', before.Status.State, after.Status.State),
    ...(was && is && changed('leader', was.Leader === true, is.Leader === true)),
    ...(was && is && changed('reachability', was.Reachability, is.Reachability)),
  };
  const isInternal =
    Object.keys(attributes).length === 0 &&
    isSame(before.Spec, after.Spec) &&
    isSame(before.Description, after.Description);
  return isInternal ? undefined : attributes;
}

export const user: StoredKind<StoredUser> = {
  since: 2,
  indexes: {
    name: by(['Spec'], ({ Spec }) => [Spec.Name]),
    fingerprint: by(['Spec'], ({ Spec }) => [Spec.Certificate.Fingerprint]),
    stack: by(['Spec'], ({ Spec }) => Spec.Stacks),
  },
  uniqueName: true,
  access: { seenBy: 'admin', stackOf: false, isConfidential: true },
  events: false,
  audit: (before, after) => valueDifferences(auditedFields(before?.Spec), auditedFields(after.Spec)),
};

function auditedFields({ Role, Stacks, Grants, Endpoint, Certificate }: Partial<StoredUser['Spec']> = {}) {
  return {
    Role,
    Stacks: Stacks?.join(', ') || undefined,
    Grants: Grants?.join(', ') || undefined,
    Endpoint,
    ExpiresAt: Certificate?.ExpiresAt,
  };
}
