/** Stands in for the orchestrator and a node: it gives each job of the DNS hook a task, whose program is a function that updates real name servers. */
import { type Change, newMeta } from '../../../manager/model/change.ts';
import { dnsHookStack, isDnsHookJob } from '../../../manager/model/dns-hook.ts';
import { asId, type SecretId } from '../../../proto/objects/ids.ts';
import type { Service, TaskStatus } from '../../../proto/objects/objects.ts';
import { messageOf } from '../../../proto/runtime/errors.ts';
import { makeTask } from '../orchestrator/world/objects.ts';
import type { Knot } from './knot.ts';
import type { OrderingCluster } from './ordering-cluster.ts';

export interface HookRun {
  readonly image: string;
  readonly action: string;
  readonly name: string;
  readonly value: string;
}

export class HookNode {
  readonly runs: HookRun[] = [];
  /** The message of a rejection is the task's output. */
  program = (run: HookRun): Promise<unknown> => this.update(run);
  readonly #outputs = new Map<string, string>();
  readonly #cluster: OrderingCluster;
  readonly #servers: readonly Knot[];

  constructor(cluster: OrderingCluster, servers: readonly Knot[]) {
    this.#cluster = cluster;
    this.#servers = servers;
    cluster.store.onCommit((commit) => {
      for (const { kind, op, object } of commit.kind === 'changed' ? commit.events : [])
        if (kind === 'service' && isDnsHookJob(object.Spec))
          queueMicrotask(() => (op === 'create' ? this.#run(object) : this.#stop(object)));
    });
  }

  get jobs(): number {
    return this.#cluster.store.find('service', 'stack', dnsHookStack).length;
  }

  get actions(): string[] {
    return this.runs.map(({ action }) => action);
  }

  update({ action, name, value }: HookRun, servers = this.#servers): Promise<unknown> {
    return Promise.all(servers.map((one) => one.update(action === 'present' ? 'add' : 'del', name, value)));
  }

  /** Stores a new version of the secret `dns`. */
  setSecret(text: string): void {
    const { store } = this.#cluster;
    const Spec = { Name: 'dns', Labels: {}, Data: Buffer.from(text).toString('base64') };
    const renamed = store.find('secret', 'name', 'dns').map((old): Change => {
      return {
        op: 'update',
        kind: 'secret',
        object: { ...old, Spec: { ...old.Spec, Name: `dns@${store.index}` } },
      };
    });
    const object = { ...newMeta(asId<SecretId>(`secret${store.index}`)), Spec };
    this.#cluster.apply(...renamed, { op: 'create', kind: 'secret', object });
  }

  async *outputOf(taskId: string) {
    yield { data: Buffer.from(this.#outputs.get(taskId) ?? 'still working') };
  }

  async #run({ ID, Spec, Private }: Service): Promise<void> {
    const { Image: image, Args: [action = '', name = '', value = ''] = [] } = Spec.TaskTemplate.ContainerSpec;
    const statusOf = (State: TaskStatus['State'], ExitCode: number): TaskStatus => ({
      Timestamp: '',
      Message: '',
      State,
      ContainerStatus: { ContainerID: ID, PID: 1, ExitCode },
    });
    const task = makeTask(ID, ID, { RevisionID: Private.RevisionID, Status: statusOf('running', 0) });
    this.#cluster.apply({ op: 'create', kind: 'task', object: task });
    this.runs.push({ image, action, name, value });
    await this.program(this.runs.at(-1)!).catch((error: unknown) => this.#outputs.set(ID, messageOf(error)));
    const Status = this.#outputs.has(ID) ? statusOf('failed', 1) : statusOf('complete', 0);
    if (this.#cluster.store.get('task', task.ID))
      this.#cluster.apply({ op: 'merge', kind: 'task', id: task.ID, fields: { Status } });
  }

  #stop({ ID }: Service): void {
    for (const task of this.#cluster.store.find('task', 'service', ID))
      this.#cluster.apply({ op: 'remove', kind: 'task', id: task.ID });
  }
}
