import { Dispatcher } from '../../../../manager/dispatcher/dispatcher.ts';
import { settleMs } from '../../../../manager/dispatcher/endpoints/endpoint-draining.ts';
import type { AssignmentsMessage__Output } from '../../../../proto/generated/docker/swarmkit/v1/AssignmentsMessage.ts';
import type { SessionMessage__Output } from '../../../../proto/generated/docker/swarmkit/v1/SessionMessage.ts';
import type { EndpointsUpdate } from '../../../../proto/generated/shoal/v1/EndpointsUpdate.ts';
import { asId, type NodeId } from '../../../../proto/objects/ids.ts';
import { silentLog } from '../../../../proto/runtime/runtime.ts';
import { settle } from '../../../simulation/effects/clock.ts';
import { seededRandom } from '../../../simulation/effects/random.ts';
import { makeCluster, TestBed, TestSink } from '../cluster.ts';
import { fill, overlayLabels } from '../endpoint-objects.ts';

/** This delay is longer than the window in which the publisher combines changes. */
export const gatheredMs = 20;

export class Harness extends TestBed {
  readonly convergenceMs: number[] = [];
  dispatcher = this.#lead();

  constructor(nodes = 2) {
    super();
    this.commit({ op: 'create', kind: 'cluster', object: makeCluster() });
    fill(this, nodes);
    this.dispatcher.start();
  }

  #lead(): Dispatcher {
    return new Dispatcher({
      store: this.store,
      propose: this.propose,
      clock: this.clock,
      random: seededRandom(1),
      log: silentLog,
      observeConvergence: (tookMs) => this.convergenceMs.push(tookMs),
    });
  }

  /** Switches to another leader, which has none of the previous leader's state. */
  changeLeader(): void {
    this.dispatcher.stop();
    this.dispatcher = this.#lead();
    this.dispatcher.start();
  }

  /** Simulates a node's data plane, which receives updates and sends reports. */
  async watcher(nodeId: string) {
    const sink = new TestSink<EndpointsUpdate>();
    const handle = this.dispatcher.watchEndpoints(asId<NodeId>(nodeId), sink);
    await settle();
    const confirm = async (update = sink.messages.at(-1)) => {
      handle.report({ revision: update?.revision ?? '' });
      await this.pass(settleMs);
    };
    return { sink, handle, confirm };
  }

  /** Simulates a node's agent, and records the desired states of its tasks as `id desired`. */
  async agent(nodeId: string, labels: Record<string, string> = overlayLabels) {
    const session = await this.dispatcher.session(
      { nodeId: asId<NodeId>(nodeId), role: 'worker', address: '192.0.2.1' },
      { description: { hostname: nodeId, engine: { labels } } },
      new TestSink<SessionMessage__Output>(),
    );
    const sink = new TestSink<AssignmentsMessage__Output>();
    this.dispatcher.assignments(asId<NodeId>(nodeId), session.sessionId, sink);
    await settle();
    return {
      told: () =>
        sink.messages.flatMap(({ changes }) =>
          (changes ?? []).flatMap(({ assignment, action }) =>
            assignment?.task
              ? [`${assignment.task.id} ${action === 'REMOVE' ? 'gone' : assignment.task.desired_state}`]
              : [],
          ),
        ),
    };
  }

  async pass(ms: number): Promise<void> {
    await this.clock.run(ms);
    await settle();
  }

  stopTask(id: string): Promise<void> {
    this.commit({ op: 'merge', kind: 'task', id: asId(id), fields: { DesiredState: 'shutdown' } });
    return this.pass(gatheredMs);
  }

  isWithheld(id: string): boolean {
    return this.dispatcher.endpoints.isWithheld(asId(id));
  }
}
