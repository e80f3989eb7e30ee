/** Adds nodes with volumes, volume records and services to the store of a TestApi, which runs no leader. */
import assert from 'node:assert/strict';
import { volumeNamed } from '../../../../../manager/model/volumes/claims.ts';
import { newVolume } from '../../../../../manager/model/volumes/records.ts';
import { type NodeId, newId } from '../../../../../proto/objects/ids.ts';
import type { ClusterNode, Volume, VolumeCopy } from '../../../../../proto/objects/objects.ts';
import { capabilitiesLabel, drbdCapability } from '../../../../../proto/options/agent-capabilities.ts';
import { ShoalError } from '../../../../../proto/runtime/errors.ts';
import { shoaldLabels } from '../../../../shoald-labels.ts';
import { succeeds } from '../../access/two-stacks.ts';
import { type Answer, type TestApi, type TestHost, testNode, testTask } from '../../host.ts';

export function volumeMount(Source: string, more: object = {}) {
  return { Type: 'volume', Source, Target: `/${Source.replace(/\W/g, '')}`, ...more };
}

export function mountingSpec(Name: string, Mounts: readonly object[], fields: object = {}) {
  const { Constraints = [], ...more } = fields as { Constraints?: string[] };
  return {
    Name,
    TaskTemplate: { ContainerSpec: { Image: 'db:1', Mounts }, Placement: { Constraints } },
    ...more,
  };
}

export class TestVolumes {
  readonly api: TestApi;
  readonly host: TestHost;

  /** Adds the workers h1, h2 and h3, which report their volumes. The manager m1 reports no volumes. */
  constructor(api: TestApi) {
    this.api = api;
    this.host = api.host;
    for (const name of ['h1', 'h2', 'h3']) {
      const object = testNode(newId(this.host.random), name, 'worker');
      Object.assign(object.Description.Engine.Labels, shoaldLabels);
      this.host.apply([{ op: 'create', kind: 'node', object }]);
    }
    this.answerMeasure(() => undefined);
  }

  node(name: string): ClusterNode {
    return this.host.store.list('node').find(({ Description }) => Description.Hostname === name)!;
  }

  volume(name: string): Volume {
    return volumeNamed(this.host.store, name)!;
  }

  changeNode(name: string, fields: Partial<ClusterNode>): void {
    this.host.apply([{ op: 'merge', kind: 'node', id: this.node(name).ID, fields }]);
  }

  changeVolume(name: string, fields: Partial<Volume>): void {
    this.host.apply([{ op: 'merge', kind: 'volume', id: this.volume(name).ID, fields }]);
  }

  installDrbd(...names: string[]): void {
    for (const name of names) {
      const Description = structuredClone(this.node(name).Description);
      Description.Engine.Labels[capabilitiesLabel] = drbdCapability;
      this.changeNode(name, { Description });
    }
  }

  markDown(name: string): void {
    this.changeNode(name, { Status: { ...this.node(name).Status, State: 'down' } });
  }

  removeNode(name: string): void {
    this.host.apply([{ op: 'remove', kind: 'node', id: this.node(name).ID }]);
  }

  /** Makes the node report the given copy of the volume from now on, or no copy when `copy` is 'none'. */
  report(node: string, Name: string, copy: Omit<VolumeCopy, 'Name'> | 'none' = {}): void {
    const others = (this.node(node).Volumes ?? []).filter((one) => one.Name !== Name);
    this.changeNode(node, { Volumes: copy === 'none' ? others : [...others, { Name, ...copy }] });
  }

  /** Creates a volume record. Unless the record pins a slot, the node also reports a copy with the record's marker. */
  record(name: string, node: string, stack?: string): void {
    const object = newVolume(newId(this.host.random), name, stack, this.node(node));
    this.host.apply([{ op: 'create', kind: 'volume', object }]);
    if (name.startsWith('slot:') || node === 'm1') return;
    this.report(node, name, { Marker: { ID: object.ID, Generation: 1 } });
    this.changeVolume(name, { Seen: 'marker' });
  }

  /** Makes nodes answer `measure` with the result of `sizeOn`, or fail if that is undefined. Returns the list of requests. */
  answerMeasure(sizeOn: (node: string) => { bytes: number; changedAt: string } | undefined): string[] {
    const asked: string[] = [];
    const membership = this.host.membership();
    assert(membership.kind === 'manager');
    const request = async (id: NodeId, _kind: 'measure', { names }: { names: string[] }) => {
      const node = this.host.store.get('node', id)!.Description.Hostname;
      asked.push(`${node} ${names}`);
      const size = sizeOn(node);
      if (!size) throw new ShoalError('timeout', `node ${node} did not answer`);
      return { sizes: names.map((name) => ({ name, ...size })) };
    };
    Object.assign(membership.cluster.volumeHosts, { request });
    return asked;
  }

  create(name: string, volumes: readonly string[], more: object = {}): Promise<Answer> {
    const mounts = volumes.map((one) => volumeMount(one));
    return succeeds(this.api.post('/services/create', mountingSpec(name, mounts, more)));
  }

  /** Creates a service whose task waits, because h1 and h2 both have its volume. */
  async createAmbiguous(name: string, volume: string, more: object = {}): Promise<void> {
    for (const node of ['h1', 'h2']) this.report(node, volume);
    const { NodeID: _, ...task } = testTask(this.host, (await this.create(name, [volume], more)).json.ID);
    const object = { ...task, Status: { ...task.Status, State: 'pending' as const } };
    this.host.apply([{ op: 'create', kind: 'task', object }]);
  }
}
