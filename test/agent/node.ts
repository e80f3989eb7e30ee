/** An agent on a simulated engine with a virtual clock, and managers that the test controls. */
import { Agent, type AgentOptions } from '../../agent/agent.ts';
import type { SimulatedEngineOptions } from '../../agent/engine/simulated/simulated-engine.ts';
import type { WireTask } from '../../agent/message-conversion.ts';
import { silentLog } from '../../proto/runtime/runtime.ts';
import { VirtualClock } from '../simulation/effects/clock.ts';
import { seededRandom } from '../simulation/effects/random.ts';
import { ControlledEngine } from './engine/controlled-engine.ts';
import { FakeManagers } from './fake-dispatcher.ts';
import { MemoryTaskFiles, MemoryTaskStore } from './memory-stores.ts';

export const nodeId = 'node0000000000000000000aa';

export interface TestNode {
  readonly clock: VirtualClock;
  readonly engine: ControlledEngine;
  readonly managers: FakeManagers;
  readonly taskStore: MemoryTaskStore;
  readonly files: MemoryTaskFiles;
  agent: Agent;
  /** Starts a new agent with the same engine and stored state, as after a restart of the daemon. */
  restart(): Promise<void>;
  /** Lets time pass until the condition holds. */
  until(condition: () => boolean, what?: string): Promise<void>;
  /** Lets time pass until the managers have acknowledged `state` for the task. */
  untilState(taskId: string, state: string): Promise<void>;
}

/** Starts a node and waits until its agent has a session. */
export async function startNode(
  engineOptions: Partial<SimulatedEngineOptions> = {},
  addresses: readonly string[] = ['m1:2377'],
  over: Partial<AgentOptions> = {},
): Promise<TestNode> {
  const clock = new VirtualClock();
  const random = seededRandom(11);
  const engine = new ControlledEngine({ clock, random, startMs: [5, 20], pullMs: [1, 5], ...engineOptions });
  const managers = new FakeManagers(clock, addresses);
  const taskStore = new MemoryTaskStore();
  const files = new MemoryTaskFiles();
  const make = (): Agent => {
    const options: AgentOptions = {
      identity: {
        current: () => ({
          identity: { certificatePem: '', keyPem: '', rootsPem: '' },
          certificate: { nodeId },
        }),
        tlsInfo: () => undefined,
        onChange: () => () => {},
      },
      engine,
      clock,
      random,
      log: silentLog,
      hostname: 'host-1',
      managers: addresses.slice(0, 1),
      dataDir: '/nowhere',
      runDir: '/nowhere',
      connect: managers.connect,
      taskStore,
      files,
      ...over,
    };
    return new Agent(options);
  };
  const node: TestNode = {
    clock,
    engine,
    managers,
    taskStore,
    files,
    agent: make(),
    async restart() {
      await node.agent.stop();
      node.agent = make();
      await clock.runFor(node.agent.start(), 10_000);
    },
    until: (condition, what) => clock.runUntil(condition, 120_000, what),
    untilState: (taskId, state) =>
      clock.runUntil(() => managers.last(taskId)?.state === state, 120_000, `task ${taskId} ${state}`),
  };
  await clock.runFor(node.agent.start(), 10_000);
  await node.until(() => node.agent.session.kind === 'established', 'a session');
  return node;
}

/** Returns a task as a manager sends it. Fields in `over` replace the defaults and are not merged with them. */
export function wireTask(id: string, image = 'web:1', over: Partial<WireTask> = {}): WireTask {
  return {
    id,
    service_id: 'service1',
    slot: '1',
    node_id: nodeId,
    service_annotations: { name: 'web' },
    spec: { container: { image } },
    status: { state: 'ASSIGNED' },
    desired_state: 'RUNNING',
    ...over,
  };
}
