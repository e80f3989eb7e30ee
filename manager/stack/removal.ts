/** Decides which objects are removed with a stack, and what prevents the removal. Pure. */

import type { StackObjectName } from '../../proto/api/stacks.ts';
import { ShoalError } from '../../proto/runtime/errors.ts';
import type { Change } from '../model/change.ts';
import { deployedStack, stackRemoval } from '../model/images/project-images.ts';
import type { View } from '../model/view.ts';
import { emptySummary, type StackChanges } from './deployments.ts';

/**
 * Returns the changes that remove a stack with its services, secrets, configs and networks. Throws ShoalError 'not-found' when
 * there is no such stack, and 'in-use' when a service outside the stack uses one of the stack's objects.
 */
export function removeStack(view: View, stackName: string): StackChanges {
  const stack = deployedStack(view, stackName);
  const services = view.find('service', 'stack', stackName);
  const own = new Set<string>(services.map((service) => service.ID));
  const kinds = ['secret', 'config', 'network'] as const;
  const objects = kinds.flatMap((kind) =>
    view.find(kind, 'stack', stackName).map(({ ID, Spec }) => ({ kind, id: ID, name: Spec.Name })),
  );
  if (!stack && services.length === 0 && objects.length === 0) {
    throw new ShoalError('not-found', `nothing found in stack: ${stackName}`);
  }
  const inUse = objects.flatMap(({ kind, id, name }) => {
    const others = view.find('service', kind, id).filter((service) => !own.has(service.ID));
    if (others.length === 0) return [];
    const names = others.map((service) => service.Spec.Name).join(', ');
    return [
      `${kind} ${name} is in use by ${names}, outside of stack ${stackName}: remove or update those services first`,
    ];
  });
  if (inUse.length > 0) throw new ShoalError('in-use', inUse.join('\n'));
  const removed: StackObjectName[] = [
    ...services.map((service) => ({ kind: 'service' as const, name: service.Spec.Name })),
    ...objects.map(({ kind, name }) => ({ kind, name })),
  ];
  const changes: Change[] = [
    ...services.map((service): Change => ({ op: 'remove', kind: 'service', id: service.ID })),
    ...objects.map(({ kind, id }) => ({ op: 'remove', kind, id }) as Change),
    ...(stack ? [stackRemoval(stack)] : []),
  ];
  return { changes, summary: { ...emptySummary(), removed } };
}
