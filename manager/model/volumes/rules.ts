/**
 * Decides which rules for data apply to a service. A service that `shoal` has created follows the rules of `compose up`. Other
 * services follow Swarm's, except that a single replica stays with its data. Pure.
 */
import type { Service, ServiceSpec } from '../../../proto/objects/objects.ts';
import { serviceOption } from '../../../proto/options/service-options.ts';
import { writableBinds } from '../../../proto/options/volume-mounts.ts';
import { isOfProject } from '../../../proto/syntax/host-directory.ts';
import { modeName } from '../tables.ts';
import type { View } from '../view.ts';

/** A service as far as the rules depend on it. It may not be stored yet. */
export interface RuledService {
  readonly Spec: ServiceSpec;
  readonly Private?: Pick<Service['Private'], 'KeepsData'>;
}

/** Returns the service as it would be after `shoal` has deployed `Spec`. */
export function plannedService(view: View, Spec: ServiceSpec): RuledService {
  return { Spec, Private: view.find('service', 'name', Spec.Name)[0]?.Private ?? { KeepsData: true } };
}

/** Whether the managers apply the rules of `compose up`. For a project, that command has written them into the specs. */
export function keepsData({ Spec, Private }: RuledService): boolean {
  return Private?.KeepsData === true && !isOfProject(Spec.Labels);
}

/** Whether a service runs one task at a time, or none. */
export function isSingle({ Mode, Labels }: ServiceSpec): boolean {
  const { Replicated, ReplicatedJob } = Mode;
  // Otherwise the container would become the owner of volumes of which each replica has its own copy.
  if (serviceOption(Labels, 'oneOff') === 'shared') return false;
  if (ReplicatedJob)
    return Math.min(ReplicatedJob.MaxConcurrent || 1, ReplicatedJob.TotalCompletions || 1) <= 1;
  const most = serviceOption(Labels, 'autoscale.max') ?? Replicated?.Replicas ?? 1;
  return modeName(Mode) === 'Replicated' && most <= 1;
}

/** Whether the spec asks for replicas on different nodes. Two replicas can't publish one port of their host. */
export function isSpread({ Labels, TaskTemplate: { Placement }, EndpointSpec }: ServiceSpec): boolean {
  const hasHostPort = EndpointSpec?.Ports?.some((port) => port.PublishMode === 'host' && port.PublishedPort);
  const isSticky = serviceOption(Labels, 'volume.sticky');
  return Boolean(Placement?.MaxReplicas || Placement?.Preferences?.length || hasHostPort || isSticky);
}

/**
 * How the data that all replicas mount under one name ties them:
 * - `together`: all replicas run on one node
 * - `apart`: each replica stays on its own node with its paths
 * - `none`: the replicas run anywhere
 */
export type Tie = 'together' | 'apart' | 'none';

export function tieOf(service: RuledService): Tie {
  const { Spec } = service;
  if (Spec.Mode.Global || Spec.Mode.GlobalJob || serviceOption(Spec.Labels, 'volume.sticky') === false)
    return 'none';
  if (isSingle(Spec)) return 'together';
  if (!keepsData(service)) return 'none';
  return isSpread(Spec) ? 'apart' : 'together';
}

/** Like tieOf, for host paths. */
export function pathTieOf(service: RuledService): Tie {
  const tie = tieOf(service);
  return tie === 'together' && !isSingle(service.Spec) && spreadsPaths(service) ? 'apart' : tie;
}

/** Whether several replicas would each have their own paths. A path with a template differs between the replicas, so they share nothing there. */
export function spreadsPaths(service: RuledService): boolean {
  if (!keepsData(service)) return false;
  const paths = writableBinds(service.Spec);
  return isSpread(service.Spec) || (paths.length > 0 && paths.every((path) => path.includes('{{')));
}
