import { deploymentsOf } from '../../../manager/stack/deployments.ts';
import { type PlanOptions, planStack } from '../../../manager/stack/plan.ts';
import { rollBackStack } from '../../../manager/stack/rollback.ts';
import type { NodeId } from '../../../proto/objects/ids.ts';
import type { Task } from '../../../proto/objects/objects.ts';
import { compile } from '../../cli/compose/compiler/files.ts';
import { World } from '../orchestrator/world/world.ts';

export class Shop extends World {
  deploy(version: number, options: Partial<PlanOptions> = {}, more: object = {}): this {
    const migrate = { image: `migrate:${version}`, deploy: { mode: 'replicated-job' } };
    const labels = { 'shoal.depends-on': 'migrate:service_completed_successfully' };
    const web = { image: `web:${version}`, deploy: { replicas: 2, labels } };
    const compiled = compile(JSON.stringify({ services: { migrate, web, ...more } }));
    const all = { prune: true, now: this.now, newId: this.newId as never, ...options };
    this.apply(planStack(this.store, 'app', compiled, compiled.source, all).changes);
    return this.settle();
  }

  rollBack(to: number | undefined, runsJobs = false) {
    const planned = rollBackStack(this.store, 'app', to, {
      by: 'me',
      now: this.now,
      newId: this.newId as never,
      runsJobs,
    });
    this.apply(planned.changes);
    return planned.summary;
  }

  idOf(name: string): string {
    return this.store.find('service', 'name', `app_${name}`)[0]!.ID;
  }

  newest(name: string): Task {
    return this.active(this.idOf(name)).at(-1)!;
  }

  /** Lets each new task of the service crash, until the current deployment has failed. */
  crashLoop(name: string): this {
    const { Number: number } = this.stack.Deployment!;
    const isPending = () =>
      this.stack.Deployment!.Number === number && this.stack.Deployment!.Outcome?.State === 'pending';
    for (let seconds = 0; seconds < 120 && isPending(); seconds += 1) {
      const task = this.run().newest(name);
      if (task.Status.State === 'running') this.report(task.ID, 'failed');
      this.pass(1_000);
    }
    return this;
  }

  get stack() {
    return this.store.list('stack')[0]!;
  }

  /** Oldest first. */
  get outcomes(): string {
    return deploymentsOf(this.stack)
      .map(({ Outcome }) => Outcome?.State)
      .reverse()
      .join(' ');
  }

  get serving(): string[] {
    return this.running(this.idOf('web'))
      .map((task) => this.image(task))
      .sort();
  }

  /** Gives a task an address and the open port 80, and lets some of the nodes report that its route's port is closed. */
  closePort({ ID, NodeID, Status }: Task, reports = (node: string) => node === NodeID): this {
    const NetworksAttachments = [{ Network: { ID: 'ingress' }, Addresses: ['10.0.0.9/24'] }] as never;
    const Listening = { Ports: [80], LoopbackPorts: [] };
    const statusOf = (node: NodeId) => ({
      IsServing: true,
      Problems: [],
      ClosedAddresses: reports(node) ? ['10.0.0.9'] : [],
    });
    this.apply([
      {
        op: 'merge',
        kind: 'task',
        id: ID,
        fields: { NetworksAttachments, Status: { ...Status, Listening } },
      },
      ...this.store
        .list('node')
        .map(
          ({ ID: id }) => ({ op: 'merge', kind: 'node', id, fields: { RouteServer: statusOf(id) } }) as const,
        ),
    ]);
    return this;
  }
}
