/**
 * Decides how a service's update replaces its tasks. An update from Docker's API follows Swarm. One from a deploy is careful, in all that the file's
 * `update_config` leaves open. Pure.
 */
import { hasIngressPorts, isIngressPort } from '../../../proto/networks/published-ports.ts';
import type { Service, ServiceSpec, UpdateConfig } from '../../../proto/objects/objects.ts';
import type { CarefulUpdate } from '../../../proto/objects/service.ts';
import { sameServiceSpec } from '../../../proto/objects/spec-normalization.ts';
import { hasFixedAddress } from '../../../proto/options/container-settings.ts';
import { serviceOption } from '../../../proto/options/service-options.ts';
import { volumeMountsOf } from '../../../proto/options/volume-mounts.ts';
import { projectServiceLabel } from '../../../proto/syntax/host-directory.ts';
import type { View } from '../view.ts';
import { mustStopFirst } from './never-twice.ts';
import { routePortsOf, servedPorts } from './readiness.ts';

/** `overlap` starts the new task first where both fit, and otherwise stops the old one first. */
export type UpdateOrder = 'stop-first' | 'start-first' | 'overlap';

/** With `judge`, the update itself counts no failures, and is paused when its deployment has failed. */
export type FailureAction = NonNullable<UpdateConfig['FailureAction']> | 'judge';

/** Returns the mark for a service of a deploy. `spec` should be as the client has sent it. In a stored spec, all fields count as stated. */
export function carefulOf({ UpdateConfig }: Pick<ServiceSpec, 'UpdateConfig'>): CarefulUpdate {
  return {
    ...(UpdateConfig?.Order && { HasOrder: true }),
    ...(UpdateConfig?.FailureAction && { HasFailureAction: true }),
  };
}

/** Returns the mark for a deploy or rollback that gives a service `spec`. `stated` comes from the files, if those have the service. */
export function carefulAfter(
  view: View,
  existing: Service | undefined,
  spec: ServiceSpec,
  stated?: CarefulUpdate,
): CarefulUpdate {
  const { ServedPorts: _, ...fields } = stated ?? existing?.Private.Careful ?? carefulOf(spec);
  const ServedPorts = existing ? servedPorts(view, existing, spec) : [];
  return { ...fields, ...(ServedPorts.length > 0 && { ServedPorts }) };
}

/** Whether an update only starts the same containers anew. */
export function isOnlyForced(before: ServiceSpec, after: ServiceSpec): boolean {
  const unforced = (spec: ServiceSpec) => ({
    ...spec,
    TaskTemplate: { ...spec.TaskTemplate, ForceUpdate: 0 },
  });
  return sameServiceSpec(unforced(before), unforced(after));
}

function isRollback({ UpdateStatus }: Service): boolean {
  return UpdateStatus?.State.startsWith('rollback') === true;
}

function configOf(service: Service): UpdateConfig | undefined {
  return isRollback(service) ? service.Spec.RollbackConfig : service.Spec.UpdateConfig;
}

export function updateOrderOf(view: View, service: Service): UpdateOrder {
  if (mustStopFirst(view, service)) return 'stop-first';
  const { Spec, Private } = service;
  const config = configOf(service);
  if (!Private.Careful || (config && isRollback(service))) return config?.Order ?? 'stop-first';
  if (Private.Careful.HasOrder) return Spec.UpdateConfig?.Order ?? 'stop-first';
  return overlapsByDefault(Spec) ? 'overlap' : 'stop-first';
}

/** Only a service that takes requests gains from an overlap. Two workers or two writers at once may do harm. */
export function overlapsByDefault(spec: ServiceSpec): boolean {
  const { EndpointSpec, TaskTemplate } = spec;
  const holdsHostPort =
    EndpointSpec?.Ports?.some((port) => !isIngressPort(port) && port.PublishedPort) ||
    TaskTemplate.Networks?.some(({ Target }) => Target === 'host');
  const holdsAddress = hasFixedAddress(serviceOption(spec.Labels, 'container'));
  return takesRequests(spec) && !holdsHostPort && !holdsAddress && !hasData(spec);
}

export function takesRequests(spec: ServiceSpec): boolean {
  return hasIngressPorts(spec) || routePortsOf(spec).length > 0;
}

export function hasData(spec: ServiceSpec): boolean {
  return volumeMountsOf(spec, '').some(({ isWritable, scope }) => isWritable && scope !== 'task');
}

export function failureActionOf(service: Service): FailureAction {
  const { Spec, Private } = service;
  const config = configOf(service);
  const isStated =
    config !== undefined &&
    (isRollback(service) || Private.Careful?.HasFailureAction || config.Monitor || config.MaxFailureRatio);
  if (Private.Careful && !isStated) return 'judge';
  // Exiting is normal for a project's service that isn't meant to run forever.
  const runsOnce =
    projectServiceLabel in Spec.Labels && (Spec.TaskTemplate.RestartPolicy?.Condition ?? 'any') !== 'any';
  return config?.FailureAction || (runsOnce ? 'continue' : 'pause');
}

/** Whether each new task must be ready before its predecessor stops and the next slot begins. A file that tolerates failures opts out. */
export function awaitsReadiness(service: Service): boolean {
  return (
    service.Private.Careful !== undefined &&
    failureActionOf(service) !== 'continue' &&
    !configOf(service)?.MaxFailureRatio
  );
}
