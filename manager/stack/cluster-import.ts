/**
 * Compares the objects of another cluster with this cluster's, and creates the missing objects in one log entry. In: the store,
 * and specs that refer to each other by name. Out: changes, and the result for each object. Existing objects stay unchanged, so a
 * second import changes nothing. Objects that can't be imported, and objects that depend on them, are reported with the reason.
 * All other objects are imported.
 */

import type {
  ImportBody,
  ImportedTask,
  ImportSummary,
  Refusal,
  StackObjectKind,
  StackObjectName,
} from '../../proto/api/stacks.ts';
import {
  asId,
  type ConfigId,
  type Id,
  type NetworkId,
  type NewId,
  type NodeId,
  type SecretId,
  type ServiceId,
  type TaskId,
} from '../../proto/objects/ids.ts';
import {
  type ConfigSpec,
  type Labels,
  type NetworkSpec,
  type SecretSpec,
  type Service,
  type ServiceSpec,
  stackLabel,
  type Task,
} from '../../proto/objects/objects.ts';
import { isShoalError, ShoalError } from '../../proto/runtime/errors.ts';
import { type Change, newMeta } from '../model/change.ts';
import { describeSubnetConflict } from '../model/networks/conflicts.ts';
import { createServiceChanges } from '../model/services/service-changes.ts';
import type { View } from '../model/view.ts';
import { claimsOfSlot, volumeNamed } from '../model/volumes/claims.ts';
import { newVolume } from '../model/volumes/records.ts';
import { newStack } from './deployments.ts';
import { networkCreation, type SpecChecks } from './plan.ts';
import { engineNetworks, type ReferenceKind, withIds } from './references.ts';

/** The objects to import. They refer to each other by name; the ids in their references are ignored. */
export interface ImportedObjects {
  readonly networks: readonly NetworkSpec[];
  readonly configs: readonly ConfigSpec[];
  readonly secrets: readonly SecretSpec[];
  readonly services: readonly ServiceSpec[];
  /** Node labels, by hostname. */
  readonly nodeLabels: Readonly<Record<string, Labels>>;
  readonly tasks?: readonly ImportedTask[];
  readonly volumes?: ImportBody['Volumes'];
}

export interface ImportOptions {
  /** The current time, in ms since the epoch. */
  readonly now: number;
  readonly newId: NewId;
  /** The name of the other cluster, which is recorded as the source of the imported stacks. */
  readonly origin: string;
  /** See ImportBody.IDs. */
  readonly keptIds?: ReadonlyMap<string, string>;
  readonly check: SpecChecks;
}

/** Decides the whole import. Problems with an object are reported in the summary, not thrown. */
export function planImport(
  view: View,
  objects: ImportedObjects,
  options: ImportOptions,
): { changes: Change[]; summary: ImportSummary } {
  const plan = new ImportPlan(view, options);
  for (const spec of objects.networks) plan.network(spec);
  for (const spec of objects.configs) plan.data('config', spec);
  for (const spec of objects.secrets) plan.data('secret', spec);
  for (const spec of objects.services) plan.service(spec);
  for (const [hostname, labels] of Object.entries(objects.nodeLabels)) plan.node(hostname, labels);
  plan.volumes(objects.tasks ?? [], new Map(Object.entries(objects.volumes ?? {})));
  for (const task of objects.tasks ?? []) plan.task(task);
  plan.stacks();
  return { changes: plan.changes, summary: plan.summary };
}

class ImportPlan {
  readonly changes: Change[] = [];
  readonly summary = {
    created: [] as StackObjectName[],
    existing: [] as StackObjectName[],
    refused: [] as Refusal[],
    labelled: [] as string[],
    absent: [] as string[],
    stacks: [] as string[],
    volumes: [] as { name: string; hostname: string }[],
    undecided: [] as string[],
  };
  readonly #view: View;
  readonly #options: ImportOptions;
  /** The ids of the objects that this plan creates, keyed by `kind name`. */
  readonly #created = new Map<string, string>();
  readonly #services = new Map<string, Service>();
  readonly #stackNames = new Set<string>();

  constructor(view: View, options: ImportOptions) {
    this.#view = view;
    this.#options = options;
  }

