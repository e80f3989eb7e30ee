/** Extends the orchestrator's test cluster with the real scheduler, and with nodes that report their volumes. */

import { removal } from '../../../manager/api/docker/nodes.ts';
import type { Change } from '../../../manager/model/change.ts';
import { volumeNamed } from '../../../manager/model/volumes/claims.ts';
import { newVolume, nextGeneration } from '../../../manager/model/volumes/records.ts';
import { recoveryChanges } from '../../../manager/model/volumes/recovery.ts';
import { NodeTable } from '../../../manager/scheduler/node-table.ts';
import { schedule } from '../../../manager/scheduler/scheduler.ts';
import type { NewId, NodeId, VolumeId } from '../../../proto/objects/ids.ts';
import type { Mount, ServiceSpec, Task, Volume, VolumeCopy } from '../../../proto/objects/objects.ts';
import { plain } from '../../plain.ts';
import { shoaldLabels } from '../../shoald-labels.ts';
import { makeNode, makeSpec } from '../orchestrator/world/objects.ts';
import { World } from '../orchestrator/world/world.ts';

export function mount(Source: string, over: Partial<Mount> = {}): Mount {
  return { Type: 'volume', Source, Target: `/${Source}`, ...over };
}

export class VolumeWorld extends World {
  #busy = 0;

  constructor() {
    const Description = { Engine: { Labels: { ...shoaldLabels } } };
    super(['n1', 'n2', 'n3'].map((id) => makeNode(id, { Description })));
  }

  /** Returns the changes that the scheduler would propose at this point. */
  assignments(): Change[] {
    const pending = this.store.find('task', 'state', 'pending');
    return schedule(this.store, pending, NodeTable.build(this.store), this.now, this.newId as NewId);
  }

  override schedule(): this {
    this.apply(this.assignments());
    return this;
  }

  add(Name: string, Mounts: Mount[], over: Parameters<typeof makeSpec>[0] = {}): this {
    const TaskTemplate = { ...over.TaskTemplate, ContainerSpec: { Mounts } };
    return this.createService(Name, makeSpec({ Name, ...over, TaskTemplate }));
  }

  force(id: string, change: Partial<ServiceSpec['TaskTemplate']> = {}): this {
    return this.updateService(id, (spec) => ({
      ...spec,
      TaskTemplate: {
        ...spec.TaskTemplate,
        ...change,
        ForceUpdate: (spec.TaskTemplate.ForceUpdate ?? 0) + 1,
      },
    }));
  }

  /** Gives a node so many tasks that the scheduler would choose another one. */
  load(node: string): this {
    this.#busy += 1;
    const TaskTemplate = { Placement: { Constraints: [`node.hostname==${node}`] } };
    return this.add(`busy${this.#busy}`, [], { Mode: { Replicated: { Replicas: 5 } }, TaskTemplate }).run();
  }

  /** Sets the complete list of volumes that the node reports. */
  has(node: string, ...Volumes: VolumeCopy[]): this {
    this.apply([{ op: 'merge', kind: 'node', id: node as NodeId, fields: { Volumes } }]);
    return this;
  }

  /** Returns the copy, with its marker, that the volume's owner would report. */
  marked(Name: string, generationsAhead = 0): VolumeCopy {
    const { ID, Generation } = this.volume(Name)!;
    return { Name, Marker: { ID, Generation: Generation + generationsAhead } };
  }

  /** Simulates `shoal volume assign`. */
  assign(name: string, nodeId: string): this {
    const [volume, node] = [this.volume(name), this.store.get('node', nodeId as NodeId)!];
    this.apply([
      volume
        ? { op: 'update', kind: 'volume', object: nextGeneration(volume, node) }
        : { op: 'create', kind: 'volume', object: newVolume(this.newId<VolumeId>(), name, undefined, node) },
    ]);
    return this;
  }

  /** Simulates a restored backup or a forced new cluster. */
  recover(): this {
    this.apply(recoveryChanges(this.store, this.now));
    return this;
  }

  removeNode(id: string): this {
    const node = this.store.get('node', id as NodeId)!;
    this.apply(removal(this.store, node, true, this.now, this.newId as NewId));
    return this;
  }

  end(task: Task, State: 'rejected' | 'failed', Err: string): this {
    this.apply([
      { op: 'merge', kind: 'task', id: task.ID, fields: { Status: { ...task.Status, State, Err } } },
    ]);
    return this;
  }

  volume(name: string): Volume | undefined {
    return volumeNamed(this.store, name);
  }

  /** Returns the nodes of a service's running tasks, in the order of their slots. */
  nodes(service: string): (string | undefined)[] {
    return this.running(service)
      .sort((left, right) => (left.Slot ?? 0) - (right.Slot ?? 0))
      .map(({ NodeID }) => NodeID);
  }

  /** Returns the error of the service's newest task. */
  wait(service: string): string {
    return plain(this.active(service).at(-1)?.Status.Err ?? '');
  }
}
