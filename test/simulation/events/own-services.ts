/**
 * Services that the simulation creates itself, to generate load and to measure how long tasks wait for a node. Simulated clients
 * don't change these services.
 */
import type { Change } from '../../../manager/model/change.ts';
import {
  createServiceChanges,
  updateServiceChanges,
} from '../../../manager/model/services/service-changes.ts';
import { type Id, newId } from '../../../proto/objects/ids.ts';
import type { Service, ServiceSpec } from '../../../proto/objects/objects.ts';
import type { SimulatedCluster } from '../cluster/cluster.ts';
import type { Machine } from '../cluster/machine.ts';

const prefix = 'own-';
export const loadName = `${prefix}load`;
export const probePrefix = `${prefix}probe-`;

export function isOwn({ Spec }: Service): boolean {
  return Spec.Name.startsWith(prefix);
}

function specOf(Name: string, Replicas: number): ServiceSpec {
  return {
    Name,
    Labels: {},
    TaskTemplate: { ContainerSpec: { Image: 'web:1' } },
    Mode: { Replicated: { Replicas } },
  };
}

/**
 * Asks the manager on `machine` to create or update a service. The services that `isFormer` selects are removed in
 * the same entry.
 */
export function askForService(
  cluster: SimulatedCluster,
  machine: Machine,
  { name, replicas, isFormer }: OwnService,
): Promise<void> {
  const makeId = <I extends Id<string>>(): I => newId<I>(cluster.random);
  return cluster.ask(machine, async (manager) => {
    await manager.readBarrier();
    const { store } = manager;
    const now = cluster.clock.now() + machine.skewMs;
    const spec = specOf(name, replicas);
    const [known] = store.find('service', 'name', name);
    if (known?.Spec.Mode.Replicated?.Replicas === replicas) return;
    const { changes } = known
      ? updateServiceChanges(store, known, { spec }, now, makeId)
      : createServiceChanges(spec, now, makeId);
    const former = store.list('service').filter(({ Spec }) => isFormer?.(Spec.Name) === true);
    await manager.propose([
      ...former.map(({ ID }): Change => ({ op: 'remove', kind: 'service', id: ID })),
      ...changes,
    ]);
  });
}

export interface OwnService {
  readonly name: string;
  readonly replicas: number;
  readonly isFormer?: (name: string) => boolean;
}