  network(spec: NetworkSpec): void {
    this.#importObject('network', spec, () => {
      this.#options.check.network(spec);
      const conflict = describeSubnetConflict(this.#view, spec);
      if (conflict) throw new ShoalError('invalid-argument', conflict);
      const ID = this.#idFor<NetworkId>('network', spec.Name);
      this.changes.push(networkCreation(ID, spec));
      return ID;
    });
  }

  data(kind: 'secret' | 'config', spec: SecretSpec | ConfigSpec): void {
    this.#importObject(kind, spec, () => {
      this.#options.check[kind](spec as SecretSpec & ConfigSpec);
      const ID = this.#idFor<SecretId & ConfigId>(kind, spec.Name);
      this.changes.push({ op: 'create', kind, object: { ...newMeta(ID), Spec: spec } } as Change);
      return ID;
    });
  }

  service(spec: ServiceSpec): void {
    this.#importObject('service', spec, () => {
      const resolved = withIds(spec, (kind, name) => this.#idOf(kind, name));
      this.#options.check.service(resolved);
      const { now, newId } = this.#options;
      const id = this.#idFor<ServiceId>('service', spec.Name);
      const { service, changes } = createServiceChanges(resolved, now, newId, undefined, id);
      this.changes.push(...changes);
      this.#services.set(spec.Name, service);
      return service.ID;
    });
  }

  /** Adds missing labels to a node. Existing labels stay unchanged. */
  node(hostname: string, labels: Labels): void {
    const nodes = this.#view.find('node', 'name', hostname);
    if (nodes.length === 0) this.summary.absent.push(hostname);
    for (const node of nodes) {
      const missing = Object.entries(labels).filter(([key]) => node.Spec.Labels[key] === undefined);
      if (missing.length === 0) continue;
      const Spec = { ...node.Spec, Labels: { ...node.Spec.Labels, ...Object.fromEntries(missing) } };
      this.changes.push({ op: 'merge', kind: 'node', id: node.ID, fields: { Spec } });
      this.summary.labelled.push(hostname);
    }
  }

  /**
   * Records which hosts have the volumes of new services. Such a host may join much later, and without the record the service
   * would start with an empty volume on another host.
   */
  volumes(tasks: readonly ImportedTask[], chosen: ReadonlyMap<string, string>): void {
    const view = this.#view;
    const tasksOf = Map.groupBy(tasks, (task) => task.Service);
    const uses = [...this.#services.values()].flatMap(({ ID: ServiceID, Spec }) => {
      const { Replicated, ReplicatedJob } = Spec.Mode;
      // Slots without a task need their volumes too, and so does the first slot of a service that is scaled to 0.
      const numbers = Replicated
        ? Array.from({ length: Replicated.Replicas || 1 }, (_, index) => index + 1)
        : ReplicatedJob
          ? [0]
          : [];
      const slots: Partial<ImportedTask>[] = [
        ...(tasksOf.get(Spec.Name) ?? []),
        ...numbers.map((Slot) => ({ Slot })),
      ];
      return slots.flatMap((slot) =>
        claimsOfSlot(view, { ServiceID, ...slot }, Spec).map((name) => ({
          ...slot,
          name,
          stack: Spec.Labels[stackLabel],
        })),
      );
    });
    for (const [name, all] of Map.groupBy(uses, (use) => use.name)) {
      const running = all.filter(({ State }) => State === 'running');
      const hosts = new Set((running.length > 0 ? running : all).flatMap((use) => use.Hostname ?? []));
      const Hostname = chosen.get(name) ?? (hosts.size === 1 ? [...hosts][0] : undefined);
      if (Hostname === undefined) this.summary.undecided.push(name);
      if (!Hostname || volumeNamed(view, name)) continue;
      const ID = this.#nodeId(Hostname) ?? this.#options.newId<NodeId>();
      const object = newVolume(this.#options.newId(), name, all[0]!.stack, { ID, Description: { Hostname } });
      this.changes.push({ op: 'create', kind: 'volume', object });
      this.summary.volumes.push({ name, hostname: Hostname });
    }
  }

  /** Creates a slot's first task, so that it finds its image and its unrecorded data, or so that a task that has ended does not run again. */
  task({ Service, Slot, Hostname, State }: ImportedTask): void {
    const [service, NodeID] = [this.#services.get(Service), this.#nodeId(Hostname)];
    const hasEnded = State !== 'running';
    if (!service || !NodeID || !State || !(hasEnded || service.Spec.Mode.Replicated)) return;
    const Timestamp = new Date(this.#options.now).toISOString();
    const life: Pick<Task, 'NodeID' | 'Status' | 'DesiredState' | 'Private'> = hasEnded
      ? {
          NodeID,
          Status: { Timestamp, State, Message: 'it ended before the import' },
          DesiredState: service.JobStatus ? 'complete' : 'running',
          Private: {},
        }
      : {
          Status: { Timestamp, State: 'pending', Message: 'pending task scheduling' },
          DesiredState: 'ready',
          Private: { PreferredNode: NodeID },
        };
    const object: Task = {
      ...newMeta(this.#options.newId<TaskId>()),
      ServiceID: service.ID,
      RevisionID: service.Private.RevisionID,
      ...(Slot !== undefined && { Slot }),
      ...(service.JobStatus && { JobIteration: service.JobStatus.JobIteration }),
      Labels: {},
      ...life,
    };
    this.changes.push({ op: 'create', kind: 'task', object });
  }

  #nodeId(hostname: string): NodeId | undefined {
    return this.#view.find('node', 'name', hostname).at(-1)?.ID;
  }

  /** Creates the missing stacks of the new objects. */
  stacks(): void {
    for (const name of this.#stackNames) {
      if (this.#view.find('stack', 'name', name).length > 0) continue;
      const source = `# Imported from ${this.#options.origin}; its compose file is not available.\n`;
      const object = newStack(this.#options.newId(), name, source);
      this.changes.push({ op: 'create', kind: 'stack', object });
      this.summary.stacks.push(name);
    }
  }

  #importObject(
    kind: StackObjectKind,
    spec: Pick<ServiceSpec, 'Name' | 'Labels'>,
    create: () => string,
  ): void {
    const name = spec.Name;
    if (this.#view.find(kind, 'name', name).length > 0) {
      this.summary.existing.push({ kind, name });
      return;
    }
    try {
      this.#created.set(`${kind} ${name}`, create());
      this.summary.created.push({ kind, name });
      const stack = spec.Labels[stackLabel];
      if (stack) this.#stackNames.add(stack);
    } catch (error) {
      if (!isShoalError(error)) throw error;
      this.summary.refused.push({ kind, name, reason: error.message });
    }
  }

  #idFor<I extends Id<string>>(kind: StackObjectKind, name: string): I {
    const kept = this.#options.keptIds?.get(`${kind} ${name}`);
    return kept === undefined ? this.#options.newId<I>() : asId<I>(kept);
  }

  #idOf(kind: ReferenceKind, name: string): string {
    if (kind === 'network' && engineNetworks.has(name)) return name;
    const id = this.#created.get(`${kind} ${name}`) ?? this.#view.find(kind, 'name', name)[0]?.ID;
    if (id !== undefined) return id;
    throw new ShoalError('not-found', `it needs ${kind} ${name}, which does not exist in this cluster`);
  }
}
