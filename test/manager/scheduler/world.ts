/** A store with nodes, services and tasks for the scheduler's tests. */
import assert from 'node:assert/strict';
import type { Change } from '../../../manager/model/change.ts';
import { Store } from '../../../manager/store/store.ts';
import { endpointOf } from '../../../proto/networks/published-ports.ts';
import type { NetworkId, NewId, NodeId, TaskId } from '../../../proto/objects/ids.ts';
import type { Network, Service, ServiceSpec, Task } from '../../../proto/objects/objects.ts';
import { makeNode, makeRevision, makeService, makeSpec, makeTask } from '../orchestrator/world/objects.ts';

export const now = Date.UTC(2026, 0, 1, 12);

export type SpecOver = NonNullable<Parameters<typeof makeSpec>[0]>;
export type NodeOver = NonNullable<Parameters<typeof makeNode>[1]>;
export type TaskOver = NonNullable<Parameters<typeof makeTask>[2]>;

/** An id generator for functions that must not create objects. */
export const noIds: NewId = () => {
  throw new Error('no identifier was to be made');
};

/** Returns a service whose stored endpoint has only the fields that follow from the spec. */
export function servedService(id: string, spec: ServiceSpec): Service {
  const service = makeService(id, spec);
  return { ...service, Endpoint: endpointOf(service) };
}

export class World {
  readonly store = new Store();
  #addresses = 1;

  apply(changes: readonly Change[], at = now): void {
    assert.deepEqual(this.store.applyEntry(this.store.index + 1, { now: at, changes }), { ok: true });
  }

  node(id: string, over: NodeOver = {}): this {
    this.apply([{ op: 'create', kind: 'node', object: makeNode(id, over) }]);
    return this;
  }

  /** Adds the service `id` with the revision `${id}-1` and no tasks. */
  service(id: string, over: SpecOver = {}): this {
    const spec: ServiceSpec = makeSpec({ Name: id, ...over });
    this.apply([
      { op: 'create', kind: 'revision', object: makeRevision(id, 1, spec) },
      { op: 'create', kind: 'service', object: servedService(id, spec) },
    ]);
    return this;
  }

  /** Creates `count` waiting tasks of a service in one log entry, with slot numbers starting at 1. */
  waiting(service: string, count = 1, over: TaskOver = {}): Task[] {
    const first = this.store.find('task', 'service', service).length + 1;
    const tasks = Array.from({ length: count }, (_, index) => {
      const slot = first + index;
      const status = {
        Timestamp: new Date(now).toISOString(),
        State: 'pending',
        Message: 'created',
      } as const;
      const base = this.#addressed(makeTask(`${service}.${slot}`, service, { Status: status, ...over }));
      return over.NodeID === undefined ? { Slot: slot, ...base } : base;
    });
    this.apply(tasks.map((object) => ({ op: 'create', kind: 'task', object })));
    return tasks;
  }

  /** Returns the task with a unique address on each of its networks. */
  #addressed(task: Task): Task {
    if (!task.NetworksAttachments) return task;
    const NetworksAttachments = task.NetworksAttachments.map((one) => {
      this.#addresses += 1;
      return { ...one, Addresses: [`10.99.${this.#addresses >> 8}.${this.#addresses & 255}/16`] };
    });
    return { ...task, NetworksAttachments };
  }

  /** Adds a running task of `service` on `node`. */
  running(service: string, node: string, over: TaskOver = {}): this {
    this.waiting(service, 1, {
      Status: { State: 'running', Message: 'started' },
      ...over,
      NodeID: node as NodeId,
    });
    return this;
  }

  network(id: string, driver = 'overlay', over: Partial<Network['Spec']> = {}): this {
    const object: Network = {
      ID: id as NetworkId,
      Version: { Index: 0 },
      CreatedAt: '',
      UpdatedAt: '',
      Spec: { Name: id, Labels: {}, DriverConfiguration: { Name: driver }, ...over },
      IPAMOptions: { Driver: { Name: 'default' }, Configs: [] },
    };
    this.apply([{ op: 'create', kind: 'network', object }]);
    return this;
  }

  task(id: string): Task {
    const task = this.store.get('task', id as TaskId);
    assert.ok(task, `no task ${id}`);
    return task;
  }

  /** Maps each task of a service to its node, or to the reason why it waits. */
  placements(service: string): Record<string, string | undefined> {
    const tasks = this.store.find('task', 'service', service);
    return Object.fromEntries(
      tasks.map((task) => [task.ID, task.Status.State === 'pending' ? task.Status.Err : task.NodeID]),
    );
  }
}

let ids = 0;
export const newId = (() => `id${++ids}`) as NewId;
