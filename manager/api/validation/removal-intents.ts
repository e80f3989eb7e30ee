/** Describes what the removal of a node, network, secret, config or user does. */

import type { User } from '../../../proto/objects/access.ts';
import { nodeName } from '../../../proto/objects/node.ts';
import type { ClusterNode, Config, Network, Secret } from '../../../proto/objects/objects.ts';
import { isTerminal } from '../../../proto/objects/task-state.ts';
import { isSlotPin } from '../../../proto/options/volume-mounts.ts';
import { type DataKind, earlierRemovals } from '../../model/services/config-secret-versions.ts';
import type { View } from '../../model/view.ts';
import { unrecordedOnlyOn } from '../../model/volumes/records.ts';
import { about, type Intent } from '../http/plans.ts';

export function nodeRemoval(view: View, node: ClusterNode): Intent {
  const name = nodeName(node);
  const services = view
    .find('task', 'node', node.ID)
    .filter(({ Status }) => !isTerminal(Status.State))
    .flatMap(({ ServiceID }) => view.get('service', ServiceID)?.Spec.Name ?? []);
  const records = view
    .find('volume', 'node', node.ID)
    .filter(({ IsReserved }) => !IsReserved)
    .map(({ Spec }) => Spec.Name)
    .concat(unrecordedOnlyOn(view, node));
  const effects = [
    `Node ${name} (${node.Status.State}) is removed with its labels. To come back, it has to join again.`,
    ...about(
      services,
      (list) => `These services lose their tasks on ${name}, which are replaced where possible: ${list}.`,
    ),
    ...about(
      records.filter((one) => !isSlotPin(one)),
      (list) =>
        `The data of these volumes stays on ${name}, and their services wait until you restore or assign the volumes: ${list}.`,
    ),
    ...about(
      records.filter(isSlotPin),
      (list) => `These replicas are pinned to ${name}, and wait until you assign them to a node: ${list}.`,
    ),
  ];
  return { identity: [node.ID, services.toSorted(), records.toSorted()], effects };
}

export function networkRemoval({ ID, Spec, IsRetired }: Network): Intent {
  const effects = [
    `Network ${Spec.Name} is removed from all nodes, and its addresses become free.`,
    ...(Spec.Ingress && !IsRetired
      ? [
          'Services can’t publish ports on the routing mesh or have routes until you create an ingress network.',
        ]
      : []),
  ];
  return { identity: ID, effects };
}

export function dataRemoval(view: View, kind: DataKind, { ID, Spec }: Secret | Config): Intent {
  const earlier = earlierRemovals(view, kind, Spec.Name).flatMap((change) =>
    change.op === 'remove' ? (view.get(kind, change.id as never)?.Spec.Name ?? []) : [],
  );
  const effects = [
    `The ${kind} ${Spec.Name} is removed, and its ${kind === 'secret' ? 'value' : 'content'} is lost.`,
    ...about(earlier, (list) => `Its earlier versions are removed too: ${list}.`),
    'Services can no longer roll back to a revision that uses it.',
  ];
  return { identity: [ID, earlier], effects };
}

export function userRemoval(user: User, callerName: string): Intent {
  const { Name, Role, Stacks } = user;
  const effects = [
    `User ${Name} (${Role}, ${Stacks.join(', ') || 'all stacks'}) is removed. The user’s services keep running.`,
    'The certificate stops working at once, and open log streams and terminals are closed.',
    ...(Name === callerName ? ['You are this user, so you lose your own access.'] : []),
  ];
  return { identity: user, effects };
}
